package raftstore

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/testwait"
)

func TestTransfer_WaitsForBlockedFollowerToCatchUp(t *testing.T) {
	parallel(t)
	c := newCluster(t, 3, nil)
	leader, blocked := c.leader(), c.followers()[0]
	blocked.stop()
	mustApply(t, leader.Store, repeatable(groupG()))
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if err := leader.transfer(ctx, blocked.id); err == nil {
		t.Fatal("a stopped server took over")
	}
	if err := leader.transfer(testCtx(t), blocked.id); !errors.Is(err, ErrRefused) {
		t.Errorf("the second attempt returned %v", err)
	}
	c.restart(blocked)
	testwait.Until(t, "it takes over", func() bool { return leader.TransferLeader(testCtx(t), blocked.id) == nil && blocked.leads() })
}

func TestTransfer_IsNotUndoneByAHeartbeat(t *testing.T) {
	parallel(t)
	c := newCluster(t, 3, noTimeouts)
	leader, target := c.leader(), c.followers()[0]
	c.converge()
	// Raft calls the filter when the target is a candidate, but has not yet noted that a transfer made it one.
	target.raft.RegisterObserver(raft.NewObserver(nil, false, func(o *raft.Observation) bool {
		if o.Data == raft.Candidate {
			if err := leader.ReadIndex(testCtx(t)); err != nil { // sends heartbeats
				t.Error(err)
			}
			time.Sleep(100 * time.Millisecond) // for the heartbeat that must not arrive
		}
		return false
	}))
	if err := leader.TransferLeader(testCtx(t), target.id); err != nil {
		t.Fatal(err)
	}
	testwait.Until(t, "the new leader", target.leads)
}

func TestTransfer_DoesNotWaitForAHangingHeartbeat(t *testing.T) {
	parallel(t)
	c := newCluster(t, 3, nil)
	leader, target := c.leader(), c.followers()[0]
	leader.wire.followers.at(target.trans.LocalAddr()).turn <- struct{}{}
	testwait.Until(t, "it takes over", func() bool { return leader.TransferLeader(testCtx(t), target.id) == nil && target.leads() })
}

func TestDrain_PassesOverStoppedServer(t *testing.T) {
	parallel(t)
	c := newCluster(t, 5, nil)
	leader := c.leader()
	c.followers()[0].stop()
	if err := leader.Drain(testCtx(t)); err != nil {
		t.Error(err)
	}
	c.leader(leader)
}

func TestRemove_LeaderRetriesAFailedTransfer(t *testing.T) {
	parallel(t)
	c := newCluster(t, 5, nil)
	leader := c.leader()
	c.converge()
	c.followers()[0].stop() // the first choice among followers with equal logs
	if err := leader.Remove(testCtx(t), leader.id, true); err != nil {
		t.Error(err)
	}
}
