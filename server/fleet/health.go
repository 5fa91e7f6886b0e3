package fleet

import (
	"time"

	"github.com/musterhq/muster/server/internal/health"
	"github.com/musterhq/muster/wire"
)

// reportDelay is how long after a change data planes have usually reported the first results of its health checks.
const reportDelay = 3 * time.Second

// HealthReports returns what each connected data plane of a group, at any server, says about its upstreams.
func (r *Registry) HealthReports(groupID string) []health.Report {
	g := r.find(groupID)
	if g == nil {
		return nil
	}
	r.expireRelays(r.cfg.Now())
	g.mu.Lock()
	defer g.mu.Unlock()
	planes, settled := g.all(), g.timeline.asOf(r.cfg.Now().Add(-reportDelay))
	reports := make([]health.Report, 0, len(planes))
	for _, p := range planes {
		if !p.live() {
			continue
		}
		report := health.Report{DataPlane: p.id, Stageable: p.info.Stageable, Health: p.self.health}
		if p.startedUp() && g.versionExists(p.newest()) {
			report.Has = older(p.acked, settled)
		}
		for _, refused := range p.refusals {
			if refused.typeURL == wire.ClusterType || refused.typeURL == wire.EndpointType {
				report.Refused = append(report.Refused, refused.name)
			}
		}
		reports = append(reports, report)
	}
	return reports
}
