package raftstore

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	autopilot "github.com/hashicorp/raft-autopilot"

	"github.com/musterhq/muster/internal/testwait"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// replaceAtOnce removes a member and admits a new server with its ID and address, which does not run.
func (c *cluster) replaceAtOnce(m *member) {
	c.t.Helper()
	leader := c.leader()
	m.stop()
	if err := leader.Remove(c.t.Context(), m.id, true); err != nil {
		c.t.Fatal(err)
	}
	if err := leader.addAsLeader(c.t.Context(), &musterv1.PeerServiceJoinRequest{Id: m.id, Address: m.cfg.RaftAddr, Fresh: true}); err != nil {
		c.t.Fatal(err)
	}
}

func TestIncarnations_ChangeOnEveryServerForAReplacementOnly(t *testing.T) {
	parallel(t)
	c := newCluster(t, 3, nil)
	leader, stays, replaced := c.leader(), c.followers()[0], c.followers()[1]
	mustApply(t, leader.Store, groupG())
	c.converge()
	before := map[*member]map[string]uint64{leader: leader.Incarnations(), stays: stays.Incarnations()}
	c.replaceAtOnce(replaced)
	if err := stays.ReadIndex(testCtx(t)); err != nil {
		t.Fatal(err)
	}
	for m, was := range before {
		for id, number := range m.Incarnations() {
			if changed := number != was[id]; changed != (id == replaced.id) {
				t.Errorf("at %s, the incarnation of %s went from %d to %d", m.id, id, was[id], number)
			}
		}
	}
}

func TestAutopilot_ReplacementDoesNotInheritTheSilenceOfADeadServer(t *testing.T) {
	parallel(t)
	c := newCluster(t, 3, nil)
	leader, dead := c.leader(), c.followers()[0]
	id := raft.ServerID(dead.id)
	p := &pilot{s: leader.Store} // only the test polls it
	p.KnownServers()
	p.contacts[id].at = time.Now().Add(-2 * p.s.cfg.Autopilot.DeadAfter)
	if got := p.KnownServers()[id].NodeStatus; got != autopilot.NodeFailed {
		t.Fatalf("the dead server is %s", got)
	}
	c.replaceAtOnce(dead)
	if got := p.KnownServers()[id].NodeStatus; got != autopilot.NodeAlive {
		t.Errorf("the replacement is %s", got)
	}
}

func TestAutopilot_ReplacementDoesNotInheritTheHealthOfARemovedServer(t *testing.T) {
	parallel(t)
	c := newCluster(t, 3, nil)
	leader, m := c.leader(), c.followers()[0]
	p := &pilot{s: leader.Store}
	inContact := func() bool {
		return p.FetchServerStats(testCtx(t), p.KnownServers())[raft.ServerID(m.id)].LastContact >= 0
	}
	testwait.Until(t, "it is in contact", inContact)
	c.replaceAtOnce(m)
	if err := (pilotRaft{leader.raft, p}).AddVoter(raft.ServerID(m.id), "", 0, patience).Error(); err == nil {
		t.Fatal("the replacement got the vote that was meant for the removed server")
	}
	m.cfg.DataDir, m.cfg.Join = t.TempDir(), []string{leader.cfg.RaftAddr}
	c.restart(m)
	testwait.Until(t, "the replacement has caught up", func() bool { return m.Ready() == nil })
	if inContact() {
		t.Error("autopilot sees no break between the two servers")
	}
	testwait.Until(t, "the replacement is in contact", inContact)
}

func TestRemove_ForgetsWhatTheLeaderKnewAboutTheServer(t *testing.T) {
	parallel(t)
	c := newCluster(t, 3, nil)
	leader, m := c.leader(), c.followers()[0]
	mustApply(t, leader.Store, groupG())
	c.converge()
	term, address := leader.raft.CurrentTerm(), raft.ServerAddress(m.cfg.RaftAddr)
	leader.wire.installed.Store(raft.ServerID(m.id), installed{term, 1})
	leader.transfers.term, leader.transfers.failed = term, map[uint64]uint64{leader.Incarnations()[m.id]: leader.raft.LastIndex() + 100}
	c.replaceAtOnce(m)
	if _, kept := leader.wire.installed.Load(raft.ServerID(m.id)); kept {
		t.Error("the replacement counts as having a snapshot")
	}
	if index := leader.wire.followers.stored(address, term); index != 0 {
		t.Errorf("the replacement counts as having the log up to %d", index)
	}
	if _, err := leader.transferTarget(m.id); err != nil {
		t.Errorf("a failed transfer counts against the replacement: %v", err)
	}
}

// The check before a removal waits for silent servers, and autopilot begins another removal every second.
func TestRemove_SparesAReplacementThatJoinedDuringItsCheck(t *testing.T) {
	parallel(t)
	c := newCluster(t, 3, nil)
	leader, m := c.leader(), c.followers()[0]
	meant := leader.Incarnations()[m.id]
	c.replaceAtOnce(m)
	if err := leader.removeIncarnation(testCtx(t), m.id, meant); !errors.Is(err, ErrNotMember) || !leader.Member(m.id) {
		t.Errorf("got %v, and the members %v", err, leader.Members())
	}
}

func TestIncarnations_IgnoreConfigurationsThatAreReplayed(t *testing.T) {
	var x incarnations
	both := func() []raft.Server { return []raft.Server{{ID: "a"}, {ID: "b"}} }
	before := x.list(10, both)
	x.keepOnly(1, both()[:1])
	if now := x.list(10, both); now["b"] != before["b"] {
		t.Error("a configuration from before b joined has ended its incarnation")
	}
	x.keepOnly(11, both()[:1])
	if now := x.list(12, both); now["b"] == before["b"] || now["a"] != before["a"] {
		t.Errorf("after b was replaced, the numbers went from %v to %v", before, now)
	}
}

// A promotion that has checked the members before a removal must not bring the server back.
func TestMembers_ChangeInTurns(t *testing.T) {
	parallel(t)
	c := newCluster(t, 3, nil)
	leader, m := c.leader(), c.followers()[0]
	turn, err := leader.awaitMemberTurn(testCtx(t))
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if err := leader.removeIncarnation(ctx, m.id, leader.Incarnations()[m.id]); err == nil || !leader.Member(m.id) {
		t.Errorf("a removal has overtaken another change: %v", err)
	}
	turn.end()
	if err := leader.Remove(testCtx(t), m.id, true); err != nil || leader.Member(m.id) {
		t.Errorf("after that change the removal returns %v", err)
	}
}
