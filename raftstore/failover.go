package raftstore

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/sleep"
)

// Raft alone notices the loss of a leader after one to three heartbeat timeouts. Failover starts
// the election early in two cases: nothing listens at the leader's address any more, or a majority
// of nearby voters hears nothing from it. Votes follow raft's rules, so this is safe even if the
// leader lives: it could only be disturbed.

const (
	// probeTimeout bounds each of the probes of the leader's address, probePause apart.
	probeTimeout = 200 * time.Millisecond
	probes       = 4
	probePause   = 10 * time.Millisecond
	// candidateStagger is the delay between one voter's candidacy and the next one's:
	// two at once may split the votes, which costs an election timeout.
	candidateStagger = 120 * time.Millisecond
	// nearbyTimeout bounds asking the other voters about a silent leader, every silencePause. Voters that are
	// further apart would split the votes, so they wait for raft's timer.
	nearbyTimeout = 100 * time.Millisecond
	silencePause  = 20 * time.Millisecond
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

// runFailover stands for election when the leader is gone, until ctx ends.
func (s *Store) runFailover(ctx context.Context) {
	check := time.NewTimer(0)
	defer check.Stop()
	for {
		wait := s.silenceLimit()
		if leader, _, _ := s.Leader(); leader != "" {
			wait = max(wait-s.lastContact(), silencePause)
		}
		check.Reset(wait)
		select {
		case <-ctx.Done():
			return
		case leader := <-s.lostLeader:
			if s.mayReplace(leader) && s.processEnded(ctx, s.addressOf(leader)) && s.awaitTurn(ctx, leader) {
				s.replace(leader, "its process has exited")
			}
		case <-check.C:
			leader, _, _ := s.Leader()
			if s.silent() && s.mayReplace(leader) && s.majoritySilent(ctx, leader) && s.awaitTurn(ctx, leader) && s.silent() {
				s.replace(leader, "a majority hears nothing from it")
			}
		}
	}
}

func (s *Store) replace(leader, reason string) {
	s.logger.Info("the leader is gone; starting an election", "leader", leader, "reason", reason)
	if err := s.stand(); err != nil {
		s.logger.Warn("cannot start an election", "error", err)
	}
}

// mayReplace reports whether this server follows a leader and could take its place. A server that lags or has a
// full disk would only delay the others.
func (s *Store) mayReplace(leader string) bool {
	_, voter := s.candidateDelay(leader)
	current, _, _ := s.Leader()
	return leader != "" && current == leader && voter && s.ready.Load() && !s.log.spent.Load() && s.raft.State() == raft.Follower
}

// awaitTurn waits for this server's turn, and reports whether no other has taken a leader's place meanwhile.
func (s *Store) awaitTurn(ctx context.Context, leader string) bool {
	delay, _ := s.candidateDelay(leader)
	if !sleep.For(ctx, delay) || s.hasVoted(ctx) {
		return false
	}
	current, _, _ := s.Leader()
	return (current == "" || current == leader) && s.raft.State() == raft.Follower
}

// silenceLimit leaves a leader half of a heartbeat timeout for a pause, because raft sends heartbeats up to a fifth
// of it apart.
func (s *Store) silenceLimit() time.Duration { return s.cfg.HeartbeatTimeout * 7 / 10 }

func (s *Store) silent() bool { return s.lastContact() >= s.silenceLimit() }

// majoritySilent reports whether a majority, this server included, hears nothing from a leader and would vote for
// this server.
func (s *Store) majoritySilent(ctx context.Context, leader string) bool {
	ctx, cancel := context.WithTimeout(ctx, nearbyTimeout)
	defer cancel()
	var wg sync.WaitGroup
	var others atomic.Int32
	for _, server := range s.servers() {
		if id := string(server.ID); server.Suffrage == raft.Voter && id != leader && id != s.id {
			wg.Go(func() {
				st, err := s.statusOf(ctx, id)
				if err == nil && st.LastContact >= s.silenceLimit() && st.Term == s.raft.CurrentTerm() && st.LastIndex <= s.raft.LastIndex() {
					others.Add(1)
				}
			})
		}
	}
	wg.Wait()
	return 1+int(others.Load()) > s.voters()/2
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
		switch {
		case requested == nil || time.Since(*requested) > s.cfg.ElectionTimeout:
			return false
		case s.raft.LastContact().After(*requested): // raft sets it when it grants a vote
			return true
		case time.Since(*requested) > candidateStagger:
			return false // refused
		}
		if !sleep.For(ctx, probePause) {
			return true
		}
	}
}
