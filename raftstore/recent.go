package raftstore

import (
	"context"
	"errors"
	"sync"
	"weak"

	"github.com/musterhq/muster/raftstore/state"
)

// recentStates finds the states after the last few log entries, so that servers can compare their states at
// one index while writes continue. It does not keep a state from being garbage collected.
type recentStates struct {
	mu    sync.Mutex
	ring  [1024]recentState
	count int // since the last reset
}

type recentState struct {
	index uint64
	state weak.Pointer[state.State]
}

// add records the state that follows the last one.
func (r *recentStates) add(s *state.State) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.ring[r.count%len(r.ring)] = recentState{s.Index(), weak.Make(s)}
	r.count++
}

// reset forgets all states, because the next one does not follow them.
func (r *recentStates) reset() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.count = 0
}

// at returns the last state up to a log index; nil if it is gone.
func (r *recentStates) at(index uint64) *state.State {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := r.count - 1; i >= max(0, r.count-len(r.ring)); i-- {
		if one := r.ring[i%len(r.ring)]; one.index <= index {
			return one.state.Value()
		}
	}
	return nil
}

var errStateGone = errors.New("the state at that index is no longer in memory")

// stateAt waits until this server has applied the log up to an index, and returns its state at that index.
func (s *Store) stateAt(ctx context.Context, index uint64) (*state.State, error) {
	// Until it is known to be committed, this server's log may be one that the leader will replace.
	for attempt := 0; s.raft.CommitIndex() < max(index, 1); attempt++ {
		if err := s.pause(ctx, attempt); err != nil {
			return nil, err
		}
	}
	if err := s.waitIndex(ctx, s.lastApplicable(index)); err != nil {
		return nil, err
	}
	if st := s.State(); st.Index() <= index {
		return st, nil
	}
	if st := s.fsm.recent.at(index); st != nil {
		return st, nil
	}
	return nil, errStateGone
}
