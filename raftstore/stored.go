package raftstore

import (
	"sync"

	"github.com/musterhq/muster/raftstore/state"
)

// storedState holds the result of replayLog until the server has caught up.
type storedState struct {
	mu    sync.Mutex
	state *state.State
}

// StoredState is State, except that before the server has caught up after its start it also reflects the
// entries in its log that are not known to be committed. It is for authentication: without a quorum, State
// stays at the last snapshot, which lacks the keys created since and still has those revoked since.
func (s *Store) StoredState() *state.State {
	if s.ready.Load() {
		return s.State()
	}
	s.stored.mu.Lock()
	defer s.stored.mu.Unlock()
	if s.stored.state == nil && !s.ready.Load() {
		var err error
		if s.stored.state, err = s.replayLog(); err != nil {
			s.stored.state = s.State() // any client can cause this call, so the log is read only once
		}
	}
	if applied := s.State(); s.stored.state == nil || applied.Index() >= s.stored.state.Index() {
		return applied
	}
	return s.stored.state
}

func (s *storedState) release() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.state = nil
}
