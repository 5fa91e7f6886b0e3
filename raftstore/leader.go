package raftstore

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/sleep"
)

// leadership is this server's own term as leader.
type leadership struct {
	// term is set while this server leads and has committed an entry in its term, else
	// 0. Only then does its commit index cover everything acknowledged before.
	term atomic.Uint64
}

// lead starts the leader's work when this server gains leadership, and ends it on loss. Raft
// blocks until each change is received, so this never waits for the network.
func (s *Store) lead(ctx context.Context, notify <-chan bool) {
	var stop func()
	end := func() {
		if stop != nil {
			stop()
			stop = nil
		}
	}
	defer end()
	for {
		select {
		case <-ctx.Done():
			return
		case gained := <-notify:
			end()
			if gained {
				stop = s.beginTerm(ctx)
			}
		}
	}
}

// beginTerm starts the leader's work; stop ends it.
func (s *Store) beginTerm(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { s.workAsLeader(ctx) })
	return func() {
		s.leader.term.Store(0)
		cancel()
		wg.Wait()
		s.leader.term.Store(0)
	}
}

func (s *Store) workAsLeader(ctx context.Context) {
	term := s.raft.CurrentTerm()
	for {
		// Committed in this term, and everything before it is applied.
		err := s.raft.Barrier(s.cfg.ApplyTimeout).Error()
		if err == nil {
			break
		}
		if ctx.Err() != nil || errors.Is(err, raft.ErrNotLeader) || errors.Is(err, raft.ErrLeadershipLost) || errors.Is(err, raft.ErrRaftShutdown) {
			return
		}
		s.logger.Warn("the leader's first entry is not committed yet", "error", err)
		if !sleep.For(ctx, 50*time.Millisecond) {
			return
		}
	}
	if ctx.Err() != nil {
		return
	}
	s.leader.term.Store(term)
	s.reads.poke()
	s.watch.wake()
	s.logger.Info("became the cluster leader", "term", term)
	if s.wire != nil {
		s.keepMembers(ctx)
	}
}

// leads reports whether this server leads and may answer for the cluster.
func (s *Store) leads() bool {
	return s.leader.term.Load() != 0 && s.raft.State() == raft.Leader
}

// electSole makes the only voter of a cluster stand for election at once: no other leader can
// appear.
func (s *Store) electSole() {
	future := s.raft.GetConfiguration()
	if future.Error() != nil {
		return
	}
	voters := 0
	for _, server := range future.Configuration().Servers {
		if server.Suffrage != raft.Voter {
			continue
		}
		voters++
		if string(server.ID) != s.id {
			return
		}
	}
	if voters != 1 {
		return
	}
	if err := s.stand(); err != nil {
		s.logger.Warn("cannot shorten the election of the only server", "error", err)
	}
}

// stand makes this server stand for election at once.
func (s *Store) stand() error {
	if s.log.spent.Load() {
		return ErrDiskFull // see RequestPreVote
	}
	return s.trans.TimeoutNow(raft.ServerID(s.id), s.trans.LocalAddr(), &raft.TimeoutNowRequest{RPCHeader: s.header()}, &raft.TimeoutNowResponse{})
}

// header begins a message of raft that this server sends itself.
func (s *Store) header() raft.RPCHeader {
	return raft.RPCHeader{
		ProtocolVersion: raft.ProtocolVersionMax,
		ID:              []byte(s.id),
		Addr:            s.trans.EncodePeer(raft.ServerID(s.id), s.trans.LocalAddr()),
	}
}

// WaitLeader returns once this server knows a leader that can commit.
func (s *Store) WaitLeader(ctx context.Context) error {
	if err := s.waitStarted(ctx); err != nil {
		return err
	}
	for {
		if id, _, self := s.Leader(); id != "" && (!self || s.leads()) {
			return nil
		}
		if err := s.up(); err != nil {
			return err
		}
		if !sleep.For(ctx, 5*time.Millisecond) {
			return fmt.Errorf("%w: %w", ErrNoLeader, ctx.Err())
		}
	}
}

// Drain makes the server not ready and, if it leads, transfers leadership. Writes are still
// forwarded. It returns nil when the server no longer leads, or is the only voter.
func (s *Store) Drain(ctx context.Context) error {
	s.draining.Store(true)
	if err := s.up(); err != nil {
		return err
	}
	for attempt := 0; ; attempt++ {
		if s.raft.State() != raft.Leader || s.voters() < 2 {
			return nil
		}
		err := s.transfer(ctx, "")
		if err == nil {
			return nil
		}
		if errors.Is(err, errHandingOver) { // another transfer is running
			attempt--
			if !sleep.For(ctx, 10*time.Millisecond) {
				return err
			}
		} else if attempt == 2 || ctx.Err() != nil {
			return err
		}
	}
}

func (s *Store) voters() (n int) {
	for _, server := range s.servers() {
		if server.Suffrage == raft.Voter {
			n++
		}
	}
	return n
}

// servers returns the newest configuration that this server knows.
func (s *Store) servers() []raft.Server {
	future := s.raft.GetConfiguration()
	if future.Error() != nil {
		return nil
	}
	return future.Configuration().Servers
}

// await waits for a raft future until ctx ends. Every future ends, at the latest when
// raft stops; Run waits for the gate, and so for the goroutine here.
func (s *Store) await(ctx context.Context, future raft.Future) error {
	s.gate.RLock()
	done := make(chan error, 1)
	go func() {
		defer s.gate.RUnlock()
		done <- future.Error()
	}()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}
