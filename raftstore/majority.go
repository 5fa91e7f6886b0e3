package raftstore

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// NoMajorityError says why there has been no leader for noLeaderTimeout. Nothing was done.
type NoMajorityError struct {
	// Answering is how many of the voters could be reached just now, this server included.
	Answering, Voters int
}

func (e *NoMajorityError) Error() string {
	switch {
	case e.Voters == 0:
		return "there is no leader: this server is not in a cluster yet"
	case e.Answering > e.Voters/2:
		// They reach each other but elect nobody, or are about to.
		return fmt.Sprintf("there is no leader, although %d of %d voters are reachable", e.Answering, e.Voters)
	case e.Answering == 1:
		return fmt.Sprintf("there is no leader: 1 of %d voters is reachable", e.Voters)
	}
	return fmt.Sprintf("there is no leader: %d of %d voters are reachable", e.Answering, e.Voters)
}

func (e *NoMajorityError) Unwrap() error { return ErrNoLeader }

// noLeaderTimeout: after this long without a leader, calls fail instead of waiting. An
// election takes up to two timeouts, and may need a second round.
func (s *Store) noLeaderTimeout() time.Duration { return max(5*time.Second, 5*s.cfg.HeartbeatTimeout) }

// pauseForLeader is pause for calls that only a leader can answer. It fails after
// noLeaderTimeout, with a reason that the caller's own timeout would not give.
func (s *Store) pauseForLeader(ctx context.Context, attempt int) (err error) {
	defer func() { err = s.space.explain(err) }()
	if s.removed.Load() {
		return fmt.Errorf("%w: %w", ErrNoLeader, errRemoved)
	}
	if s.Leaderless() < s.noLeaderTimeout() {
		return s.pause(ctx, attempt)
	}
	// Peers waits for statusTimeout at most, even if the caller has less time left.
	peers, err := s.Peers(context.WithoutCancel(ctx))
	if err != nil {
		return err
	}
	e := &NoMajorityError{}
	for _, p := range peers {
		if p.Voter {
			e.Voters++
			if p.Reachable {
				e.Answering++
			}
		}
	}
	return e
}

// noLeader returns the error of a call that found no leader before why ended it.
func noLeader(why error) error {
	if errors.Is(why, ErrNoLeader) {
		return why
	}
	return fmt.Errorf("%w: %w", ErrNoLeader, why)
}
