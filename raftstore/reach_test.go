package raftstore

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/testwait"
)

func TestReplacementOf(t *testing.T) {
	blocked := func(id string) Status { return Status{ID: id, unreachableLeader: "a"} }
	full := blocked("b")
	full.DiskFull = true
	for name, c := range map[string]struct {
		voters   string
		statuses []Status
		want     string
	}{
		"both followers":        {"abc", []Status{blocked("b"), blocked("c")}, "b"},
		"one has a full disk":   {"abc", []Status{full, blocked("c")}, "c"},
		"one follower":          {"abc", []Status{blocked("b"), {ID: "c"}}, ""},
		"one of two":            {"ab", []Status{blocked("b")}, ""},
		"three of five":         {"abcde", []Status{blocked("c"), blocked("d"), blocked("e")}, "c"},
		"one has no vote":       {"abc", []Status{blocked("b"), blocked("z")}, ""},
		"about another leader ": {"abc", []Status{blocked("b"), {ID: "c", unreachableLeader: "b"}}, ""},
	} {
		servers := []raft.Server{{ID: "z", Suffrage: raft.Nonvoter}}
		for _, id := range c.voters {
			servers = append(servers, raft.Server{ID: raft.ServerID(id), Suffrage: raft.Voter})
		}
		var got string
		if id := replacementOf("a", servers, c.statuses); id != nil {
			got = *id
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func impatient(_ int, cfg *Config) { cfg.BehindAfter = 300 * time.Millisecond }

func TestReach_LeaderWithAClosedPortHandsOver(t *testing.T) {
	parallel(t)
	c := newCluster(t, 3, impatient)
	leader, followers := c.leader(), c.followers()
	if err := followers[0].ProbeLeader(testCtx(t)); err != nil {
		t.Fatal(err)
	}
	c.net.block(func(from, to string) bool { return from == followers[1].id && to == leader.id })
	c.restart(followers[1]) // it cannot become ready
	c.net.block(func(_, to string) bool { return to == leader.id })
	c.leader(leader)
	for _, m := range followers {
		mustApply(t, m.Store, repeatable(createGroup(m.id)))
	}
}

func TestReach_LeaderStaysIfTheOthersFormNoMajority(t *testing.T) {
	parallel(t)
	c := newCluster(t, 3, impatient)
	leader, followers := c.leader(), c.followers()
	term := leader.raft.CurrentTerm()
	c.net.block(func(from, _ string) bool { return from != leader.id })
	for _, m := range followers {
		testwait.Until(t, "it has missed many calls", func() bool { return time.Since(*m.reach.lastCall.Load()) > 4*m.cfg.BehindAfter })
		if m.ProbeLeader(testCtx(t)) == nil {
			t.Errorf("%s says that it can call the leader", m.id)
		}
	}
	mustApply(t, leader.Store, groupG())
	if leader.raft.CurrentTerm() != term {
		t.Errorf("the term went from %d to %d", term, leader.raft.CurrentTerm())
	}
}
