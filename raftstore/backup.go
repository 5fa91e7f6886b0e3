package raftstore

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/release"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

// SnapshotInfo describes a snapshot file.
type SnapshotInfo struct {
	Epoch, Index, Term uint64
	Groups             int
	Resources          int
	// Bytes is the size of the file.
	Bytes int64
	// Checksum is over the content, log index and term left out.
	Checksum [32]byte
	// Stale is set for a file that SaveStaleSnapshot wrote.
	Stale bool
	// Release is the release that a restore needs.
	Release release.Number
}

func describe(s *state.State, size int64) (SnapshotInfo, error) {
	info := SnapshotInfo{Epoch: s.Epoch(), Index: s.Index(), Term: s.Term(), Bytes: size, Stale: s.Stale(), Release: s.Release()}
	for g := range s.Groups() {
		info.Groups++
		info.Resources += g.View().Len()
	}
	var err error
	info.Checksum, err = s.Checksum()
	return info, err
}

// SaveSnapshot writes everything that was committed before the call to w. The
// file holds secrets as the store does.
func (s *Store) SaveSnapshot(ctx context.Context, w io.Writer) (SnapshotInfo, error) {
	if err := s.ReadIndex(ctx); err != nil {
		return SnapshotInfo{}, err
	}
	return WriteSnapshot(w, s.State())
}

// SaveStaleSnapshot is SaveSnapshot without a quorum. It writes the state that a recovery of this
// server alone would produce, which may lack acknowledged writes and contain unacknowledged ones. The
// file is marked as stale.
func (s *Store) SaveStaleSnapshot(ctx context.Context, w io.Writer) (SnapshotInfo, error) {
	if err := s.waitStarted(ctx); err != nil {
		return SnapshotInfo{}, err
	}
	if s.raft.LastIndex() == 0 {
		return SnapshotInfo{}, fmt.Errorf("%w: this server has no data yet", ErrNotReady)
	}
	// After a restart without a quorum, nothing after the newest snapshot has been applied.
	st, err := s.replayLog()
	if err != nil {
		return SnapshotInfo{}, fmt.Errorf("%w: %w", ErrNotReady, err)
	}
	return WriteSnapshot(w, st.WithStale(true))
}

// WriteSnapshot writes a state as a backup. It may be slow: a state never changes, so writing it out holds nothing up.
func WriteSnapshot(w io.Writer, st *state.State) (SnapshotInfo, error) {
	counted := &countingWriter{w: w}
	buffered := bufio.NewWriterSize(counted, 64<<10)
	if err := writeSnapshot(buffered, st.WithClusterID("")); err != nil {
		return SnapshotInfo{}, err
	}
	if err := buffered.Flush(); err != nil {
		return SnapshotInfo{}, fmt.Errorf("write snapshot: %w", err)
	}
	return describe(st, counted.n)
}

type countingWriter struct {
	w io.Writer
	n int64
}

func (c *countingWriter) Write(p []byte) (int, error) {
	n, err := c.w.Write(p)
	c.n += int64(n)
	return n, err
}

// InspectSnapshot reads and checks a whole snapshot file and describes it. The error wraps
// state.ErrSnapshot when the file is damaged.
func InspectSnapshot(r io.Reader) (SnapshotInfo, error) {
	info, _, err := InspectState(r)
	return info, err
}

// InspectState is InspectSnapshot that also returns the file's state.
func InspectState(r io.Reader) (SnapshotInfo, *state.State, error) {
	counted := &countingReader{r: r}
	st, err := readSnapshot(counted)
	if err != nil {
		return SnapshotInfo{}, nil, err
	}
	info, err := describe(st, counted.n)
	return info, st, err
}

// GroupSummaries lists the groups of a state without their secrets, each with the time of its last change.
func GroupSummaries(st *state.State) []*musterv1.Group {
	var groups []*musterv1.Group
	for g := range st.Groups() {
		about := proto.CloneOf(state.Masked(g.Meta()))
		about.Resources = uint64(g.View().Len())
		if last, ok := g.RevisionInfo(g.Revision()); ok {
			about.UpdatedAt = last.GetCommittedAt()
		}
		groups = append(groups, about)
	}
	return groups
}

type countingReader struct {
	r io.Reader
	n int64
}

