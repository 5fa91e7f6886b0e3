package fleet

import (
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestDependencies_OfDataPlanes(t *testing.T) {
	r, c := newRegistry(t)
	r.Published("g", rev(1))
	d := connect(r, 1, "a")
	failing := []*musterv1.FailingDependency{
		{Kind: "redis", Address: "one", Since: timestamppb.New(c.now())}, {Kind: "redis", Address: "two", Since: timestamppb.New(c.now())},
	}
	r.SetFailingDependencies("g", "a", failing)
	planes, until, _ := r.Presence(0)
	r.SetFailingDependencies("g", "a", failing)
	if r.Changes() != until {
		t.Error("an unchanged report counts as a change")
	}
	peer, _ := newRegistry(t)
	peer.Published("g", rev(1))
	peer.MergePeer("other", "1", planes)
	if got := one(t, peer, "a").GetFailingDependencies(); len(got) != 2 {
		t.Errorf("another server lists %v", got)
	}
	if got := r.FailingDependencyCounts()["g"]["redis"]; got != 1 {
		t.Errorf("%d data planes are counted", got)
	}
	d.disconnect()
	if len(one(t, r, "a").GetFailingDependencies())+len(r.FailingDependencyCounts()["g"]) > 0 {
		t.Error("an offline data plane has failing dependencies")
	}
	connect(r, 2, "a")
	if got := one(t, r, "a").GetFailingDependencies(); len(got) > 0 {
		t.Errorf("a new stream begins with %v", got)
	}
}

func TestDependencies_OfOtherServers(t *testing.T) {
	r, _ := newRegistry(t)
	r.MergePeerDependencies("leader", []*musterv1.FailingDependency{{Group: "g", Kind: "secret-manager"}})
	if got := r.ServerDependencies(); len(got["g"]) != 1 {
		t.Errorf("dependencies: %v", got)
	}
	r.PeerLost("leader")
	if len(r.ServerDependencies()) > 0 {
		t.Error("a lost server's dependencies stay")
	}
}
