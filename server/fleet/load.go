package fleet

import (
	"maps"

	"github.com/musterhq/muster/server/xds"
)

// Load returns how the data planes without a relay are distributed over the servers.
func (r *Registry) Load() xds.Load {
	r.mu.RLock()
	l := xds.Load{Peers: maps.Clone(r.instances)}
	r.mu.RUnlock()
	for _, g := range r.allGroups() {
		g.mu.Lock()
		l.Here += g.live
		l.All += g.live
		for _, planes := range g.remote {
			for _, p := range planes {
				if p.live() && len(p.hops) == 0 {
					l.All++
				}
			}
		}
		g.mu.Unlock()
	}
	return l
}
