package server

import (
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/level"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

func TestPresence_Oldest(t *testing.T) {
	raised, _ := state.New().Apply(&musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: "g", Level: 3}}})
	for name, c := range map[string]struct {
		last   *musterv1.PresenceResponse // what c reported before
		down   bool
		stored *state.State
		want   level.Level
	}{
		"all are current":                    {want: level.Newest},
		"upgraded since it last responded":   {last: &musterv1.PresenceResponse{}, want: level.Newest},
		"down, and current before":           {last: &musterv1.PresenceResponse{Level: 3}, down: true, want: 3},
		"down, and at level 2 before":        {last: &musterv1.PresenceResponse{NewestEntry: 32}, down: true, want: 2},
		"down, and at level 1 before":        {last: &musterv1.PresenceResponse{}, down: true, want: 1},
		"never reached":                      {down: true, want: 1},
		"never reached, level 3 is in place": {down: true, stored: raised, want: 3},
	} {
		n, _ := newPeers(t, "a", "b", "c")
		a := n.at["a"]
		if c.last != nil {
			a.peers["c"].answered(c.last, time.Unix(1000, 0))
		}
		n.down["c"], n.state = c.down, c.stored
		has, who := a.oldest(t.Context(), level.Newest)
		if has != c.want || strings.Contains(who, `"c"`) != (has < level.Newest) {
			t.Errorf("%s: level %s (%s), want %s", name, has, who, c.want)
		}
		// Writes do not wait for a server that is down once the answer is known.
		asked := n.calls["c"]
		a.oldest(t.Context(), has)
		if n.calls["c"] != asked {
			t.Errorf("%s: asked again", name)
		}
	}
}
