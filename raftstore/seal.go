package raftstore

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/atomicfile"
	"github.com/musterhq/muster/raftstore/atrest"
)

// Raft checks a snapshot's state, but neither its meta.json, which lists the servers and their
// addresses, nor log entries. A flipped bit there could give a server a wrong address of
// another, so muster adds checksums.

// sealFile holds the SHA-256 of a snapshot's meta.json.
const sealFile = "meta.sha256"

// snapshotStore is raft's store of snapshots with a checksum of meta.json and, with keys,
// encryption.
type snapshotStore struct {
	*raft.FileSnapshotStore
	dir  string
	keys atomic.Pointer[atrest.Keys] // nil in plaintext
	// writing is held shared while a snapshot is written.
	writing sync.RWMutex
	// provisional is Store.provisional.
	provisional func() bool
}

var _ raft.SnapshotStore = (*snapshotStore)(nil)

// Create begins a snapshot, which is sealed when it is closed.
func (s *snapshotStore) Create(version raft.SnapshotVersion, index, term uint64, configuration raft.Configuration, configurationIndex uint64, trans raft.Transport) (_ raft.SnapshotSink, err error) {
	s.writing.RLock()
	done := sync.OnceFunc(s.writing.RUnlock)
	defer func() {
		if err != nil {
			done()
		}
	}()
	sink, err := s.FileSnapshotStore.Create(version, index, term, configuration, configurationIndex, trans)
	if err != nil {
		return nil, err
	}
	if err := ownerOnly(filepath.Join(s.dir, sink.ID()+".tmp")); err != nil {
		return nil, errors.Join(err, sink.Cancel())
	}
	sealed := &sealedSink{SnapshotSink: sink, store: s, w: sink, done: done}
	if keys := s.keys.Load(); keys != nil {
		secret, err := keys.Encrypt(sink)
		if err != nil {
			return nil, errors.Join(fmt.Errorf("encrypt snapshot: %w", err), sink.Cancel())
		}
		sealed.w, sealed.secret = secret, secret
	}
	return sealed, nil
}

// ownerOnly gives the files below a directory mode 0600; raft makes them readable to all.
func ownerOnly(dir string) error {
	return filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		return os.Chmod(path, 0o600)
	})
}

// Open checks the seal and opens a snapshot. One without a seal, because the server ended before
// writing it, is accepted.
func (s *snapshotStore) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	if err := s.checkSeal(id); err != nil {
		return nil, nil, err
	}
	meta, r, err := s.FileSnapshotStore.Open(id)
	if err != nil {
		return nil, nil, err
	}
	return s.reveal(meta, r)
}

