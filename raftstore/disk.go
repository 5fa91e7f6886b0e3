package raftstore

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
	bbolterrors "go.etcd.io/bbolt/errors"

	"github.com/musterhq/muster/raftstore/atrest"
	"github.com/musterhq/muster/raftstore/failpoint"
)

// diskHooks replace parts of the disk in tests.
type diskHooks struct {
	// before is called before each write, by the name of the operation; an
	// error fails the write.
	before func(op string) error
	// free returns the free bytes of the file system of a directory.
	free func(dir string) (uint64, error)
}

// logStore holds raft's log and votes in a bolt file, whose writes the watchdog watches.
type logStore struct {
	*raftboltdb.BoltStore
	path  string
	hooks diskHooks
	// inFlight holds the running writes: raft appends entries and deletes old ones from
	// two goroutines.
	inFlight writes
	// spent is set while free space is too low to store entries.
	spent atomic.Bool
	// fatal is called when data is damaged and when a write fails.
	fatal func(error)
	// sealer encrypts the entries of commands; nil leaves them in plaintext.
	sealer *atrest.Sealer
	// trailingSizes holds, by index, the sizes that the last call of trailing saw, so that each snapshot
	// reads only the new entries. The size of an entry that a new leader replaced is an estimate.
	trailingSizes atomic.Pointer[map[uint64]int]
}

type write struct {
	op    string
	since time.Time
}

// writes are the running writes.
type writes struct {
	mu  sync.Mutex
	all map[*write]struct{}
}

// begin records a write; end removes it.
func (w *writes) begin(op string) (end func()) {
	one := &write{op, time.Now()}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.all == nil {
		w.all = map[*write]struct{}{}
	}
	w.all[one] = struct{}{}
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		delete(w.all, one)
	}
}

// oldest returns the longest running write, or nil.
func (w *writes) oldest() *write {
	w.mu.Lock()
	defer w.mu.Unlock()
	var oldest *write
	for one := range w.all {
		if oldest == nil || one.since.Before(oldest.since) {
			oldest = one
		}
	}
	return oldest
}

var (
	_ raft.LogStore    = (*logStore)(nil)
	_ raft.StableStore = (*logStore)(nil)
)

// hasLog reports whether a data directory has a log. It refuses a directory that lost its log:
// taken for a new one, the server would forget what it had acknowledged.
func hasLog(dir, id string) (bool, error) {
	path := filepath.Join(dir, "raft.db")
	info, err := os.Stat(path)
	if err == nil && info.Size() > 0 {
		return true, nil
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false, fmt.Errorf("open the log: %w", err)
	}
	snapshots, globErr := filepath.Glob(filepath.Join(dir, "snapshots", "*", "meta.json"))
	switch {
	case globErr != nil:
		return false, fmt.Errorf("list snapshots: %w", globErr)
	case id == "" && len(snapshots) == 0:
		return false, nil // a new one
	case err != nil:
		return false, &CorruptError{path, "it is missing"}
	}
	return false, &CorruptError{path, "it is empty"}
}

// openLog opens the log of a data directory, and refuses one that is damaged.
func openLog(dir string, hooks diskHooks, fatal func(error)) (_ *logStore, err error) {
	path := filepath.Join(dir, "raft.db")
	if err := walkPages(path); err != nil {
		return nil, err
	}
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer damageAsError(path, &err)
	db, err := raftboltdb.New(raftboltdb.Options{
		Path: path,
		BoltOptions: &bbolt.Options{
			NoFreelistSync: true,
			FreelistType:   bbolt.FreelistMapType,
			Timeout:        time.Second,
		},
	})
	if err != nil {
		return nil, openError(path, err)
	}
	return &logStore{BoltStore: db, path: path, hooks: hooks, fatal: fatal}, nil
}

func openError(path string, err error) error {
	switch {
	case errors.Is(err, bbolterrors.ErrTimeout):
		return fmt.Errorf("open %s: the data directory is in use by another process", path)
	case errors.Is(err, bbolterrors.ErrInvalid), errors.Is(err, bbolterrors.ErrChecksum), errors.Is(err, bbolterrors.ErrVersionMismatch):
		return &CorruptError{path, err.Error()}
	}
	return fmt.Errorf("open %s: %w", path, err)
}

// walkPages reads every page in use of a bolt file. Bolt does so too when it opens a file
// without a freelist, but in its own goroutine, where a panic on a damaged page would end
// the process without naming the file.
func walkPages(path string) (err error) {
	info, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) || (err == nil && info.Size() == 0) {
		return nil
	}
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer damageAsError(path, &err)
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{ReadOnly: true, Timeout: time.Second})
	if err != nil {
		return openError(path, err)
	}
	defer db.Close()
	sum := uint32(0) // only to read every byte
	return db.View(func(tx *bbolt.Tx) error {
		// Bolt maps only the file. It would reuse free pages beyond its end, and then read other memory.
		if info, err := os.Stat(path); err == nil && info.Size() < tx.Size() { // again, now that the file is locked
			return &CorruptError{path, fmt.Sprintf("it is truncated to %d of %d bytes", info.Size(), tx.Size())}
		}
		return tx.ForEach(func(_ []byte, b *bbolt.Bucket) error {
			return b.ForEach(func(_, v []byte) error {
				sum = crc32.Update(sum, castagnoli, v)
				return nil
			})
		})
	})
}

