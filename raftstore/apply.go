package raftstore

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/internal/release"
	"github.com/musterhq/muster/internal/sleep"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

// Apply commits a command and returns its result. The error inside the result is the
// command's, the other one the store's. Any server accepts the call and forwards it to the
// leader. While there is no leader Apply waits, until ctx ends or, if ctx has no deadline,
// for ApplyTimeout; after 5 s without a leader it fails with a *NoMajorityError.
//
// A command without a time gets the current one, and the leader may advance it; see
// [state.State.Order]. A command with a request_id is
// retried when an attempt's outcome is unknown; without one the error then wraps
// ErrUnknown. On ErrNoLeader, ErrDiskFull, ErrTooLarge, ErrRefused and ErrStopped nothing
// was done; on ErrPoison nothing changed.
func (s *Store) Apply(ctx context.Context, cmd *musterv1.Command) (state.Result, error) {
	return s.Begin(ctx, cmd)()
}

// Begin is Apply in two steps: it submits a command; wait, which must be called, returns
// Apply's results. On the leader, commands enter the log in the order of submission, as
// long as it leads and none is cancelled.
func (s *Store) Begin(ctx context.Context, cmd *musterv1.Command) (wait func() (state.Result, error)) {
	ctx, cancel := s.bound(ctx)
	first, again, err := s.begin(ctx, cmd)
	return func() (state.Result, error) {
		defer cancel()
		if err != nil {
			return state.Result{}, err
		}
		once := first
		return persist(cmd.GetRequestId() != "",
			func() (state.Result, error) {
				attempt := once
				once = again
				return attempt()
			},
			func(attempt int) error { return s.pauseForLeader(ctx, attempt) })
	}
}

// begin returns the first attempt to commit a command, already submitted if this server
// leads, and a function for further attempts.
func (s *Store) begin(ctx context.Context, cmd *musterv1.Command) (first, again func() (state.Result, error), err error) {
	if err := s.waitStarted(ctx); err != nil {
		return nil, nil, err
	}
	if cmd.GetTime() == nil {
		cmd = proto.CloneOf(cmd)
		cmd.Time = timestamppb.Now()
	}
	entry, err := encodeCommand(proposingClusterID(cmd))
	if err != nil {
		return nil, nil, err
	}
	if err := s.checkServers(ctx, cmd, entryType(entry)); err != nil {
		return nil, nil, err
	}
	again = func() (state.Result, error) { return s.applyOnce(ctx, entry, cmd.GetRequestId() != "") }
	if s.raft.State() != raft.Leader {
		return again, again, nil
	}
	p, refused := s.queue(entry)
	return func() (state.Result, error) {
		if refused != nil {
			return state.Result{}, refused
		}
		return s.outcome(ctx, p)
	}, again, nil
}

// checkServers refuses a command that a server of the cluster would stop at, or would not apply as this one does.
func (s *Store) checkServers(ctx context.Context, cmd *musterv1.Command, typ uint16) error {
	need, what := release.Previous, "every write"
	if group := writtenGroup(cmd); typ == typeOfRelease(release.Current) {
		need, what = release.Current, release.Added().In(cmd)
	} else if group != "" && s.fsm.skipping.differsIn(s.State(), group) {
		need, what = release.Current, fmt.Sprintf("group %q has earlier writes that 0.7 skips, so a write to it", group)
	}
	return s.requireServers(ctx, need, what)
}

func (s *Store) requireServers(ctx context.Context, need release.Number, what string) error {
	if err := s.cfg.CheckServers(ctx, need); err != nil {
		return fmt.Errorf("%w: %s needs release %s on every server: %w", ErrRefused, what, need, err)
	}
	return nil
}

// persist repeats attempts until the outcome is known. After an attempt with an unknown
// outcome only an answer to the command itself settles it: an error that prevents a later
// attempt says nothing about the earlier one.
func persist[T any](repeatable bool, once func() (T, error), pause func(attempt int) error) (T, error) {
	var none T
	var unknown error
	for attempt := 0; ; attempt++ {
		result, err := once()
		switch {
		case err == nil:
			return result, nil
		case errors.Is(err, ErrUnknown):
			if !repeatable {
				return none, err
			}
			unknown = err
		case errors.Is(err, ErrNotLeader), errors.Is(err, ErrNoLeader), errors.Is(err, errHandingOver):
		case unknown != nil && !errors.Is(err, ErrPoison):
			return none, unknown
		default:
			return none, err
		}
		if stopErr := pause(attempt); stopErr != nil {
			if unknown != nil {
				return none, unknown
			}
			return none, noLeader(stopErr)
		}
	}
}

// errHandingOver: the leader is about to step down, or to restore a snapshot. Nothing was done.
var errHandingOver = errors.New("the leader is not accepting writes at the moment")

// bound gives a context without a deadline the store's.
func (s *Store) bound(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, bounded := ctx.Deadline(); bounded {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, s.cfg.ApplyTimeout)
}

// pause waits longer each time, up to 50 ms, or until the leader changes.
func (s *Store) pause(ctx context.Context, attempt int) error {
	if err := s.up(); err != nil {
		return err
	}
	turn, cancel := s.turns.add()
	defer cancel()
	timer := time.NewTimer(min(time.Millisecond<<min(attempt, 7), 50*time.Millisecond))
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-turn:
	case <-s.stopped:
		return ErrStopped
	case <-ctx.Done():
		return ctx.Err()
	}
	return nil
}

func (s *Store) applyOnce(ctx context.Context, entry []byte, repeatable bool) (state.Result, error) {
	if s.raft.State() == raft.Leader {
		return s.propose(ctx, entry)
	}
	_, leader, self := s.Leader()
	if leader == "" || self || s.wire == nil {
		return state.Result{}, ErrNoLeader
	}
	ctx, stop := s.whileLeading(ctx, leader, repeatable)
	defer stop()
	return s.wire.apply(ctx, leader, entry)
}

// leaderCheck is how often a call to the leader checks that it still leads.
const leaderCheck = 100 * time.Millisecond

// whileLeading returns the context for a call to the leader at an address. If the call is repeatable, it
// ends when another server leads or there has been no leader for noLeaderTimeout: a leader that is frozen or
// partitioned does not close its connections. Other calls can only wait for their outcome.
func (s *Store) whileLeading(ctx context.Context, leader string, repeatable bool) (_ context.Context, stop func()) {
	if !repeatable {
		return ctx, func() {}
	}
	ctx, cancel := context.WithCancel(ctx)
	var watcher sync.WaitGroup
	watcher.Go(func() {
		defer cancel()
		for sleep.For(ctx, leaderCheck) {
			if _, now, _ := s.Leader(); now != "" && now != leader || s.Leaderless() >= s.noLeaderTimeout() {
				return
			}
		}
	})
	return ctx, func() {
		cancel()
		watcher.Wait()
	}
}
