package raftstore

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"runtime/debug"
	"slices"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/release"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/failpoint"
	"github.com/musterhq/muster/raftstore/state"
)

// fsm hands committed entries to the state machine. Raft calls Apply,
// ApplyBatch, Snapshot and Restore from one goroutine; state may be read from
// any.
type fsm struct {
	state  atomic.Pointer[state.State]
	recent recentStates
	// published is called after each new state was stored.
	published func()
	// configured, if set, is called with the index and the servers of each committed configuration.
	configured func(index uint64, servers []raft.Server)
	// halt is called once, when this server must not go on.
	halt   func(error)
	logger *slog.Logger

	// replay is how many bytes of commands a start would replay; long gets a token when
	// they exceed replayLimit.
	replay, replayLimit atomic.Int64
	long                chan struct{}

	// poisoned has the indexes of the first entries with a command that was skipped because it cannot be applied.
	poisoned atomic.Pointer[[]uint64]
	skipping skippingState

	// halted is set when this server cannot read an entry. The state then stays as it is:
	// later entries build on a state that this server does not have.
	halted error
}

var _ raft.BatchingFSM = (*fsm)(nil)

func newFSM(logger *slog.Logger, published func(), halt func(error)) *fsm {
	f := &fsm{published: published, halt: halt, logger: logger, long: make(chan struct{}, 1)}
	f.replayLimit.Store(minReplay)
	f.state.Store(state.New())
	return f
}

// applied is the FSM's answer to one command.
type applied struct {
	result state.Result
	err    error
}

// Apply applies one entry.
func (f *fsm) Apply(l *raft.Log) any { return f.ApplyBatch([]*raft.Log{l})[0] }

// ApplyBatch applies several entries and publishes one state for all of them. The answer to
// an entry is an []applied, one for each command in it.
func (f *fsm) ApplyBatch(logs []*raft.Log) []any {
	failpoint.Hit("apply")
	current := f.state.Load()
	next := current
	answers := make([]any, len(logs))
	for i, l := range logs {
		var entry []applied
		if l.Type == raft.LogCommand {
			next, entry = f.applyEntry(next, l)
		}
		if l.Type == raft.LogConfiguration && f.configured != nil {
			f.configured(l.Index, raft.DecodeConfiguration(l.Data).Servers)
		}
		if f.halted == nil {
			next = next.At(l.Index, l.Term)
			f.recent.add(next)
		}
		answers[i] = entry
	}
	if next != current {
		f.state.Store(next)
		f.published()
	}
	return answers
}

// applyEntry applies the commands of one entry: all of them, or, when one is unreadable, none.
func (f *fsm) applyEntry(s *state.State, l *raft.Log) (*state.State, []applied) {
	entries, err := splitBatch(l.Data)
	if err != nil {
		f.stop(&CorruptError{Path: fmt.Sprintf("log entry %d", l.Index), Detail: err.Error()})
		entries = [][]byte{nil}
	}
	answers := make([]applied, len(entries))
	next := s
	for i, data := range entries {
		if f.halted == nil {
			next, answers[i] = f.apply(next, l.Index, data)
		}
	}
	if f.halted == nil {
		return next, answers
	}
	for i := range answers {
		answers[i] = applied{err: f.halted}
	}
	return s, answers
}

// stop ends all changes of the state, with the reason.
func (f *fsm) stop(err error) {
	if f.halted == nil {
		f.halted = err
		f.halt(err)
	}
}

