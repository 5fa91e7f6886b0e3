package fleet

import (
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestTurnedAway_ResyncReportedByOlderVersions(t *testing.T) {
	r, c := newRegistry(t)
	report := func() []*musterv1.TurnedAway {
		return []*musterv1.TurnedAway{
			{Id: "resync", Group: "g", LastAt: timestamppb.New(c.now()), Reason: "this server does not remember a revision with the relay's content: the relay must send its versions by name"},
			{Id: "rejected", Group: "g", LastAt: timestamppb.New(c.now()), Reason: "revoked"},
		}
	}
	r.MergePeerTurnedAway("b", report())
	stream, _ := r.RelayJoined("north", "4413781", "192.0.2.1")
	r.RelayReported("north", stream, &musterv1.RelayReport{TurnedAway: report()}, anything)
	all := r.TurnedAwayAnywhere()
	if len(all) == 0 {
		t.Error("the real rejection is not listed")
	}
	for _, away := range all {
		if away.GetId() != "rejected" {
			t.Errorf("listed as rejected: %v", away)
		}
	}
}
