package gateway

import (
	"time"

	"github.com/musterhq/muster/internal/node"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// upstreamHealth returns the nodes that are down now.
func (g *Gateway) upstreamHealth() *musterv1.UpstreamHealth {
	var down []*musterv1.DownNode
	now := g.now()
	g.table.Load().clusters.Root().Walk(func(_ []byte, c *cluster) bool {
		down = c.appendDown(down, now)
		return false
	})
	next := node.NextHealth(g.health.Load(), down, now)
	g.health.Store(next)
	return next
}

func (c *cluster) appendDown(down []*musterv1.DownNode, now time.Time) []*musterv1.DownNode {
	c.mu.Lock()
	defer c.mu.Unlock()
	first, healthy := len(down), 0
	var unchecked []node.Unchecked
	for _, e := range c.resolved {
		switch h := c.hosts[e.hostKey]; {
		case c.cfg.check != nil && (h.failed.Load() || h.pending()):
			n := &musterv1.DownNode{Cluster: c.cfg.name, Address: e.address, Reason: node.Active}
			if text := h.probeError.Load(); text != nil {
				n.ProbeError = *text
			}
			down = append(down, n)
			if h.pending() {
				healthy++
			}
		case h.ejected.Load():
			down = append(down, &musterv1.DownNode{Cluster: c.cfg.name, Address: e.address, Reason: node.Passive})
		case c.cfg.check != nil:
			healthy++
		default:
			unchecked = append(unchecked, node.Unchecked{Address: e.address, Connections: h.observeConnections(now)})
		}
	}
	down, reachable := node.AppendUnreachable(down, c.cfg.name, unchecked, now)
	return node.Complete(down, first, c.cfg.name, healthy+reachable, c.unresolved)
}
