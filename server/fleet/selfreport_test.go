package fleet

import (
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestHealth_IsKnownOnlyForTheCurrentStream(t *testing.T) {
	r, c := newRegistry(t)
	r.Published("g", rev(1))
	health := &musterv1.UpstreamHealth{Down: []*musterv1.DownNode{{Cluster: "service/s", Address: "10.0.0.1:80", Since: timestamppb.New(c.now())}}}
	if r.SetHealth("g", "a", "box", health) {
		t.Error("a report without a stream is accepted, so the data plane would not repeat it")
	}
	d := connect(r, 1, "a")
	r.SetHealth("g", "a", "box", health)
	planes, until, _ := r.Presence(0)
	r.SetHealth("g", "a", "box", health)
	if r.Changes() != until {
		t.Error("an unchanged report counts as a change")
	}
	peer, _ := newRegistry(t)
	peer.Published("g", rev(1))
	peer.MergePeer("other", "1", planes)
	detailed := func(r *Registry) *musterv1.DataPlane { return r.List("g", ListOptions{Health: true})[0] }
	if got := detailed(peer); len(got.GetUpstreamHealth().GetDown()) != 1 || got.GetHostname() != "box" {
		t.Errorf("another server lists %v", got)
	}
	if one(t, r, "a").GetUpstreamHealth() != nil {
		t.Error("ordinary lists have the nodes")
	}
	peer.PeerLost("other")
	d.disconnect()
	for _, got := range []*musterv1.DataPlane{detailed(r), detailed(peer)} {
		if got.GetUpstreamHealth() != nil || got.GetHostname() != "box" {
			t.Errorf("an offline data plane is %v, want its hostname and no health", got)
		}
	}
	connect(r, 2, "a")
	if got := detailed(r).GetUpstreamHealth(); got != nil {
		t.Errorf("a new stream begins with %v", got)
	}
}
