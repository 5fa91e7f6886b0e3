package raftstore

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/sleep"
)

// Raft needs only connections from the leader, but followers forward writes and reads on their own. If a firewall
// closes the leader's port, the followers say so in their status, and the leader hands over.

// leaderReach is what a server knows about calls to the leader.
type leaderReach struct {
	// lastCall is when this server last got an index from a leader, or was asked for one.
	lastCall atomic.Pointer[time.Time]
	// unreachable is the leader's ID while this server cannot call it, but reaches a majority without it.
	unreachable atomic.Pointer[string]
	// replacement is set on a leader that a majority cannot call: the voter that should take over.
	replacement atomic.Pointer[string]
}

var errUncallable = errors.New("a majority of the voters cannot call this server's Raft port")

// ProbeLeader returns an error if this server has a leader and cannot call it.
func (s *Store) ProbeLeader(ctx context.Context) error {
	id, addr, _ := s.Leader()
	if id == "" {
		return nil
	}
	if _, runs := s.processOf(ctx, id); !runs {
		return fmt.Errorf("it cannot call the leader, %s, at %s", id, addr)
	}
	return nil
}

// watchLeaderReach keeps leaderReach.unreachable current, until ctx ends. It makes calls only after half of BehindAfter
// without a response to the regular ones.
func (s *Store) watchLeaderReach(ctx context.Context) {
	for sleep.For(ctx, s.cfg.Autopilot.interval) {
		var unreachable string
		if id, _, self := s.Leader(); id != "" && !self && time.Since(*s.reach.lastCall.Load()) > s.cfg.BehindAfter/2 {
			peers, _ := s.Peers(ctx) // none if the store stops
			unreachable = unreachableLeader(peers)
		}
		s.reach.unreachable.Store(&unreachable)
	}
}

// unreachableLeader returns the leader's ID if it is unreachable and a majority is not.
func unreachableLeader(peers []Peer) string {
	leader, voters, reachable := "", 0, 0
	for _, p := range peers {
		if p.Leader && !p.Reachable {
			leader = p.ID
		}
		if p.Voter {
			voters++
			if p.Reachable {
				reachable++
			}
		}
	}
	if reachable <= voters/2 {
		return ""
	}
	return leader
}

// replacementOf returns a voter that can take a leader's place, if a majority cannot call the leader. The voter need
// not be ready: a server that started during the fault cannot become so.
func replacementOf(leader string, servers []raft.Server, statuses []Status) *string {
	var best *string
	voters, blocked := 0, 0
	for _, server := range servers {
		if server.Suffrage != raft.Voter {
			continue
		}
		voters++
		i := slices.IndexFunc(statuses, func(st Status) bool { return st.ID == string(server.ID) && st.unreachableLeader == leader })
		if i < 0 {
			continue
		}
		blocked++
		if st := statuses[i]; best == nil && !st.DiskFull && !st.Behind && !st.Diverged {
			best = &st.ID
		}
	}
	if blocked <= voters/2 {
		return nil
	}
	return best
}
