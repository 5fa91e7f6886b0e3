package raftstore

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/sleep"
)

// A follower learns of a commit from the next message. Without another entry raft sends one
// only after CommitTimeout: a long timeout delays the follower's data planes, a short one
// costs an idle cluster most of its CPU. So the leader itself sends the commit index here.

// commitPause gives further entries, which carry the commit index too, time to arrive.
const commitPause = time.Millisecond

// followers records what the leader knows about the followers' logs.
type followers struct {
	heard chan struct{} // one slot; filled when a follower answers

	mu     sync.Mutex
	byAddr map[raft.ServerAddress]*follower
}

// follower is the last entry, index with indexTerm, up to which a follower's log is known to
// equal the leader's. Nothing is known while term is 0.
type follower struct {
	term, index, indexTerm uint64
	committed              uint64 // the commit index that it was sent
	busy                   int    // messages in flight, which may carry a newer one
	// confirmed is when the newest message that it accepted was sent.
	confirmed time.Time

	turn  chan struct{} // one slot; see takeTurn
	spare atomic.Pointer[spareConn]
}

// at returns the follower at an address. Its counters are guarded by f.mu.
func (f *followers) at(addr raft.ServerAddress) *follower {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.byAddr[addr] == nil {
		f.byAddr[addr] = &follower{turn: make(chan struct{}, 1)}
	}
	return f.byAddr[addr]
}

// begin records a message in flight; end records whether the follower accepted it.
func (f *followers) begin(addr raft.ServerAddress, m *raft.AppendEntriesRequest) (end func(accepted bool)) {
	one, sent := f.at(addr), time.Now()
	f.mu.Lock()
	defer f.mu.Unlock()
	one.busy++
	return func(accepted bool) {
		if accepted {
			f.confirm(addr, sent)
		}
		f.mu.Lock()
		one.busy--
		if accepted {
			one.accepted(m)
		} else {
			one.term = 0 // until raft finds out how far it is
		}
		f.mu.Unlock()
		select {
		case f.heard <- struct{}{}:
		default:
		}
	}
}

// confirm records that a follower has accepted a message that was sent at a time.
func (f *followers) confirm(addr raft.ServerAddress, sent time.Time) {
	one := f.at(addr)
	f.mu.Lock()
	defer f.mu.Unlock()
	if sent.After(one.confirmed) {
		one.confirmed = sent
	}
}

// confirmedAt returns the newest time that confirm has recorded; zero if there is none.
func (f *followers) confirmedAt(addr raft.ServerAddress) time.Time {
	f.mu.Lock()
	defer f.mu.Unlock()
	if one := f.byAddr[addr]; one != nil {
		return one.confirmed
	}
	return time.Time{}
}

func (o *follower) accepted(m *raft.AppendEntriesRequest) {
	index, indexTerm := m.PrevLogEntry, m.PrevLogTerm
	if n := len(m.Entries); n > 0 {
		index, indexTerm = m.Entries[n-1].Index, m.Entries[n-1].Term
	}
	if m.Term != o.term {
		o.term, o.index, o.committed = m.Term, 0, 0
	}
	if index >= o.index {
		o.index, o.indexTerm = index, indexTerm
	}
	o.committed = max(o.committed, min(m.LeaderCommitIndex, index))
}

// commitMessage returns a message with the commit index for a follower; nil when it has the
// index, or a message in flight may carry it.
func (f *followers) commitMessage(addr raft.ServerAddress, term, commit uint64) *raft.AppendEntriesRequest {
	f.mu.Lock()
	defer f.mu.Unlock()
	one := f.byAddr[addr]
	if one == nil || one.busy > 0 || one.term != term || one.committed >= min(commit, one.index) {
		return nil
	}
	return &raft.AppendEntriesRequest{Term: term, PrevLogEntry: one.index, PrevLogTerm: one.indexTerm, LeaderCommitIndex: min(commit, one.index)}
}

// stored returns up to which index a follower is known to have the log of the leader of a term.
func (f *followers) stored(addr raft.ServerAddress, term uint64) uint64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	if one := f.byAddr[addr]; one != nil && one.term == term {
		return one.index
	}
	return 0
}

// forgetLog makes the log at an address unknown, because another server may take the address.
func (f *followers) forgetLog(addr raft.ServerAddress) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if one := f.byAddr[addr]; one != nil {
		one.term, one.confirmed = 0, time.Time{}
	}
}

// keepOnly forgets servers that have left the cluster.
func (f *followers) keepOnly(servers []raft.Server) {
	var unused []*spareConn
	defer func() { // without the lock, because closing writes to the network
		for _, spare := range unused {
			_ = spare.Close()
		}
	}()
	f.mu.Lock()
	defer f.mu.Unlock()
	maps.DeleteFunc(f.byAddr, func(addr raft.ServerAddress, one *follower) bool {
		if one.busy > 0 || slices.ContainsFunc(servers, func(s raft.Server) bool { return s.Address == addr }) {
			return false
		}
		if spare := one.spare.Swap(nil); spare != nil {
			unused = append(unused, spare)
		}
		return true
	})
}

// sendCommits sends followers the commit index whenever it rises, until ctx ends.
func (s *Store) sendCommits(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	applied, stop := s.watch.add()
	defer stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-applied:
		case <-s.wire.followers.heard:
		}
		term := s.leader.term.Load()
		if term == 0 || !sleep.For(ctx, commitPause) {
			continue
		}
		for _, server := range s.servers() {
			m := s.wire.followers.commitMessage(server.Address, term, s.raft.CommitIndex())
			if m == nil {
				continue
			}
			m.RPCHeader = s.header()
			end := s.wire.followers.begin(server.Address, m)
			wg.Go(func() {
				var answer raft.AppendEntriesResponse
				err := s.wire.trans.AppendEntries(server.ID, server.Address, m, &answer)
				end(err == nil && answer.Success) // if not, raft's own message will carry it
			})
		}
	}
}