// damageAsError turns bolt's panics on damaged pages, and memory faults on a truncated file,
// into an error.
func damageAsError(path string, err *error) {
	if p := recover(); p != nil {
		*err = &CorruptError{path, fmt.Sprint(p)}
	}
}

// verify reads every entry from an index on and checks it.
func (l *logStore) verify(from uint64) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer damageAsError(l.path, &err)
	first, err := l.FirstIndex()
	if err != nil {
		return fmt.Errorf("read the log: %w", err)
	}
	last, err := l.LastIndex()
	if err != nil {
		return fmt.Errorf("read the log: %w", err)
	}
	if first > max(from, 1) {
		return &CorruptError{l.path, fmt.Sprintf("it begins with entry %d, and the snapshot of the earlier ones is missing", first)}
	}
	for i := max(first, from); i <= last && last > 0; i++ {
		var entry raft.Log
		if err := l.BoltStore.GetLog(i, &entry); err != nil {
			return &CorruptError{l.path, fmt.Sprintf("log entry %d of %d to %d: %v", i, first, last, err)}
		}
		if err := l.reveal(i, &entry); err != nil {
			return &CorruptError{l.path, err.Error()}
		}
	}
	return nil
}

// size is the size of the file, in bytes.
func (l *logStore) size() uint64 {
	info, err := os.Stat(l.path)
	if err != nil {
		return 0
	}
	return uint64(info.Size())
}

func checkLog(index uint64, entry *raft.Log) error {
	if entry.Index != index {
		return fmt.Errorf("log entry %d has index %d", index, entry.Index)
	}
	if err := checkStamp(entry); err != nil {
		return fmt.Errorf("log entry %d: %w", index, err)
	}
	if entry.Type == raft.LogCommand {
		if err := checkEntry(entry.Data); err != nil {
			return fmt.Errorf("log entry %d: %w", index, err)
		}
	}
	return nil
}

// GetLog reads and checks one entry: a damaged one must reach neither the state machine nor a
// follower.
func (l *logStore) GetLog(index uint64, entry *raft.Log) error {
	if err := l.BoltStore.GetLog(index, entry); err != nil {
		return err
	}
	if err := l.reveal(index, entry); err != nil {
		corrupt := &CorruptError{l.path, err.Error()}
		l.fatal(corrupt)
		return corrupt
	}
	return nil
}

func (l *logStore) StoreLog(entry *raft.Log) error {
	return l.StoreLogs([]*raft.Log{entry})
}

func (l *logStore) StoreLogs(entries []*raft.Log) error {
	if l.spent.Load() {
		// Refused before bolt begins: the remaining space is for votes.
		return fmt.Errorf("%s: %w", l.path, ErrDiskFull)
	}
	for _, entry := range entries {
		stampLog(entry)
	}
	kept := l.conceal(entries)
	return l.write("storing log entries", func() error {
		failpoint.Hit("store")
		err := l.BoltStore.StoreLogs(kept)
		failpoint.Hit("stored")
		return err
	})
}

func (l *logStore) DeleteRange(from, to uint64) error {
	return l.write("dropping log entries", func() error { return l.BoltStore.DeleteRange(from, to) })
}

func (l *logStore) Set(key, value []byte) error {
	return l.write("storing a vote", func() error { return l.BoltStore.Set(key, value) })
}

func (l *logStore) SetUint64(key []byte, value uint64) error {
	return l.write("storing the term", func() error { return l.BoltStore.SetUint64(key, value) })
}

func (l *logStore) write(op string, do func() error) error {
	defer l.inFlight.begin(op)()
	if l.hooks.before != nil {
		if err := l.hooks.before(op); err != nil {
			return err
		}
	}
	err := do()
	if err != nil && !errors.Is(err, bbolterrors.ErrDatabaseNotOpen) {
		// The page cache may show a page that never reached the disk, and drop it later;
		// bolt could then reuse pages that are in use. Only a restart, which reads the
		// file again, is safe.
		l.fatal(fmt.Errorf("%s: %s failed: %w", l.path, op, err))
	}
	return err
}

// removeLeftovers removes the temporary files of a snapshot, or of atomicfile, that a crash
// interrupted: nothing else would, and snapshots are large.
func removeLeftovers(dir string) error {
	for _, pattern := range []string{filepath.Join("snapshots", "*.tmp"), "*.tmp-*", "restore-*"} {
		left, err := filepath.Glob(filepath.Join(dir, pattern))
		if err != nil {
			return fmt.Errorf("clean the data directory: %w", err)
		}
		for _, path := range left {
			if err := os.RemoveAll(path); err != nil {
				return fmt.Errorf("clean the data directory: %w", err)
			}
		}
	}
	return nil
}
