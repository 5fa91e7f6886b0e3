package raftstore

import (
	"context"
	"errors"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/release"
	"github.com/musterhq/muster/internal/sleep"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// A start reads the newest snapshot and replays the log after it. Raft would count entries
// only, and an entry may have a kilobyte or megabytes, so snapshots are triggered here.

const (
	// minReplay is how many bytes of commands a start may replay, whatever the size of the
	// newest snapshot; above it no more than that size. It takes about a second.
	minReplay = 8 << 20
	// maxTrailing bounds the log kept behind a snapshot, in bytes.
	maxTrailing = 64 << 20
)

// countReplay counts a command that the next start would replay, by its uncompressed size. entry is
// what it was decoded from.
func (f *fsm) countReplay(cmd *musterv1.Command, entry []byte) {
	size := len(entry) - headerSize
	if isDeflated(entry) {
		size = proto.Size(cmd)
	}
	if f.replay.Add(int64(size)) > f.replayLimit.Load() {
		select {
		case f.long <- struct{}{}:
		default:
		}
	}
}

// takeSnapshots takes a snapshot whenever the log after the last one has too many entries or
// bytes, until ctx ends.
func (s *Store) takeSnapshots(ctx context.Context) {
	ticker := time.NewTicker(s.cfg.SnapshotInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.fsm.long:
			if s.allowReplay(); s.fsm.replay.Load() <= s.fsm.replayLimit.Load() {
				continue // there is a newer snapshot
			}
		case <-ticker.C:
			if last := s.raft.LastIndex(); last-min(last, s.newestSnapshot().Index) < s.cfg.SnapshotThreshold {
				continue
			}
		}
		if s.fsm.skipping.blocksSnapshot() && s.Ready() == nil && s.cfg.CheckServers(ctx, release.Current) == nil {
			s.fsm.skipping.forgettable.Store(true) // the whole log is applied, and 0.7 adds nothing to it
		}
		if err := s.takeSnapshot(); err != nil && ctx.Err() == nil {
			s.logger.Warn("cannot take a snapshot", "error", err)
			sleep.For(ctx, s.cfg.SnapshotInterval)
		}
	}
}

func (s *Store) takeSnapshot() error {
	keep := s.raft.ReloadableConfig()
	keep.TrailingLogs = s.log.trailing(s.cfg.TrailingLogs)
	if err := s.raft.ReloadConfig(keep); err != nil {
		return err
	}
	replay := s.fsm.replay.Load()
	if err := s.raft.Snapshot().Error(); err != nil && !errors.Is(err, raft.ErrNothingNewToSnapshot) {
		return err
	}
	s.fsm.replay.Add(-replay)
	s.allowReplay()
	return nil
}

// allowReplay sets the limit of the log by the size of the newest snapshot.
func (s *Store) allowReplay() { s.fsm.replayLimit.Store(max(minReplay, s.newestSnapshot().Size)) }

// newestSnapshot is empty when there is none.
func (s *Store) newestSnapshot() raft.SnapshotMeta {
	if metas, err := s.snaps.List(); err == nil && len(metas) > 0 {
		return *metas[0]
	}
	return raft.SnapshotMeta{}
}

// trailing returns how many entries to keep behind a snapshot for servers that lag: the given
// number, or fewer if they are large.
func (l *logStore) trailing(entries uint64) uint64 {
	if l.size() <= maxTrailing {
		return entries
	}
	last, err := l.LastIndex()
	if err != nil {
		return entries
	}
	var known map[uint64]int
	if previous := l.trailingSizes.Load(); previous != nil {
		known = *previous
	}
	sizes, bytes := map[uint64]int{}, 0
	defer l.trailingSizes.Store(&sizes)
	for n := range min(entries, last) {
		size, found := known[last-n]
		if !found {
			var entry raft.Log
			if l.BoltStore.GetLog(last-n, &entry) != nil {
				return entries // there are no more
			}
			size = len(entry.Data)
		}
		sizes[last-n] = size
		if bytes += size; bytes > maxTrailing {
			return n
		}
	}
	return entries
}
