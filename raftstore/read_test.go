package raftstore

import (
	"testing"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/testwait"
)

// Raft never completes a confirmation of leadership that waits for a voter which is then removed.
func TestReadIndex_AfterRemovalOfTheAwaitedVoter(t *testing.T) {
	t.Parallel() // it waits for verifyTimeout
	c := newCluster(t, 2, noTimeouts)
	leader, voter := c.leader(), c.followers()[0].cfg.ServerID
	c.net.isolate(voter)

	reads := &leader.reads
	reads.mu.Lock()
	if reads.next == nil {
		reads.next = &readBatch{done: make(chan struct{})}
	}
	first := reads.next
	reads.mu.Unlock()
	reads.poke()
	testwait.Until(t, "a read that waits for the voter", func() bool {
		reads.mu.Lock()
		defer reads.mu.Unlock()
		return reads.next != first
	})

	if err := leader.raft.RemoveServer(raft.ServerID(voter), 0, patience).Error(); err != nil {
		t.Fatal(err)
	}
	if err := leader.ReadIndex(testCtx(t)); err != nil {
		t.Errorf("the only voter cannot read: %v", err)
	}
}
