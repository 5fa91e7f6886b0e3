package doctor_test

import (
	"strings"
	"testing"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/internal/doctor"
	"github.com/musterhq/muster/server/internal/health"
)

func TestDiagnose_Upstreams(t *testing.T) {
	complete, cut, silent := health.Report{Health: &musterv1.UpstreamHealth{}}, health.Report{Health: &musterv1.UpstreamHealth{Omitted: 1}}, health.Report{}
	unhealthy := func(h musterv1.Health) []*musterv1.UnhealthyUpstream {
		return []*musterv1.UnhealthyUpstream{{Title: "service/till", Health: h, AffectedDataPlanes: 1, Since: in(-5 * time.Minute)}}
	}
	for want, group := range map[string]doctor.Upstreams{
		"OK no node of 2 upstreams with health checks is down; 3 not checked":           {Checked: 2, Unchecked: 3, Reports: []health.Report{silent, complete}},
		"OK no node of 0 upstreams with health checks is down; 5 not checked":           {Checked: 2, Unchecked: 3},
		"OK no node of 0 upstreams with health checks is down; 3 not checked":           {Unchecked: 3, Reports: []health.Report{silent}},
		"WARNING the health of 2 upstreams is unknown: no data plane reports it":        {Checked: 2, Reports: []health.Report{silent}},
		"WARNING more upstreams may be down: data planes report only 64 nodes each":     {Checked: 2, Reports: []health.Report{cut}},
		"FAILURE service/till has no healthy node on 1 of 2 data planes, for 5 minutes": {Unhealthy: unhealthy(musterv1.Health_HEALTH_DOWN), Reports: []health.Report{complete, silent}},
		"WARNING service/till has nodes that are down on 1 of 1 data planes, for 5 minutes": {
			Unhealthy: unhealthy(musterv1.Health_HEALTH_DEGRADED), Reports: []health.Report{complete},
		},
	} {
		f := healthy()
		f.Upstreams = []doctor.Upstreams{group}
		var got []string
		for _, found := range doctor.Diagnose(f).GetFindings() {
			if found.GetCheck() == "upstreams" {
				got = append(got, strings.TrimPrefix(found.GetSeverity().String(), "SEVERITY_")+" "+found.GetMessage())
			}
		}
		if len(got) != 1 || got[0] != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
