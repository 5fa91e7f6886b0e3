package gateway

import (
	"github.com/musterhq/muster/internal/node"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// upstreamHealth returns the nodes that are down now.
func (g *Gateway) upstreamHealth() *musterv1.UpstreamHealth {
	var down []*musterv1.DownNode
	g.table.Load().clusters.Root().Walk(func(_ []byte, c *cluster) bool {
		down = c.appendDown(down)
		return false
	})
	next := node.NextHealth(g.health.Load(), down, g.now())
	g.health.Store(next)
	return next
}

func (c *cluster) appendDown(down []*musterv1.DownNode) []*musterv1.DownNode {
	c.mu.Lock()
	defer c.mu.Unlock()
	first, unprobed := len(down), 0
	if c.cfg.check == nil && c.cfg.outlier == nil {
		return node.Complete(down, first, c.cfg.name, len(c.resolved), c.unresolved)
	}
	for _, e := range c.resolved {
		switch h := c.hosts[e.hostKey]; {
		case c.cfg.check != nil && (h.failed.Load() || h.pending()):
			down = append(down, &musterv1.DownNode{Cluster: c.cfg.name, Address: e.address, Reason: node.Active})
			if h.pending() {
				unprobed++
			}
		case h.ejected.Load():
			down = append(down, &musterv1.DownNode{Cluster: c.cfg.name, Address: e.address, Reason: node.Passive})
		}
	}
	return node.Complete(down, first, c.cfg.name, len(c.resolved)-len(down[first:])+unprobed, c.unresolved)
}
