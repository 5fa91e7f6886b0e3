package raftstore

import (
	"context"
	"errors"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/sleep"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// Leaderless returns how long this server has been without a leader; 0 while it has one.
// Without a leader it receives no changes and can make none.
func (s *Store) Leaderless() time.Duration {
	since := s.leaderlessSince.Load()
	if since == nil {
		return 0
	}
	return time.Since(*since)
}

// currentLeader returns the leader, or empty strings. A candidate has none, although raft keeps the old
// one if its last heartbeat arrives after it has transferred leadership to this server.
func (s *Store) currentLeader() (raft.ServerAddress, raft.ServerID) {
	if s.raft.State() == raft.Candidate {
		return "", ""
	}
	return s.raft.LeaderWithID()
}

// noteLeader records whether there is a leader. It reads raft's state, because raft handles
// heartbeats concurrently, so its observations can arrive out of order.
func (s *Store) noteLeader() {
	s.noting.Lock()
	defer s.noting.Unlock()
	if _, id := s.currentLeader(); id == "" {
		s.leaderlessSince.CompareAndSwap(nil, new(time.Now()))
	} else {
		s.voteRequested.Store(nil)
		s.leaderlessSince.Store(nil)
		s.copies.cleared.Store(true)
		s.removed.Store(false)
	}
	s.turns.wake()
}

// Removed reports whether the cluster has removed this server. It can join again with an
// empty data directory.
func (s *Store) Removed() bool { return s.removed.Load() }

var errRemoved = errors.New("this server was removed from the cluster")

// Raft does not always tell a server that it was removed, for example not one that was out of
// reach: it would wait for a leader forever. So after askAfter without a leader it asks.
const (
	askAfter = 2 * time.Second
	askEach  = time.Second
)

// watchMembership finds out whether this server was removed, until ctx ends.
func (s *Store) watchMembership(ctx context.Context) {
	for sleep.For(ctx, askEach) {
		if s.Leaderless() < askAfter || s.raft.LastIndex() == 0 || s.removed.Load() {
			continue
		}
		request := &musterv1.PeerServiceJoinRequest{Id: s.id, Address: string(s.trans.LocalAddr())}
		for _, server := range s.servers() {
			if string(server.ID) == s.id {
				continue
			}
			answer, err := s.joinAt(ctx, string(server.Address), request)
			// A server that is behind belongs to a new cluster at the same address.
			if errors.Is(err, ErrNotMember) && answer.GetIndex() >= s.State().Index() {
				s.removed.Store(true)
				s.watch.wake()
				s.logger.Error("this server was removed from the cluster and no longer serves; stop it, or start it with an empty data directory to rejoin")
				break
			}
		}
	}
}
