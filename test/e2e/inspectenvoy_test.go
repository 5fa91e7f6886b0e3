//go:build e2e

package e2e

import (
	"os"
	"testing"

	"github.com/musterhq/muster/internal/release"
	"github.com/musterhq/muster/test/e2e/control"
)

// An agent reports for its Envoy. An Envoy without one counts as unknown.
func TestInspect_Envoys(t *testing.T) {
	t.Parallel()
	if len(envoys) == 0 {
		t.Skip("MUSTER_E2E_ENVOYS names no Envoy")
	}
	s := newSupervised(t)
	config, down, revive := checkedNodes(t)
	if _, err := s.site.sync(t.Context(), "default", config); err != nil {
		t.Fatal(err)
	}
	s.start()
	plain := s.site.startEnvoy(t, "default", envoys[0])
	s.site.awaitOutput(t, "PLANES\nservice/checked "+down+" active check…1/2 envoy\nservice/empty - no address…1/2 envoy\n\n"+
		"Data planes: 1 reporting, 1 unknown, 0 offline\nUnknown: "+plain.id, "upstream", "status")
	hostname, _ := os.Hostname()
	s.site.awaitOutput(t, "Hostname: "+hostname+"…Version: envoy/…Agent: …"+release.Current.String()+"…Nodes down: "+down, "dp", "show", "envoy")
	s.site.awaitOutput(t, "Hostname: not reported…Nodes down: unknown", "dp", "show", plain.id)
	revive()
	s.site.awaitOutput(t, "PLANES\nservice/empty", "upstream", "status")
}

func TestInspect_AgentsReportFailingConnections(t *testing.T) {
	t.Parallel()
	for _, way := range []string{"direct", "relayed"} {
		t.Run(way, func(t *testing.T) {
			s := newSiteHere(t)
			above := s
			if way == "relayed" {
				above = s.below(startRelay(t, func() (*control.Relay, error) { return control.StartRelay(muster, t.TempDir(), "edge", s.XDSAddr()) }))
			}
			s.expectUnreachable(t, func() []*plane {
				_, planes := above.startSupervised(t)
				return planes
			})
		})
	}
}

func TestInspect_AgentReportsAStreamRoutesConnections(t *testing.T) {
	t.Parallel()
	if len(envoys) == 0 {
		t.Skip("MUSTER_E2E_ENVOYS names no Envoy")
	}
	s := newSupervised(t)
	s.start()
	s.site.expectUnreachableStream(t, s.stream)
}
