package raftstore

import (
	"crypto/sha256"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

func TestApply_RevocationsFollowTheLogWhateverTheClocks(t *testing.T) {
	parallel(t)
	const relay = musterv1.JoinRole_JOIN_ROLE_RELAY
	c := newCluster(t, 3, nil)
	now := time.Now()
	joining := func(at time.Time, change *musterv1.ChangeJoiningCommand) *musterv1.Command {
		return &musterv1.Command{Time: timestamppb.New(at), Command: &musterv1.Command_ChangeJoining{ChangeJoining: change}}
	}
	token := func(at time.Time, hash [sha256.Size]byte) *musterv1.Command {
		return joining(at, &musterv1.ChangeJoiningCommand{Change: &musterv1.ChangeJoiningCommand_CreateToken{
			CreateToken: &musterv1.JoinToken{Sha256: hash[:], Role: relay, ExpiresAt: timestamppb.New(at.Add(time.Hour))},
		}})
	}
	drop := func(hash [sha256.Size]byte) *musterv1.Command {
		return joining(now, &musterv1.ChangeJoiningCommand{Change: &musterv1.ChangeJoiningCommand_RevokeToken{RevokeToken: hash[:]}})
	}
	revoke := &musterv1.Command{Command: &musterv1.Command_RevokeCertificates{RevokeCertificates: &musterv1.Revocation{Role: relay, Id: "r"}}}
	check := func(st *state.State, earlier time.Time, hash [sha256.Size]byte) {
		t.Helper()
		later, works := st.JoinToken(hash, now)
		if list := st.Revoked(); !works || list.Covering(relay, "", "r", earlier) == nil || list.Covering(relay, "", "r", state.AdmittedAt(later)) != nil {
			t.Errorf("%v must cover %s, and not the token %v", list.All(), earlier, later)
		}
	}
	leader := c.leader().Store
	mustApply(t, leader, joining(now, &musterv1.ChangeJoiningCommand{Change: &musterv1.ChangeJoiningCommand_Authority{Authority: &musterv1.ClusterAuthority{}}}))

	// All are in flight at once.
	fast := now.Add(2 * time.Minute)
	var waits []func() (state.Result, error)
	for _, cmd := range []*musterv1.Command{token(fast, [32]byte{1}), drop([32]byte{1}), revoke, token(now, [32]byte{2})} {
		waits = append(waits, leader.Begin(testCtx(t), cmd))
	}
	for _, wait := range waits {
		if result, err := wait(); err != nil || result.Err != nil {
			t.Fatal(err, result.Err)
		}
	}
	check(leader.State(), fast, [32]byte{2})

	// Through a follower, with another leader in between.
	fast = now.Add(4 * time.Minute)
	next := c.followers()[0].Store
	mustApply(t, next, token(fast, [32]byte{3}))
	mustApply(t, next, drop([32]byte{3}))
	if err := leader.TransferLeader(testCtx(t), next.ServerID()); err != nil {
		t.Fatal(err)
	}
	mustApply(t, leader, revoke)
	mustApply(t, leader, token(now, [32]byte{4}))
	c.converge()
	check(leader.State(), fast, [32]byte{4})

	// A token from a clock that is further ahead than the others live leaves them alone.
	mustApply(t, leader, token(now.Add(2*time.Hour), [32]byte{5}))
	c.converge()
	check(leader.State(), fast, [32]byte{4})
}
