package raftstore

import (
	"context"
	"errors"
	"slices"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/sleep"
)

// When a leader's process ends, its kernel closes the connections at once; raft alone
// would notice after one to two heartbeat timeouts. Failover starts the election early,
// and only when nothing listens at the leader's address any more. Votes follow raft's
// rules, so this is safe even if the leader lives: it could only be disturbed.

const (
	// probeTimeout bounds each of the probes of the leader's address, probePause apart.
	probeTimeout = 200 * time.Millisecond
	probes       = 4
	probePause   = 10 * time.Millisecond
	// candidateStagger is the delay between one voter's candidacy and the next one's:
	// two at once may split the votes, which costs an election timeout.
	candidateStagger = 120 * time.Millisecond
)

// peerDisconnected starts a failover if the closed connection was the leader's. In
// plaintext the id is empty, and the leader is assumed.
func (s *Store) peerDisconnected(id string) {
	leader, _, self := s.Leader()
	if leader == "" || self || (id != "" && id != leader) {
		return
	}
	select {
	case s.lostLeader <- leader:
	default: // runFailover has one to look at
	}
}

// runFailover stands for election when the leader's process has ended, until ctx ends.
func (s *Store) runFailover(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case leader := <-s.lostLeader:
			if !s.shouldReplace(ctx, leader) {
				continue
			}
			s.logger.Info("the leader's process has exited; starting an election", "leader", leader)
			if err := s.stand(); err != nil {
				s.logger.Warn("cannot start an election", "error", err)
			}
		}
	}
}

// shouldReplace waits for this server's turn and reports whether to stand for election
// in place of a leader.
func (s *Store) shouldReplace(ctx context.Context, leader string) bool {
	delay, voter := s.candidateDelay(leader)
	if !voter || !s.ready.Load() { // a server that lags would not be elected, only delay the others
		return false
	}
	if current, _, _ := s.Leader(); current != leader || s.raft.State() != raft.Follower {
		return false
	}
	if !s.processEnded(ctx, s.addressOf(leader)) || !sleep.For(ctx, delay) || s.hasVoted(ctx) {
		return false
	}
	current, _, _ := s.Leader()
	return (current == "" || current == leader) && s.raft.State() == raft.Follower
}

// candidateDelay returns how long this server leaves the election to the voters before it
// in the order of ids; false when it has no vote.
func (s *Store) candidateDelay(leader string) (time.Duration, bool) {
	var voters []string
	for _, server := range s.servers() {
		if server.Suffrage == raft.Voter && string(server.ID) != leader {
			voters = append(voters, string(server.ID))
		}
	}
	slices.Sort(voters)
	place := slices.Index(voters, s.id)
	return time.Duration(place) * candidateStagger, place >= 0
}

// processEnded reports whether the host at an address refuses connections. A host that does
// not answer says nothing about its processes. A process that is ending may close its
// port last, hence several probes.
func (s *Store) processEnded(ctx context.Context, addr string) bool {
	for range probes {
		if addr == "" {
			return false
		}
		c, err := s.wire.dialRaw(addr, probeTimeout)
		if errors.Is(err, syscall.ECONNREFUSED) {
			return true
		}
		if err != nil {
			return false
		}
		_ = c.Close()
		if !sleep.For(ctx, probePause) {
			return false
		}
	}
	return false
}

// hasVoted reports whether this server has just voted for another, which is about to win
// and would lose to a later term. It waits for a vote that is being written to disk.
func (s *Store) hasVoted(ctx context.Context) bool {
	for {
		requested := s.voteRequested.Load()
		since := time.Since(time.Unix(0, requested))
		switch {
		case requested == 0 || since > s.cfg.ElectionTimeout:
			return false
		case s.raft.LastContact().UnixNano() > requested: // raft sets it when it grants a vote
			return true
		case since > candidateStagger:
			return false // refused
		}
		if !sleep.For(ctx, probePause) {
			return true
		}
	}
}