func (f *fsm) apply(s *state.State, index uint64, data []byte) (*state.State, applied) {
	cmd, err := decodeCommand(data)
	switch {
	case err == nil:
	case errors.Is(err, errSkip):
		f.logger.Warn("skipped a log entry of an unknown type", "index", index)
		return s, applied{}
	case errors.Is(err, ErrPoison):
		// The same bytes fail on every server, so all skip it.
		f.logger.Error("skipped a log entry that cannot be applied", "index", index, "error", err)
		f.notePoison(index)
		return s, applied{err: err}
	case errors.Is(err, errDamaged):
		f.stop(&CorruptError{Path: fmt.Sprintf("log entry %d", index), Detail: err.Error()})
		return s, applied{}
	default:
		f.stop(fmt.Errorf("log entry %d: %w", index, err))
		return s, applied{}
	}
	f.countReplay(cmd, data)
	needs := releaseOfType(entryType(data))
	next, result, err := f.safely(s, cmd, needs)
	if errors.Is(err, errForked) {
		f.stop(forked(index, writtenGroup(cmd)))
		return s, applied{}
	}
	if err != nil {
		// The panic's text and stack go to the log only: they may hold other callers' data.
		f.logger.Error("skipped a command that caused a panic in the state machine", "index", index, "error", err)
		f.notePoison(index)
		return s, applied{err: ErrPoison}
	}
	if needs > s.Release() {
		result.EndsWayBack = true
		f.logger.Info("the log has an entry that the previous release cannot read", "index", index, "release", needs.String())
	}
	return next, applied{result: result}
}

// maxPoisoned bounds fsm.poisoned.
const maxPoisoned = 10

func (f *fsm) notePoison(index uint64) {
	if noted := f.poisonedEntries(); len(noted) < maxPoisoned {
		f.poisoned.Store(new(slices.Concat(noted, []uint64{index})))
	}
}

func (f *fsm) poisonedEntries() []uint64 {
	if noted := f.poisoned.Load(); noted != nil {
		return *noted
	}
	return nil
}

// safely applies a command whose entry needs a release. It turns a panic of the state machine into an error, as the command
// would otherwise end every server of the cluster. The state is immutable, so it is unchanged. The other error is errForked.
func (f *fsm) safely(s *state.State, cmd *musterv1.Command, needs release.Number) (next *state.State, result state.Result, err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("%w: %v\n%s", ErrPoison, p, debug.Stack())
		}
	}()
	succeeds := f.skipping.apply(s, cmd, needs, f.logger)
	next, result = s.Needing(needs).Take(cmd)
	if succeeds && result.Err != nil {
		return s, result, errForked
	}
	return next, result, nil
}

// Snapshot takes the pointer; writing it out happens in Persist.
func (f *fsm) Snapshot() (raft.FSMSnapshot, error) {
	if f.halted != nil {
		return nil, f.halted
	}
	if f.skipping.blocksSnapshot() {
		return nil, errors.New("the log has an entry that 0.7 skips, and must stay until all servers run a later release")
	}
	return fsmSnapshot{f.state.Load()}, nil
}

// Restore replaces the state by a snapshot's.
func (f *fsm) Restore(r io.ReadCloser) error {
	defer r.Close()
	if f.halted != nil {
		return f.halted
	}
	s, err := readSnapshot(r)
	if errors.Is(err, state.ErrNewer) {
		f.stop(err) // the leader would send it again and again, while this server serves an old state
	}
	if err != nil {
		return err
	}
	failpoint.Hit("restore")
	f.replay.Store(0)
	f.skipping.state.Store(nil)
	f.recent.reset()
	f.recent.add(s)
	f.state.Store(s)
	f.published()
	return nil
}

// fsmSnapshot is a state to be written out.
type fsmSnapshot struct{ state *state.State }

// Persist writes the state to the sink.
func (s fsmSnapshot) Persist(sink raft.SnapshotSink) error {
	w := bufio.NewWriterSize(sink, 64<<10)
	err := writeSnapshot(w, s.state)
	if err == nil {
		err = w.Flush()
	}
	if err != nil {
		return errors.Join(err, sink.Cancel())
	}
	failpoint.Hit("persist")
	err = sink.Close()
	failpoint.Hit("persisted")
	return err
}

// Release does nothing: the garbage collector frees the state.
func (fsmSnapshot) Release() {}