func (c *countingReader) Read(p []byte) (int, error) {
	n, err := c.r.Read(p)
	c.n += int64(n)
	return n, err
}

// maxMinEpoch leaves room to count up from an epoch that an operator chose.
const maxMinEpoch = 1 << 48

// RestoreSnapshot replaces the state of the whole cluster with a snapshot file's. The whole
// file is checked first. The epoch rises above both the cluster's and the file's, so that
// data planes accept the restored state as newer. Pending writes may have an unknown outcome.
// Credentials that the cluster has revoked stay revoked.
//
// minEpoch is a lower bound for the new epoch. The warnings are for the operator, about CAs, API keys and join tokens.
func (s *Store) RestoreSnapshot(ctx context.Context, r io.Reader, minEpoch uint64) (info SnapshotInfo, warnings []string, err error) {
	ctx, cancel := s.bound(ctx)
	defer cancel()
	if minEpoch > maxMinEpoch {
		return info, nil, &state.InvalidError{Field: "min_epoch", Reason: fmt.Sprintf("is above %d", uint64(maxMinEpoch))}
	}
	// Checked here, to spare the leader a bad file.
	st, err := readSnapshot(r)
	if err != nil {
		return info, nil, err
	}
	if err := s.ReadIndex(ctx); err != nil { // first: without a quorum the servers' releases are not known
		return info, nil, err
	}
	if err := s.requireServers(ctx, st.Release(), "the snapshot"); err != nil {
		return info, nil, err
	}
	st, current := st.WithEpoch(max(minEpoch, 1)-1), s.State()
	expected, err := s.withTrust(st, current)
	if err != nil {
		return info, nil, err
	}
	warnings = trustWarnings(st, current, expected, time.Now())
	err = s.askLeader(ctx, func(ctx context.Context) error {
		info, err = s.restore(ctx, st)
		return err
	}, func(ctx context.Context, client musterv1.PeerServiceClient) (*musterv1.StoreError, error) {
		ctx, sent := withSent(forwardingRestore(ctx))
		answer, err := sendSnapshot(ctx, client, st)
		if err != nil && sent.Load() {
			// Not repeatable: it would undo writes that were acknowledged since.
			return nil, &unknownError{err}
		}
		if err == nil && answer.GetError() == nil {
			info, err = describe(expected.WithEpoch(answer.GetEpoch()), 0)
		}
		return answer.GetError(), err
	})
	return info, warnings, err
}

const snapshotChunk = 256 << 10

