package raftstore

import (
	"testing"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/testwait"
)

func TestSendCommits_WithoutAnotherEntry(t *testing.T) {
	parallel(t)
	c := newCluster(t, 3, noTimeouts) // Raft itself would tell them after a heartbeat timeout
	for i := range 5 {
		mustApply(t, c.leader().Store, createGroup(string(rune('a'+i))))
		want := c.leader().State().Index()
		for _, m := range c.members {
			testwait.Until(t, "the news", func() bool { return m.State().Index() >= want })
		}
	}
}

func TestFollowers_CommitMessage(t *testing.T) {
	entries := func(from, to uint64) (l []*raft.Log) {
		for i := from; i <= to; i++ {
			l = append(l, &raft.Log{Index: i, Term: 3})
		}
		return l
	}
	f := followers{heard: make(chan struct{}, 1), byAddr: map[raft.ServerAddress]*follower{}}
	if f.commitMessage("a", 3, 9) != nil {
		t.Error("one whose log is unknown was told something")
	}
	end := f.begin("a", &raft.AppendEntriesRequest{Term: 3, PrevLogEntry: 4, PrevLogTerm: 2, Entries: entries(5, 7), LeaderCommitIndex: 4})
	if f.commitMessage("a", 3, 9) != nil {
		t.Error("a message is under way")
	}
	end(true)
	if f.commitMessage("a", 3, 4) != nil || f.commitMessage("a", 4, 9) != nil {
		t.Error("there is no news, or it is of another term")
	}
	// Only what the follower is known to hold may be called committed.
	m := f.commitMessage("a", 3, 9)
	if m == nil || m.LeaderCommitIndex != 7 || m.PrevLogEntry != 7 || m.PrevLogTerm != 3 {
		t.Fatalf("got %+v", m)
	}
	f.begin("a", m)(true)
	if f.commitMessage("a", 3, 9) != nil {
		t.Error("it was told twice")
	}
	f.begin("a", &raft.AppendEntriesRequest{Term: 3, PrevLogEntry: 7, PrevLogTerm: 3, Entries: entries(8, 8)})(true)
	f.begin("a", m)(false)
	if f.commitMessage("a", 3, 9) != nil {
		t.Error("one that refused was told more")
	}
}
