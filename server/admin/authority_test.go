package admin

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/fleet"
)

// A connected holder has joined again, even if its revocation is dated after its certificate.
func TestDependentSites_AfterARevocation(t *testing.T) {
	const relay = musterv1.JoinRole_JOIN_ROLE_RELAY
	seen := time.Unix(1000, 0)
	st := state.New().WithRevoked(&musterv1.Revocation{Role: relay, Group: "g", Id: "r", At: timestamppb.New(seen.Add(time.Hour))})
	for connected, want := range map[bool]int{true: 1, false: 0} {
		found, err := dependentSites(st, []fleet.Holder{{Role: relay, Group: "g", ID: "r", Connected: connected, LastSeen: seen}}, 24*time.Hour)
		if err != nil || len(found) != want {
			t.Errorf("connected %t: %v, want %d: %v", connected, found, want, err)
		}
	}
}
