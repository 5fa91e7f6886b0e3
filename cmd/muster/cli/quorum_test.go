package cli

import (
	"slices"
	"testing"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestPeers_ShowCutsAndTheToleranceThatRemains(t *testing.T) {
	apart := func(_, b, c *musterv1.Peer) {
		b.Links = &musterv1.PeerLinks{Reached: []string{"a"}, Unreached: []string{"c"}}
		c.Links = &musterv1.PeerLinks{Reached: []string{"a"}, Unreached: []string{"b"}}
	}
	for want, test := range map[string]struct {
		change func(a, b, c *musterv1.Peer)
		links  []string
	}{
		"3 voters; 1 may fail":         {func(_, _, _ *musterv1.Peer) {}, []string{"ok", "ok", "ok"}},
		"3 voters; 0 may fail":         {apart, []string{"ok", "CUT:c", "CUT:b"}},
		"3 voters; NO LEADER responds": {func(a, _, _ *musterv1.Peer) { a.Role = "candidate" }, []string{"ok", "ok", "ok"}},
		"3 voters; the failure tolerance is unknown: no report of the connections of c": {
			func(_, _, c *musterv1.Peer) { c.Links = nil }, []string{"ok", "ok", "unknown"},
		},
	} {
		peer := func(id, role string, reached ...string) *musterv1.Peer {
			return &musterv1.Peer{Id: id, Role: role, Voter: true, Reachable: true, Ready: true, Links: &musterv1.PeerLinks{Reached: reached}}
		}
		peers := []*musterv1.Peer{peer("a", "leader", "b", "c"), peer("b", "follower", "a", "c"), peer("c", "follower", "a", "b")}
		test.change(peers[0], peers[1], peers[2])
		links := each(peers, func(p *musterv1.Peer) string { return peerLinks(&cmdline.Table{}, peers, p) })
		if got := describeQuorum(peers); got != want || !slices.Equal(links, test.links) {
			t.Errorf("got %q and %q, want %q and %q", got, links, want, test.links)
		}
	}
}
