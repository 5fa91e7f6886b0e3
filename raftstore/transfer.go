package raftstore

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/hashicorp/raft"
)

// A transfer to a follower whose replication is blocked times out, and leaves a request in a channel of one
// slot. In raft v1.8.0 a second transfer then blocks on that channel, forever if the term ends, and the
// server refuses all writes whenever it leads again. So the store always chooses the target itself, and does
// not try one again before it has caught up.

// transfers records the failed transfers of one term.
type transfers struct {
	mu   sync.Mutex // held during a transfer
	term uint64
	// failed holds, by incarnation, this server's last log index when a transfer to that server failed.
	failed map[uint64]uint64
}

// transfer transfers leadership to a server, or to the most up-to-date one.
func (s *Store) transfer(ctx context.Context, id string) error {
	t := &s.transfers
	if !t.mu.TryLock() {
		return errHandingOver
	}
	defer t.mu.Unlock()
	if s.raft.State() != raft.Leader {
		return &NotLeaderError{}
	}
	if term := s.raft.CurrentTerm(); term != t.term {
		t.term, t.failed = term, map[uint64]uint64{}
	}
	target, err := s.transferTarget(id)
	if err != nil {
		return err
	}
	incarnation := s.Incarnations()[string(target.ID)]
	switch err := s.await(ctx, s.raft.LeadershipTransferToServer(target.ID, target.Address)); {
	case err == nil:
		return nil
	case errors.Is(err, raft.ErrNotLeader):
		return &NotLeaderError{} // ask the next leader
	case errors.Is(err, raft.ErrLeadershipTransferInProgress):
		return errHandingOver
	default:
		t.failed[incarnation] = s.raft.LastIndex()
		return fmt.Errorf("transfer leadership: %w", err)
	}
}

// stepAside transfers leadership so that the next leader can remove this server. It returns
// errHandingOver, which makes the caller retry, unless no server can take over. Raft allows a transfer
// only one election timeout, so one that has timed out may succeed with another target.
func (s *Store) stepAside(ctx context.Context) error {
	if err := s.transfer(ctx, ""); errors.Is(err, ErrRefused) || errors.Is(err, ErrStopped) {
		return err
	}
	return errHandingOver
}

// transferTarget returns the server with an id or, for an empty id, the most up-to-date voter, preferring
// those to which no transfer has failed. The caller holds transfers.mu.
func (s *Store) transferTarget(id string) (raft.Server, error) {
	if id != "" && !s.Member(id) {
		return raft.Server{}, fmt.Errorf("server %q: %w", id, ErrNotMember)
	}
	var best raft.Server
	var bestIndex uint64
	var bestFailed bool
	incarnations := s.Incarnations()
	for _, server := range s.servers() {
		if string(server.ID) == s.id || (id != "" && string(server.ID) != id) || (id == "" && server.Suffrage != raft.Voter) {
			continue
		}
		index := s.wire.followers.stored(server.Address, s.transfers.term)
		needs, failed := s.transfers.failed[incarnations[string(server.ID)]]
		if index >= needs && (best.ID == "" || (bestFailed && !failed) || (bestFailed == failed && index > bestIndex)) {
			best, bestIndex, bestFailed = server, index, failed
		}
	}
	if best.ID == "" {
		return best, fmt.Errorf("%w: no server to transfer leadership to has caught up since the last attempt failed; see muster cluster peers", ErrRefused)
	}
	return best, nil
}
