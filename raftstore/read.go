package raftstore

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// ReadIndex returns once State reflects everything committed before the call, on any server.
// It asks the leader, which asks a majority. While there is no leader it waits, as Apply does.
func (s *Store) ReadIndex(ctx context.Context) error {
	ctx, cancel := s.bound(ctx)
	defer cancel()
	if err := s.waitStarted(ctx); err != nil {
		return err
	}
	for attempt := 0; ; attempt++ {
		index, err := s.readIndexOnce(ctx)
		if err == nil {
			return s.waitReadable(ctx, index)
		}
		if errors.Is(err, ErrStopped) {
			return err
		}
		if stopErr := s.pauseForLeader(ctx, attempt); errors.Is(stopErr, ErrNoLeader) {
			return stopErr
		} else if stopErr != nil {
			return fmt.Errorf("%w: %w: %w", ErrNoLeader, stopErr, err)
		}
	}
}

func (s *Store) readIndexOnce(ctx context.Context) (uint64, error) {
	if s.raft.State() == raft.Leader {
		return s.reads.join(ctx)
	}
	_, leader, self := s.Leader()
	if leader == "" || self || s.wire == nil {
		return 0, ErrNoLeader
	}
	if s.raft.CommitIndex() == 0 {
		// After a recovery the state may have a high index and a history that the leader will replace.
		return 0, fmt.Errorf("%w: the leader has not accepted this server's log yet", ErrNoLeader)
	}
	ctx, stop := s.whileLeading(ctx, leader, true)
	defer stop()
	index, err := s.wire.readIndex(ctx, leader)
	if err == nil {
		s.reach.lastCall.Store(new(time.Now()))
	}
	return index, err
}

// readBatcher batches reads: those that arrive while the majority is being asked share the next
// round.
type readBatcher struct {
	wake    chan struct{}
	stopped chan struct{}

	mu   sync.Mutex
	next *readBatch
}

type readBatch struct {
	done  chan struct{}
	index uint64 // valid once done is closed, as err
	err   error
}

// join waits for a round that begins after the call.
func (b *readBatcher) join(ctx context.Context) (uint64, error) {
	b.mu.Lock()
	batch := b.next
	if batch == nil {
		batch = &readBatch{done: make(chan struct{})}
		b.next = batch
	}
	b.mu.Unlock()
	b.poke()
	select {
	case <-batch.done:
		return batch.index, batch.err
	case <-b.stopped:
		return 0, ErrStopped
	case <-ctx.Done():
		return 0, ctx.Err()
	}
}

func (b *readBatcher) poke() {
	select {
	case b.wake <- struct{}{}:
	default:
	}
}

func (b *readBatcher) take() *readBatch {
	b.mu.Lock()
	defer b.mu.Unlock()
	batch := b.next
	b.next = nil
	return batch
}

// beginReads answers reads until end is called, which waits for the last round. Call end before
// raft stops: a stopping raft drops queued requests, whose callers would wait forever.
func (s *Store) beginReads(ctx context.Context) (end func()) {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		s.serveReads(ctx)
	}()
	return func() {
		cancel()
		<-done
		close(s.reads.stopped)
	}
}

// serveReads answers batches of reads until ctx ends.
func (s *Store) serveReads(ctx context.Context) {
	for ctx.Err() == nil {
		if batch := s.reads.take(); batch != nil {
			batch.index, batch.err = s.readIndexAsLeader()
			close(batch.done)
			continue
		}
		select {
		case <-s.reads.wake:
		case <-ctx.Done():
			return
		}
	}
}

// readIndexAsLeader returns an index that covers everything committed before the call. The
// order matters: it reads the commit index first, which counts only if a majority then
// confirms this server as leader of the same term.
func (s *Store) readIndexAsLeader() (uint64, error) {
	term := s.leader.term.Load()
	if term == 0 {
		return 0, &NotLeaderError{}
	}
	commit := s.raft.CommitIndex()
	// Raft also counts responses to messages from before the call. Another leader may have been elected
	// while such a response was on its way.
	for began, fresh := time.Now(), false; !fresh; fresh = s.confirmedSince(began) {
		if time.Since(began) > verifyTimeout || !s.verifyLeader() {
			return 0, &NotLeaderError{}
		}
	}
	if s.leader.term.Load() != term || s.raft.CurrentTerm() != term {
		return 0, &NotLeaderError{}
	}
	return s.lastApplicable(commit), nil
}

// confirmedSince reports whether a majority has accepted messages that this leader sent at or after a time.
func (s *Store) confirmedSince(t time.Time) bool {
	voters, confirmed := 0, 0
	for _, server := range s.servers() {
		if server.Suffrage != raft.Voter {
			continue
		}
		voters++
		if string(server.ID) == s.id || s.wire != nil && !s.wire.followers.confirmedAt(server.Address).Before(t) {
			confirmed++
		}
	}
	return confirmed > voters/2
}

// lastApplicable returns the last index up to commit that reaches the state machine. Raft's own
// entries (the first of a term, barriers) do not, so its index may never equal commit.
func (s *Store) lastApplicable(commit uint64) uint64 {
	for i := commit; i > s.State().Index(); i-- {
		var entry raft.Log
		if s.cache.GetLog(i, &entry) != nil {
			// Compacted: the state machine is past it.
			break
		}
		if applicable(&entry) {
			return i
		}
	}
	return s.State().Index()
}

// applicable reports whether raft passes an entry to the state machine.
func applicable(entry *raft.Log) bool {
	return entry.Type == raft.LogCommand || entry.Type == raft.LogConfiguration
}

// Ready returns nil once the server has caught up with the leader after its start, and
// ErrNotReady before, when data planes may have newer versions than this server. A server
// that is draining, is behind or has diverged is not ready.
func (s *Store) Ready() error {
	switch {
	case s.draining.Load():
		return fmt.Errorf("%w: the server is stopping", ErrNotReady)
	case s.removed.Load():
		return fmt.Errorf("%w: %w", ErrNotReady, errRemoved)
	case !s.ready.Load():
		return ErrNotReady
	case s.behind.Load():
		return s.behindError()
	}
	return s.Diverged()
}

// catchUp makes the server ready.
func (s *Store) catchUp(ctx context.Context) {
	for attempt := 0; ; attempt++ {
		step, cancel := context.WithTimeout(ctx, 5*time.Second)
		index, err := s.readIndexOnce(step)
		if err == nil {
			err = s.waitIndex(step, index)
		}
		cancel()
		if err == nil {
			s.compare(ctx) // before anything is served
			s.ready.Store(true)
			s.watch.wake()
			s.stored.release()
			return
		}
		if s.pause(ctx, attempt) != nil {
			return
		}
	}
}

// verifyTimeout is far above the time in which a leader without a majority steps down.
const verifyTimeout = 10 * time.Second

// verifyLeader reports whether a majority confirms this server as leader. If the votes that raft
// waits for can no longer arrive, as after the removal of a voter, it responds only when leadership
// ends. Later reads must not wait for that.
func (s *Store) verifyLeader() bool {
	confirmed := make(chan bool, 1)
	s.verifying.Go(func() { confirmed <- s.raft.VerifyLeader().Error() == nil })
	timer := time.NewTimer(verifyTimeout)
	defer timer.Stop()
	select {
	case ok := <-confirmed:
		return ok
	case <-timer.C:
		return false
	}
}
