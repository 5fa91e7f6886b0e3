package doctor

import (
	"fmt"
	"slices"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/internal/health"
)

// Upstreams is the health of a group's upstreams.
type Upstreams struct {
	Group     string
	Unhealthy []*musterv1.UnhealthyUpstream
	// Checked and Unchecked count the upstreams with and without health checks.
	Checked, Unchecked uint32
	// Reports has one for each connected data plane.
	Reports []health.Report
}

func (f *Facts) checkUpstreams(out *findings) string {
	var checked, unchecked int
	for _, g := range f.Upstreams {
		action := remedy{"Check the nodes; muster upstream status -g " + g.Group + " lists them.", "Check the nodes.", upstreamsPage}
		for _, u := range g.Unhealthy {
			severity := warning
			if u.GetHealth() == musterv1.Health_HEALTH_DOWN {
				severity = failure
			}
			finding := out.addRemedy(severity, g.Group, action, "%s, for %s",
				health.Phrase(u.GetTitle(), u.GetHealth(), u.GetAffectedDataPlanes(), len(g.Reports)), span(f.Now.Sub(u.GetSince().AsTime())))
			finding.Objects = objects(u.GetSource())
		}
		unchecked += int(g.Unchecked)
		switch {
		case slices.ContainsFunc(g.Reports, health.Report.Complete):
			checked += int(g.Checked)
		case slices.ContainsFunc(g.Reports, func(r health.Report) bool { return r.Health != nil }):
			out.addRemedy(warning, g.Group, action, "more upstreams may be down: data planes report only 64 nodes each")
		case g.Checked > 0 && len(g.Reports) > 0:
			out.add(warning, g.Group, "Run each Envoy below muster agent, which reports the results of its health checks.",
				"the health of %s is unknown: no data plane reports it", count(int(g.Checked), "upstream"))
		default:
			unchecked += int(g.Checked)
		}
	}
	return fmt.Sprintf("no node of %s with health checks is down; %d not checked", count(checked, "upstream"), unchecked)
}
