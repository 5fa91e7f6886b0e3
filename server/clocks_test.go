package server

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/internal/testwait"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestFleet_OfflineRelaysCountInAGroupCreatedAfterAFastToken(t *testing.T) {
	t.Parallel()
	n := startTrio(t).nodes[0]
	before, fast := time.Now().Add(-time.Minute), time.Now().Add(2*time.Hour)
	_, err := n.srv.store.Apply(t.Context(), &musterv1.Command{Time: timestamppb.New(fast), Command: &musterv1.Command_ChangeJoining{
		ChangeJoining: &musterv1.ChangeJoiningCommand{Change: &musterv1.ChangeJoiningCommand_CreateToken{CreateToken: &musterv1.JoinToken{
			Sha256: make([]byte, 32), Role: musterv1.JoinRole_JOIN_ROLE_RELAY, ExpiresAt: timestamppb.New(fast.Add(time.Hour)),
		}}},
	}})
	if err != nil {
		t.Fatal(err)
	}
	n.group("edge")
	testwait.Until(t, "the group is published", func() bool { return n.srv.pub.Published(n.srv.store.State()) })
	groups := []*musterv1.RelayedVersion{{Group: "edge"}}
	n.srv.fleet.Import(&musterv1.RememberedFleet{Relays: []*musterv1.RelayState{
		{Id: "of an earlier group", LastSeen: timestamppb.New(before), Groups: groups},
		{Id: "offline", LastSeen: timestamppb.Now(), Groups: groups},
	}})
	if relays := n.srv.fleet.Relays("edge"); len(relays) != 1 || relays[0].GetId() != "offline" {
		t.Errorf("relays: %v", relays)
	}
}