// sendSnapshot streams a state to the leader as a snapshot file.
func sendSnapshot(ctx context.Context, client musterv1.PeerServiceClient, st *state.State) (*musterv1.PeerServiceRestoreResponse, error) {
	stream, err := client.Restore(ctx)
	if err != nil {
		return nil, err
	}
	w := bufio.NewWriterSize(writerFunc(func(p []byte) (int, error) {
		return len(p), stream.Send(&musterv1.PeerServiceRestoreRequest{Chunk: p})
	}), snapshotChunk)
	err = writeSnapshot(w, st)
	if err == nil {
		err = w.Flush()
	}
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	// On io.EOF the leader has answered early; its answer says why.
	return stream.CloseAndRecv()
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

func (s *Store) restoreAsLeader(ctx context.Context, r io.Reader) (SnapshotInfo, error) {
	if s.raft.State() != raft.Leader {
		return SnapshotInfo{}, &NotLeaderError{}
	}
	st, err := readSnapshot(r)
	if err != nil {
		return SnapshotInfo{}, err
	}
	ctx, cancel := s.bound(ctx)
	defer cancel()
	return s.restore(ctx, st)
}

// restore replaces the current state, on the leader.
func (s *Store) restore(ctx context.Context, backup *state.State) (SnapshotInfo, error) {
	if err := s.ensureClusterID(ctx); err != nil {
		return SnapshotInfo{}, err
	}
	return s.replaceState(ctx, func(current *state.State) (*state.State, error) {
		st, err := s.withTrust(backup, current)
		if err != nil {
			return nil, err
		}
		st = st.WithEpoch(max(st.Epoch(), current.Epoch()) + 1).WithAuditOf(current)
		return st.WithClusterID(current.ClusterID()).Needing(current.Release()), nil
	})
}

// replaceState makes every server install the state that next derives from the leader's. No write
// commits between the two. next must raise the epoch.
func (s *Store) replaceState(ctx context.Context, next func(current *state.State) (*state.State, error)) (SnapshotInfo, error) {
	if err := s.space.check(); err != nil {
		return SnapshotInfo{}, err
	}
	term := s.leader.term.Load()
	if term == 0 || !s.leads() {
		return SnapshotInfo{}, &NotLeaderError{}
	}
	if !s.restoring.CompareAndSwap(false, true) {
		return SnapshotInfo{}, fmt.Errorf("%w: another restore is running", ErrRefused)
	}
	defer s.restoring.Store(false)
	if err := s.lockGate(ctx); err != nil {
		return SnapshotInfo{}, err
	}
	defer s.gate.Unlock()
	// No proposal is pending and none can begin. Raft gives the restored state the next
	// index, so the state must have that one.
	index := s.raft.LastIndex()
	st, err := next(s.State())
	if err != nil {
		return SnapshotInfo{}, err
	}
	st = st.At(index+1, term).WithStale(false)
	file, size, err := s.stage(st)
	if err != nil {
		return SnapshotInfo{}, err
	}
	defer file.Close()
	plain, err := s.staged(file)
	if err != nil {
		return SnapshotInfo{}, err
	}
	if s.raft.CurrentTerm() != term {
		// The gate does not stop other leaders, whose writes st would lack.
		return SnapshotInfo{}, &NotLeaderError{}
	}
	meta := &raft.SnapshotMeta{Version: raft.SnapshotVersionMax, Index: index, Size: size}
	if err := s.raft.Restore(meta, plain, restoreTimeout); err != nil {
		if errors.Is(err, raft.ErrNotLeader) {
			return SnapshotInfo{}, &NotLeaderError{}
		}
		if errors.Is(err, raft.ErrLeadershipLost) {
			return SnapshotInfo{}, &unknownError{fmt.Errorf("restore: %w", err)} // the next leader may have it
		}
		return SnapshotInfo{}, fmt.Errorf("restore: %w", err)
	}
	s.logger.Warn("state restored from a snapshot", "epoch", st.Epoch(), "index", index+1)
	return describe(st, size)
}

// restoreTimeout bounds a restore in raft, which takes no context.
const restoreTimeout = 30 * time.Second

// stage writes a state to an unnamed file, for raft to read, and returns the size of its plaintext.
func (s *Store) stage(st *state.State) (*os.File, int64, error) {
	file, err := os.CreateTemp(s.cfg.DataDir, "restore-*")
	if err != nil {
		return nil, 0, fmt.Errorf("stage snapshot: %w", err)
	}
	_ = os.Remove(file.Name())
	size, err := s.stageInto(file, st)
	if err == nil {
		_, err = file.Seek(0, io.SeekStart)
	}
	if err != nil {
		_ = file.Close()
		return nil, 0, fmt.Errorf("stage snapshot: %w", err)
	}
	return file, size, nil
}

func (s *Store) stageInto(file io.Writer, st *state.State) (int64, error) {
	var secret io.WriteCloser
	if s.cfg.AtRest != nil {
		var err error
		if secret, err = s.snaps.keys.Load().Encrypt(file); err != nil {
			return 0, err
		}
		file = secret
	}
	counted := &countingWriter{w: file}
	w := bufio.NewWriterSize(counted, 64<<10)
	err := writeSnapshot(w, st)
	if err == nil {
		err = w.Flush()
	}
	if err == nil && secret != nil {
		err = secret.Close()
	}
	return counted.n, err
}

// staged returns the plaintext of a staged file.
func (s *Store) staged(file io.Reader) (io.Reader, error) {
	if s.cfg.AtRest == nil {
		return file, nil
	}
	return s.snaps.keys.Load().Decrypt(file)
}

// lockGate waits for pending proposals; new ones are refused meanwhile. It does not queue
// for the lock, which a hanging proposal could hold forever.
func (s *Store) lockGate(ctx context.Context) error {
	for attempt := 0; !s.gate.TryLock(); attempt++ {
		if err := s.pause(ctx, attempt); err != nil {
			return fmt.Errorf("restore: writes are still pending: %w", err)
		}
	}
	return nil
}
