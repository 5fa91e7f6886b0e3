package fleet

import (
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/internal/listing"
)

// recentlyOffline is how long the refusals of a data plane count after it left: it may have exited because of them.
const recentlyOffline = 30 * time.Second

// Refusals returns the objects that a group's data planes refuse, at any server, the most widely refused first.
func (r *Registry) Refusals(groupID string) []*musterv1.RefusalCount {
	g := r.find(groupID)
	if g == nil {
		return nil
	}
	now, refusals := r.cfg.Now(), listing.Refusals{}
	g.mu.Lock()
	if g.anyRefuses() {
		for _, p := range g.all() {
			for _, x := range p.refusals {
				if p.live() || now.Sub(p.seen) < recentlyOffline {
					refusals.Add(g.id, p.id, x.msg)
				}
			}
		}
	}
	g.mu.Unlock()
	return refusals.Top(len(refusals))
}

// anyRefuses reports whether any report has a refusal. It is much cheaper than merging the reports.
func (g *group) anyRefuses() bool {
	for _, reports := range []map[string]map[string]*plane{{"": g.planes}, g.viaRelays, g.remote} {
		for _, planes := range reports {
			for _, p := range planes {
				if len(p.refusals) > 0 {
					return true
				}
			}
		}
	}
	return false
}
