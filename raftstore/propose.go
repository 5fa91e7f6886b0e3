package raftstore

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

// The limits of one log entry, and of the entries in flight. Two in flight keep the disks busy;
// more would only make the batches smaller.
const (
	maxBatch         = 256
	maxBatchBytes    = 1 << 20
	maxBatchInFlight = 2
)

// proposer batches commands: those that arrive while entries are in flight share the next one,
// as an entry costs raft several times what a command costs the state machine. A command
// that arrives alone does not wait.
type proposer struct {
	wake chan struct{}

	mu    sync.Mutex
	queue []*proposal
}

// proposal is one command waiting to be committed.
type proposal struct {
	entry []byte
	// toOrder is the entry's command if its time depends on what precedes it in the log.
	toOrder *musterv1.Command
	// state is proposalQueued while the command can still be cancelled.
	state atomic.Int32
	done  chan applied // one slot
}

const (
	proposalQueued = iota
	proposalTaken
	proposalCancelled
)

// propose commits an entry on this server, which must lead.
func (s *Store) propose(ctx context.Context, entry []byte) (state.Result, error) {
	p, err := s.queue(entry)
	if err != nil {
		return state.Result{}, err
	}
	return s.outcome(ctx, p)
}

// queue submits an entry, to be proposed after those before it.
func (s *Store) queue(entry []byte) (*proposal, error) {
	if err := s.space.check(); err != nil {
		return nil, err
	}
	if s.restoring.Load() {
		return nil, errHandingOver
	}
	p := &proposal{entry: entry, toOrder: s.toOrder(entry), done: make(chan applied, 1)}
	s.proposals.add(p)
	return p, nil
}

// outcome waits for the result of a proposal.
func (s *Store) outcome(ctx context.Context, p *proposal) (state.Result, error) {
	select {
	case a := <-p.done:
		return a.result, a.err
	case <-s.stopped:
		if p.state.CompareAndSwap(proposalQueued, proposalCancelled) {
			return state.Result{}, ErrStopped
		}
		return state.Result{}, &unknownError{ErrStopped}
	case <-ctx.Done():
		if p.state.CompareAndSwap(proposalQueued, proposalCancelled) {
			return state.Result{}, fmt.Errorf("%w: the leader did not accept the command in time: %w", ErrNoLeader, ctx.Err())
		}
		return state.Result{}, &unknownError{ctx.Err()}
	}
}

func (q *proposer) add(p *proposal) {
	q.mu.Lock()
	q.queue = append(q.queue, p)
	q.mu.Unlock()
	select {
	case q.wake <- struct{}{}:
	default:
	}
}

// take returns the proposals for the next entry. Either all of them have a command to order, or none.
func (q *proposer) take() []*proposal {
	q.mu.Lock()
	defer q.mu.Unlock()
	var batch []*proposal
	bytes := 0
	for len(q.queue) > 0 && len(batch) < maxBatch {
		p := q.queue[0]
		if len(batch) > 0 && (bytes+len(p.entry) > maxBatchBytes || (p.toOrder == nil) != (batch[0].toOrder == nil)) {
			break
		}
		q.queue = q.queue[1:]
		if p.state.CompareAndSwap(proposalQueued, proposalTaken) {
			batch = append(batch, p)
			bytes += len(p.entry)
		}
	}
	if len(q.queue) == 0 {
		q.queue = nil
	}
	return batch
}

// serveProposals proposes batches until ctx ends, and returns once raft has answered them all.
func (s *Store) serveProposals(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	slots := make(chan struct{}, maxBatchInFlight)
	for {
		select {
		case slots <- struct{}{}:
		case <-ctx.Done():
			return
		}
		batch := s.proposals.take()
		for len(batch) == 0 {
			select {
			case <-s.proposals.wake:
				batch = s.proposals.take()
			case <-ctx.Done():
				return
			}
		}
		s.gate.RLock()
		if batch[0].toOrder != nil {
			wg.Wait()
			ordered, err := s.order(batch)
			if err != nil {
				s.gate.RUnlock()
				for _, p := range batch {
					p.done <- applied{err: err}
				}
				<-slots
				continue
			}
			batch = ordered
		}
		future := s.raft.Apply(sealBatch(batch), s.cfg.ApplyTimeout)
		wg.Go(func() {
			defer func() { <-slots }()
			err := future.Error()
			s.gate.RUnlock()
			answer(batch, future, err)
		})
	}
}

// sealBatch returns the log entry of a batch.
func sealBatch(batch []*proposal) []byte {
	if len(batch) == 1 {
		return batch[0].entry
	}
	entries := make([][]byte, len(batch))
	for i, p := range batch {
		entries[i] = p.entry
	}
	return encodeBatch(entries)
}

func answer(batch []*proposal, future raft.ApplyFuture, err error) {
	answers, _ := future.Response().([]applied)
	if err == nil && len(answers) != len(batch) {
		err = errors.New("the state machine returned no result")
	}
	for i, p := range batch {
		if err != nil {
			p.done <- applied{err: proposeError(err)}
		} else {
			p.done <- answers[i]
		}
	}
}

// proposeError maps raft's errors by whether the entry may have been committed.
func proposeError(err error) error {
	switch {
	case errors.Is(err, raft.ErrNotLeader):
		return &NotLeaderError{}
	case errors.Is(err, raft.ErrLeadershipTransferInProgress):
		return errHandingOver
	case errors.Is(err, raft.ErrEnqueueTimeout):
		return fmt.Errorf("%w: the leader did not accept the command in time", ErrNoLeader)
	}
	return &unknownError{err}
}
