package raftstore

import (
	"context"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/sleep"
)

// A server can be in contact with its leader and still receive no changes: its disk is full or hangs, its
// state machine is stuck, or the network drops large packets. So it measures progress, whatever the cause.

// watchProgress marks the server as behind while it does not apply committed entries within BehindAfter,
// until ctx ends.
func (s *Store) watchProgress(ctx context.Context) {
	for sleep.For(ctx, s.cfg.Autopilot.interval) {
		s.steadyNow() // the clock needs regular readings
		target := max(s.committed.Load(), s.clusterIndex(ctx))
		s.committedAt.Store(new(time.Now()))
		s.committed.Store(target)
		wait, cancel := context.WithTimeout(ctx, s.cfg.BehindAfter)
		behind := s.waitIndex(wait, target) != nil
		cancel()
		switch {
		case ctx.Err() != nil || s.behind.Swap(behind) == behind:
		case behind:
			s.logger.Warn("this server is behind its cluster and is not ready", "reason", s.behindError())
		default:
			s.logger.Info("this server has caught up with its cluster")
		}
	}
}

// clusterIndex returns an index that the cluster has committed: the leader's or, failing that, the highest
// that a ready server has applied.
func (s *Store) clusterIndex(ctx context.Context) uint64 {
	read, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	index, err := s.readIndexOnce(read)
	if err == nil {
		return index
	}
	peers, _ := s.Peers(ctx) // none if the store stops
	index = 0
	for _, p := range peers {
		if p.Ready {
			index = max(index, p.AppliedIndex)
		}
	}
	return index
}

func (s *Store) behindError() error {
	err := fmt.Errorf("%w: it has been behind for more than %s, with log index %d applied and %d committed",
		ErrNotReady, s.cfg.BehindAfter, s.State().Index(), s.committed.Load())
	if full := s.space.check(); full != nil {
		return fmt.Errorf("%w; %w", err, full)
	}
	return err
}

// Behind reports whether this server has been missing committed changes for Config.BehindAfter.
func (s *Store) Behind() bool { return s.behind.Load() }

// replicationDelay is longer than a healthy server takes to apply a committed entry.
const replicationDelay = 250 * time.Millisecond

// MayLag is an early form of Behind: the server is late with a committed entry, or cannot store entries. It
// does not block.
func (s *Store) MayLag() bool {
	late := s.State().Index() < s.committed.Load() && time.Since(*s.committedAt.Load()) > replicationDelay
	return late || s.behind.Load() || (s.log.spent.Load() && s.leader.term.Load() == 0)
}

// unfit returns why this server should not lead; nil if nothing speaks against it.
func (s *Store) unfit() error {
	if err := s.Diverged(); err != nil {
		return err
	}
	if s.behind.Load() {
		return s.behindError()
	}
	return s.space.check()
}

// yieldLeadership transfers leadership while this server is unfit and another voter is not, or while a majority
// cannot call it, until ctx ends. If all are unfit, the leader stays.
func (s *Store) yieldLeadership(ctx context.Context) {
	for sleep.For(ctx, s.cfg.Autopilot.interval) {
		if s.raft.State() != raft.Leader {
			continue
		}
		id, why := "", s.unfit()
		if next := s.reach.replacement.Swap(nil); next != nil {
			id, why = *next, errUncallable
		} else if why != nil {
			peers, _ := s.Peers(ctx) // none if the store stops
			id = successor(peers)
		}
		if id == "" {
			continue
		}
		s.logger.Warn("transferring leadership", "to", id, "reason", why)
		step, cancel := context.WithTimeout(ctx, handOverTimeout)
		if err := s.transfer(step, id); err != nil && ctx.Err() == nil {
			s.logger.Warn("cannot transfer leadership", "to", id, "error", err)
		}
		cancel()
	}
}

// successor returns the ready voter with the most free space; empty if none has enough.
func successor(peers []Peer) string {
	var best Peer
	for _, p := range peers {
		if p.Voter && p.Ready && !p.Self && !p.DiskFull && (best.ID == "" || p.FreeBytes > best.FreeBytes) {
			best = p
		}
	}
	return best.ID
}

// behindReadWait is how long a read waits at a follower that is behind, before it fails so that the client
// tries another server.
const behindReadWait = time.Second

// waitReadable is waitIndex for a linearizable read.
func (s *Store) waitReadable(ctx context.Context, index uint64) error {
	if behind := s.behind.Load(); (behind || s.log.spent.Load()) && s.raft.State() != raft.Leader {
		wait, cancel := context.WithTimeout(ctx, behindReadWait)
		defer cancel()
		if err := s.waitIndex(wait, index); err != nil && behind {
			return s.behindError()
		} else if err != nil {
			return s.space.explain(ErrNotReady)
		}
	}
	if err := s.waitIndex(ctx, index); err != nil {
		return err
	}
	return s.Diverged()
}
