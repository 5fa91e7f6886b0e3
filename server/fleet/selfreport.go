package fleet

import (
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/node"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/xds"
)

// hostnameLimit bounds the name of a data plane's machine, in bytes.
const hostnameLimit = 253

// SetHealth replaces the hostname and the upstream health, which may be nil, of a data plane. It reports whether
// that is connected here.
func (r *Registry) SetHealth(groupID, id, hostname string, health *musterv1.UpstreamHealth) bool {
	g := r.find(groupID)
	if g == nil {
		return false
	}
	hostname, health = xds.Printable(hostname, hostnameLimit), node.SanitizeHealth(health)
	g.mu.Lock()
	defer g.mu.Unlock()
	p := g.planes[id]
	if p == nil || len(p.streams) == 0 {
		return false
	}
	if p.hostname != hostname || !proto.Equal(p.health, health) {
		p.hostname, p.health = hostname, health
		r.markChanged(g, p)
	}
	return true
}

// currentHealth returns nil while the data plane is offline.
func (p *plane) currentHealth() *musterv1.UpstreamHealth {
	if !p.live() {
		return nil
	}
	return p.health
}
