package server

import (
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testwait"
)

func TestLinkMetrics_FollowTheCluster(t *testing.T) {
	t.Parallel()
	c := startTrio(t)
	leader, lost := c.nodes[c.leader()], c.followers()[0]
	exports := func(line string, want bool) {
		t.Helper()
		testwait.Until(t, line, func() bool {
			var text strings.Builder
			return leader.srv.writeMetrics(&text) == nil && strings.Contains(text.String(), "\n"+line) == want
		})
	}
	series := `muster_store_peer_reachable{peer="` + lost.srv.cfg.ServerID + `"}`
	exports("muster_store_failure_tolerance 1", true)
	exports(series+" 1", true)
	exports(`muster_store_peer_reachable{peer="`+leader.srv.cfg.ServerID+`"} 1`, true)

	if err := lost.stop(); err != nil {
		t.Fatal(err)
	}
	exports(series+" 0", true)
	exports("muster_store_failure_tolerance 0", true)

	if err := leader.srv.store.Remove(t.Context(), lost.srv.cfg.ServerID, false); err != nil {
		t.Fatal(err)
	}
	exports(series, false)
}
