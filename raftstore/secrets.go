package raftstore

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/atomicfile"
	"github.com/musterhq/muster/raftstore/atrest"
)

// sealerFile holds the key that encrypts log entries, itself encrypted.
const sealerFile = "log-key.age"

// openSealer returns the Sealer of a data directory's log; nil without keys.
func openSealer(dir string, keys *atrest.Keys) (*atrest.Sealer, error) {
	path := filepath.Join(dir, sealerFile)
	wrapped, err := os.ReadFile(path)
	switch {
	case errors.Is(err, fs.ErrNotExist) && keys == nil:
		return nil, nil
	case errors.Is(err, fs.ErrNotExist):
		sealer, wrapped, err := keys.NewSealer()
		if err == nil {
			err = atomicfile.Write(path, wrapped, 0o600)
		}
		if err != nil {
			return nil, fmt.Errorf("open store: %w", err)
		}
		return sealer, nil
	case err != nil:
		return nil, fmt.Errorf("open store: %w", err)
	case keys == nil:
		return nil, &LockedError{path, errNoKeys}
	}
	sealer, rewrapped, err := keys.OpenSealer(wrapped)
	switch {
	case errors.Is(err, atrest.ErrKey):
		return nil, &LockedError{path, err}
	case err != nil:
		return nil, &CorruptError{path, err.Error()}
	case rewrapped != nil:
		if err := atomicfile.Write(path, rewrapped, 0o600); err != nil {
			return nil, fmt.Errorf("open store: %w", err)
		}
	}
	return sealer, nil
}

var errNoKeys = errors.New("it is encrypted, and no key file was given")

// conceal returns encrypted copies of the entries, for the disk; raft keeps using the originals.
// A sealed entry has no checksum: it would reveal something of the plaintext, and the seal
// authenticates the entry anyway.
func (l *logStore) conceal(entries []*raft.Log) []*raft.Log {
	if l.sealer == nil {
		return entries
	}
	kept := make([]*raft.Log, len(entries))
	for i, entry := range entries {
		kept[i] = entry
		if entry.Type != raft.LogCommand {
			continue
		}
		sealed := *entry
		sealed.Data = l.sealer.Seal(entry.Data, place(entry))
		if len(entry.Extensions) == stampSize {
			sealed.Extensions = nil
		}
		kept[i] = &sealed
	}
	return kept
}

// place returns the index and term, to which a sealed entry is bound.
func place(entry *raft.Log) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, entry.Index), entry.Term)
}

// reveal decrypts and checks an entry from disk.
func (l *logStore) reveal(index uint64, entry *raft.Log) error {
	if entry.Type == raft.LogCommand && atrest.Sealed(entry.Data) {
		if l.sealer == nil {
			return fmt.Errorf("log entry %d is encrypted, and %s is missing", index, sealerFile)
		}
		data, err := l.sealer.Open(entry.Data, place(entry))
		if err != nil {
			return fmt.Errorf("log entry %d: %w", index, err)
		}
		entry.Data = data
		stampLog(entry)
	}
	return checkLog(index, entry)
}

// reveal returns the plaintext of a snapshot, encrypted or not.
func (s *snapshotStore) reveal(meta *raft.SnapshotMeta, r io.ReadCloser) (_ *raft.SnapshotMeta, _ io.ReadCloser, err error) {
	defer func() {
		if err != nil {
			_ = r.Close()
		}
	}()
	buffered := bufio.NewReaderSize(r, 64<<10)
	// A file that is too short fails when it is read.
	head, _ := buffered.Peek(atrest.MagicSize)
	var plain io.Reader = buffered
	if atrest.IsStream(head) {
		path := filepath.Join(s.dir, meta.ID)
		keys := s.keys.Load()
		if keys == nil {
			return nil, nil, &LockedError{path, errNoKeys}
		}
		if plain, err = keys.Decrypt(buffered); errors.Is(err, atrest.ErrKey) {
			return nil, nil, &LockedError{path, err}
		} else if err != nil {
			return nil, nil, fmt.Errorf("decrypt snapshot: %w", err)
		}
		sized := *meta
		meta = &sized
		if meta.Size, err = s.plainSize(meta); err != nil {
			return nil, nil, err
		}
	}
	return meta, struct {
		io.Reader
		io.Closer
	}{plain, r}, nil
}

// plainSize returns the size of an encrypted snapshot's plaintext, which raft sends.
func (s *snapshotStore) plainSize(meta *raft.SnapshotMeta) (int64, error) {
	f, err := os.Open(s.stateFile(meta.ID))
	if err != nil {
		return 0, fmt.Errorf("size of snapshot: %w", err)
	}
	defer f.Close()
	size, err := s.keys.Load().PlainSize(f, meta.Size)
	if err != nil {
		return 0, fmt.Errorf("size of snapshot: %w", err)
	}
	return size, nil
}
