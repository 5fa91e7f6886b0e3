package server

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/release"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

func TestPresence_CheckServers(t *testing.T) {
	for name, c := range map[string]struct {
		last   uint32 // what c reported before; 0 for nothing
		down   bool
		stored release.Number
		want   string
	}{
		"all are current":                        {},
		"upgraded since it last responded":       {last: 7},
		"down, and current before":               {last: 8, down: true},
		"down, and older before":                 {last: 7, down: true, want: `server "c" does not respond, and may run 0.7`},
		"never reached":                          {down: true, want: `server "c" does not respond`},
		"never reached, but the data needs this": {down: true, stored: release.Current},
	} {
		n, _ := newPeers(t, "a", "b", "c")
		a := n.at["a"]
		if c.last != 0 {
			a.peers["c"].answered(&musterv1.PresenceResponse{Level: c.last}, time.Unix(1000, 0))
		}
		n.down["c"], n.state = c.down, state.New().Needing(c.stored)
		if err := a.checkServers(t.Context(), release.Current); (err == nil) != (c.want == "") || !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%s: %v, want %s", name, err, c.want)
		}
		// Ordinary writes do not wait for a server that is down.
		asked := n.calls["c"]
		if err := a.checkServers(t.Context(), release.Previous); err != nil || n.calls["c"] != asked {
			t.Errorf("%s: %v after %d further calls", name, err, n.calls["c"]-asked)
		}
	}
}

func TestPresence_AServerThatIsTooOldStopsWritesOnlyWhileItRuns(t *testing.T) {
	n, _ := newPeers(t, "a", "b")
	a := n.at["a"]
	a.peers["b"].answered(&musterv1.PresenceResponse{Level: 6}, time.Unix(1000, 0))
	if err := a.olderThan(release.Previous, true); !strings.Contains(fmt.Sprint(err), `server "b" is of release 0.6`) {
		t.Errorf("while it runs: %v", err)
	}
	n.down["b"] = true
	if err := a.checkServers(t.Context(), release.Previous); err != nil {
		t.Errorf("after it has stopped: %v", err)
	}
}

func TestPresence_ALostServerOfUnknownReleaseStopsNoUpgrade(t *testing.T) {
	n, clock := newPeers(t, "a", "b")
	a := n.at["a"]
	n.down["b"] = true
	a.exchange(t.Context(), true)
	if a.olderThan(release.Current, false) == nil {
		t.Error("one failed request has made it count as current")
	}
	clock.at = clock.at.Add(peerLostAfter)
	a.exchange(t.Context(), true)
	if err := a.olderThan(release.Current, false); err != nil || a.olderThan(release.Current, true) == nil {
		t.Errorf("once it is lost: %v", err)
	}
}