func (s *snapshotStore) checkSeal(id string) error {
	want, err := os.ReadFile(filepath.Join(s.dir, id, sealFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	meta := filepath.Join(s.dir, id, "meta.json")
	data, err := os.ReadFile(meta)
	if err != nil {
		return err
	}
	if sum := sha256.Sum256(data); !bytes.Equal(sum[:], want) {
		return fmt.Errorf("%s has a checksum mismatch", meta)
	}
	return nil
}

// complete checks that the newest snapshot on disk is the first of the list: raft skips one
// that it cannot read, and would start from an older one.
func (s *snapshotStore) complete(listed []*raft.SnapshotMeta) error {
	entries, err := os.ReadDir(s.dir)
	if err != nil {
		return fmt.Errorf("list snapshots: %w", err)
	}
	newest, at := "", [3]uint64{}
	for _, e := range entries {
		if v, ok := snapshotOrder(e.Name()); ok && e.IsDir() && (newest == "" || less(at, v)) {
			newest, at = e.Name(), v
		}
	}
	if newest == "" || (len(listed) > 0 && listed[0].ID == newest) {
		return nil
	}
	return &CorruptError{filepath.Join(s.dir, newest, "meta.json"), "it cannot be read"}
}

// keptSnapshots is how many snapshots stay on disk.
const keptSnapshots = 3

// prune removes snapshots after one was added. A start uses the snapshot with the highest term and index, so
// one from the leader must also displace higher ones that a recovery has left.
func (s *snapshotStore) prune(added string) error {
	metas, err := s.List() // the highest first
	if err != nil {
		return fmt.Errorf("list snapshots: %w", err)
	}
	displaced := s.provisional() && slices.ContainsFunc(metas, func(m *raft.SnapshotMeta) bool { return m.ID == added })
	kept := 0
	for _, meta := range metas {
		if displaced = displaced && meta.ID != added; !displaced && kept < keptSnapshots {
			kept++
		} else if err := s.remove(meta.ID); err != nil {
			return err
		}
	}
	return nil
}

// remove deletes a snapshot. It is renamed first, so that a crash leaves no part of it under its name.
func (s *snapshotStore) remove(id string) error {
	path := filepath.Join(s.dir, id)
	err := atomicfile.Rename(path, path+".tmp")
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil {
		err = os.RemoveAll(path + ".tmp")
	}
	if err != nil {
		return fmt.Errorf("remove snapshot: %w", err)
	}
	return nil
}

func (s *snapshotStore) stateFile(id string) string { return filepath.Join(s.dir, id, "state.bin") }

// snapshotOrder reads the name of a snapshot, `term-index-milliseconds`.
func snapshotOrder(name string) (v [3]uint64, ok bool) {
	parts := strings.Split(name, "-")
	if len(parts) != len(v) {
		return v, false
	}
	for i, p := range parts {
		n, err := strconv.ParseUint(p, 10, 64)
		if err != nil {
			return v, false
		}
		v[i] = n
	}
	return v, true
}

func less(a, b [3]uint64) bool {
	for i := range a {
		if a[i] != b[i] {
			return a[i] < b[i]
		}
	}
	return false
}

type sealedSink struct {
	raft.SnapshotSink
	store  *snapshotStore
	done   func()
	w      io.Writer
	secret io.Closer // ends the encryption; nil in plaintext
	closed bool
}

func (s *sealedSink) Write(p []byte) (int, error) { return s.w.Write(p) }

// Close completes and seals the snapshot.
func (s *sealedSink) Close() error {
	if s.closed {
		return nil // raft closes what Persist has closed
	}
	s.closed = true
	defer s.done()
	if s.secret != nil {
		if err := s.secret.Close(); err != nil {
			return errors.Join(fmt.Errorf("encrypt snapshot: %w", err), s.SnapshotSink.Cancel())
		}
	}
	if err := s.SnapshotSink.Close(); err != nil {
		return err
	}
	data, err := os.ReadFile(filepath.Join(s.store.dir, s.ID(), "meta.json"))
	if err != nil {
		return fmt.Errorf("seal snapshot: %w", err)
	}
	sum := sha256.Sum256(data)
	if err := atomicfile.Write(filepath.Join(s.store.dir, s.ID(), sealFile), sum[:], 0o600); err != nil {
		return fmt.Errorf("seal snapshot: %w", err)
	}
	return s.store.prune(s.ID())
}

// Cancel discards the snapshot.
func (s *sealedSink) Cancel() error {
	s.closed = true
	defer s.done()
	return s.SnapshotSink.Cancel()
}

// stampSize is the size of an entry's checksum in bytes.
const stampSize = 4

// stampLog adds a checksum to an entry that has none. It is stored in Extensions, which raft
// leaves to its users and sends to the other servers.
func stampLog(entry *raft.Log) {
	if len(entry.Extensions) == 0 {
		entry.Extensions = binary.BigEndian.AppendUint32(nil, logSum(entry))
	}
}

// checkStamp checks an entry that has a checksum.
func checkStamp(entry *raft.Log) error {
	if len(entry.Extensions) == stampSize && binary.BigEndian.Uint32(entry.Extensions) != logSum(entry) {
		return errors.New("checksum mismatch")
	}
	return nil
}

func logSum(entry *raft.Log) uint32 {
	head := binary.BigEndian.AppendUint64(nil, entry.Index)
	head = binary.BigEndian.AppendUint64(head, entry.Term)
	head = append(head, byte(entry.Type))
	return crc32.Update(crc32.Update(0, castagnoli, head), castagnoli, entry.Data)
}
