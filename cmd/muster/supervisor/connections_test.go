package supervisor

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/wire"
)

// nodeLines returns what Envoy lists for a cluster with one node.
func nodeLines(cluster, address string, failed, connected int) string {
	return fmt.Sprintf("%[1]s::added_via_api::true\n%[1]s::%[2]s::cx_connect_fail::%[3]d\n%[1]s::%[2]s::rq_total::%[4]d\n%[1]s::%[2]s::health_flags::healthy\n",
		cluster, address, failed, connected)
}

func TestParseClusters_FollowsConnections(t *testing.T) {
	var history connectionHistory
	for _, step := range []struct {
		what              string
		failed, connected int
		down, suspect     bool
	}{
		{"no connection", 0, 0, false, false},
		{"successes", 0, 7, false, false},
		{"both, in an unknown order", 5, 9, false, true},
		{"only failures", 8, 9, true, true},
		{"a pause", 8, 9, true, true},
		{"the counters begin again", 0, 0, true, true},
		{"a success", 0, 1, false, false},
	} {
		list := nodeLines("plain", "[::1]:80", step.failed, step.connected) + nodeLines("checked", "10.0.0.1:80", step.failed, step.connected) +
			nodeLines(wire.CalloutPrefix+"http://a", "10.0.0.1:80", step.failed, step.connected) + nodeLines("pipe", "/run/a.sock", step.failed, step.connected)
		down, err := parseClusters(strings.NewReader(list), outcomes{}, map[string]*fallibleCluster{"checked": {checked: true}}, &history)
		var got string
		for _, n := range down {
			got += fmt.Sprint(n.GetCluster(), " ", n.GetAddress(), " ", n.GetReason(), " ", n.GetHealthyNodes())
		}
		if want := map[bool]string{true: "plain [::1]:80 DOWN_REASON_CONNECTIONS_FAIL 0"}[step.down]; err != nil || got != want {
			t.Errorf("%s: got %q, %v; want %q", step.what, got, err, want)
		}
		if got := history.suspects(); (len(got) == 1) != step.suspect {
			t.Errorf("%s: the suspects are %q", step.what, got)
		}
	}
}

func TestConnectionHistory_ForgetsWhatEnvoyNoLongerLists(t *testing.T) {
	var history connectionHistory
	now := time.Unix(1e9, 0)
	for i := range 1000 {
		now = now.Add(time.Minute)
		history.observe(fmt.Sprint("renamed", i), map[string]attempts{"10.0.0.1:80": {failed: 3}}, now)
		history.observe("moved", map[string]attempts{fmt.Sprint("10.0.0.1:", i+1): {failed: 3}}, now)
		history.observe("idle", map[string]attempts{"10.0.0.1:80": {}}, now)
		history.swept(now, time.Millisecond)
	}
	if len(history.clusters) != 2 || len(history.clusters["moved"].nodes) != 1 {
		t.Errorf("it keeps %d clusters, and %d nodes of one", len(history.clusters), len(history.clusters["moved"].nodes))
	}
}

func TestConnectionHistory_SweepsALargeEnvoyLessOften(t *testing.T) {
	var history connectionHistory
	var pauses []time.Duration
	for _, took := range []time.Duration{1, 1, 900, 40, 40, 900, 900} {
		history.swept(time.Time{}, took*time.Millisecond)
		pauses = append(pauses, history.sweepDue.Sub(time.Time{}))
	}
	if want := "[0s 500ms 500ms 20s 20s 20s 1m0s]"; fmt.Sprint(pauses) != want {
		t.Errorf("got %v, want %s", pauses, want)
	}
}
