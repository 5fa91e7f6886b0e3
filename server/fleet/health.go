package fleet

import (
	"github.com/musterhq/muster/server/internal/health"
	"github.com/musterhq/muster/wire"
)

// HealthReports returns what each connected data plane of a group, at any server, says about its upstreams.
func (r *Registry) HealthReports(groupID string) []health.Report {
	g := r.find(groupID)
	if g == nil {
		return nil
	}
	r.expireRelays(r.cfg.Now())
	g.mu.Lock()
	defer g.mu.Unlock()
	planes := g.all()
	reports := make([]health.Report, 0, len(planes))
	for _, p := range planes {
		if !p.live() {
			continue
		}
		report := health.Report{DataPlane: p.id, Stageable: p.info.Stageable, Health: p.self.health}
		if p.startedUp() && g.versionExists(p.newest()) {
			report.Has = p.acked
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
