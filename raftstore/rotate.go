package raftstore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/hashicorp/raft"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/atrest"
)

// AtRestKey describes the keys of this server's data directory; nil if it is not encrypted.
func (s *Store) AtRestKey() *musterv1.AtRestKeyStatus {
	keys := s.fileKeys.Load()
	if keys == nil {
		return nil
	}
	st := &musterv1.AtRestKeyStatus{PublicKey: keys.Public(), OldKeys: uint32(keys.Len() - 1)}
	if st.OldKeys > 0 {
		metas, err := s.snaps.List()
		st.OldKeysNeeded = err != nil || needsOldKey(keys, filepath.Join(s.cfg.DataDir, sealerFile)) ||
			slices.ContainsFunc(metas, func(m *raft.SnapshotMeta) bool { return needsOldKey(keys, s.snaps.stateFile(m.ID)) })
	}
	return st
}

// needsOldKey reports whether the first of the keys is not known to be enough for a file.
func needsOldKey(keys *atrest.Keys, path string) bool {
	f, err := os.Open(path)
	if err != nil {
		return !errors.Is(err, fs.ErrNotExist)
	}
	defer f.Close()
	head := make([]byte, atrest.MagicSize)
	if _, err := f.ReadAt(head, 0); err != nil {
		return true
	}
	return atrest.IsStream(head) && !keys.Encrypted(f)
}

// RotateAtRestKey makes the server with an id encrypt its data directory with a new key, while it keeps
// serving. Afterwards no file in the directory needs an older key.
//
// The server reads its key file again and uses the first key. If that is unchanged and the server created
// the file, it generates a key, and removes the old ones in the end. It does not change any other key file,
// which several servers may share. An interrupted rotation loses nothing and can be repeated.
func (s *Store) RotateAtRestKey(ctx context.Context, id string) (_ *musterv1.AtRestKeyStatus, changed bool, err error) {
	if id == s.id {
		if changed, err = s.rotateKey(ctx); err != nil {
			return nil, false, err
		}
		return s.AtRestKey(), changed, nil
	}
	client, err := s.clientOf(ctx, id)
	if err != nil {
		return nil, false, err
	}
	m, err := client.RotateKey(ctx, &musterv1.PeerServiceRotateKeyRequest{})
	switch status.Code(err) {
	case codes.OK:
		return m.GetKey(), m.GetChanged(), nil
	case codes.Unimplemented:
		return nil, false, errors.New("its version cannot rotate keys; upgrade it first")
	}
	return nil, false, errors.New(status.Convert(err).Message())
}

func (s *Store) rotateKey(ctx context.Context) (changed bool, err error) {
	switch {
	case !s.Encrypted():
		return false, fmt.Errorf("%w: the data directory is not encrypted; set at_rest_key_file, at_rest_passphrase_file or at_rest_wrap_command", ErrRefused)
	case !s.ready.Load(): // the leader may still replace its snapshots
		return false, ErrNotReady
	case !s.rotating.TryLock():
		return false, fmt.Errorf("%w: another rotation is running", ErrRefused)
	}
	defer s.rotating.Unlock()
	if err := s.space.check(); err != nil {
		return false, err
	}
	old := s.snaps.keys.Load()
	keys, generated, err := s.nextKeys(old)
	if err != nil {
		return false, err
	}
	s.fileKeys.Store(keys)
	// The old keys stay in memory, for snapshots that are being read.
	if err := s.reencrypt(ctx, keys.With(old)); err != nil {
		return false, fmt.Errorf("encrypt the data directory with the new key: %w", err)
	}
	if generated {
		if err := s.writeKeyFile(keys.First()); err != nil {
			return false, err
		}
		s.fileKeys.Store(keys.First())
	}
	s.logger.Info("the data directory needs only the first at-rest key", "public_key", keys.Public())
	return keys.Public() != old.Public(), nil
}

// nextKeys returns the keys in the key file, after adding a new one if that is up to this server.
func (s *Store) nextKeys(old *atrest.Keys) (keys *atrest.Keys, generated bool, err error) {
	if s.cfg.KeyFile.Path == "" {
		return s.cfg.AtRest, false, nil
	}
	if keys, err = s.openKeyFile(); err != nil {
		return nil, false, err
	}
	if keys == nil {
		return nil, false, fmt.Errorf("%s and %s are missing", s.cfg.KeyFile.Path, sealerFile)
	}
	if !s.cfg.KeyFile.Create || keys.Public() != old.Public() {
		return keys, false, nil
	}
	content, err := atrest.Generate()
	if err != nil {
		return nil, false, err
	}
	fresh, err := atrest.Parse(content)
	if err != nil {
		return nil, false, err
	}
	keys = fresh.With(keys)
	return keys, true, s.writeKeyFile(keys)
}

// reencrypt switches to keys, and rewrites or removes every file that their first one does not decrypt.
func (s *Store) reencrypt(ctx context.Context, keys *atrest.Keys) error {
	// Snapshots that were begun with the old key must be complete. Queueing for the lock would block raft.
	for attempt := 0; !s.snaps.writing.TryLock(); attempt++ {
		if err := s.pause(ctx, attempt); err != nil {
			return err
		}
	}
	s.snaps.keys.Store(keys)
	s.snaps.writing.Unlock()
	if _, err := openSealer(s.cfg.DataDir, keys); err != nil { // which rewrites its file
		return err
	}
	// A restore reads back the snapshot that it has just written, and panics if that is gone.
	s.gate.RLock()
	defer s.gate.RUnlock()
	metas, err := s.snaps.List()
	if err != nil {
		return err
	}
	for i, meta := range metas {
		if s.snaps.encryptedWith(keys, meta.ID) {
			continue
		}
		if i == 0 { // raft reads only the newest
			if err := s.copySnapshot(meta.ID); err != nil {
				return err
			}
		}
		if err := s.snaps.remove(meta.ID); err != nil {
			return err
		}
	}
	return nil
}

// copySnapshot writes a snapshot again, with the current key.
func (s *Store) copySnapshot(id string) error {
	meta, r, err := s.snaps.Open(id)
	if err != nil {
		return err
	}
	defer r.Close()
	sink, err := s.snaps.Create(meta.Version, meta.Index, meta.Term, meta.Configuration, meta.ConfigurationIndex, s.trans)
	if err != nil {
		return err
	}
	if _, err := io.Copy(sink, r); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	return sink.Close()
}

// encryptedWith reports whether the first of the keys encrypted a snapshot.
func (s *snapshotStore) encryptedWith(keys *atrest.Keys, id string) bool {
	f, err := os.Open(s.stateFile(id))
	if err != nil {
		return false
	}
	defer f.Close()
	return keys.Encrypted(f)
}
