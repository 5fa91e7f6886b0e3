package raftstore

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/musterhq/muster/internal/atomicfile"
	"github.com/musterhq/muster/raftstore/atrest"
)

// KeyFile is a file with the keys that encrypt a data directory.
type KeyFile struct {
	Path string
	// Create makes a missing file for a new data directory. A directory in plaintext gets one only with
	// a Wrapper: else it stays as the version that wrote it can open it.
	Create bool
	// Wrapper, if set, encrypts the file. A file in clear is replaced.
	Wrapper atrest.Wrapper
}

// Encrypted reports whether the store encrypts what it writes to disk.
func (s *Store) Encrypted() bool { return s.cfg.AtRest != nil }

// openKeyFile returns the keys of Config.KeyFile; nil for a data directory that stays in plaintext. The
// log must be open, as its lock keeps two processes from making a key each.
func (s *Store) openKeyFile() (*atrest.Keys, error) {
	f := s.cfg.KeyFile
	has := func(name string) bool {
		_, err := os.Stat(filepath.Join(s.cfg.DataDir, name))
		return !errors.Is(err, fs.ErrNotExist)
	}
	content, err := atrest.ReadFile(f.Path)
	create := f.Create && errors.Is(err, fs.ErrNotExist)
	switch {
	case create && has(sealerFile):
		return nil, &LockedError{filepath.Join(s.cfg.DataDir, sealerFile), fmt.Errorf("it is encrypted, and there is no %s", f.Path)}
	case create && has("snapshots") && f.Wrapper == nil: // each start that got further than this made it
		s.logger.Warn("the data directory is not encrypted: set at_rest_key_file, at_rest_passphrase_file or at_rest_wrap_command")
		return nil, nil
	case create:
		content, err = atrest.Generate()
	}
	if err != nil {
		return nil, err
	}
	keys, wrapped, err := atrest.Open(content, f.Wrapper)
	if wrapped != nil {
		content = wrapped
	}
	if err == nil && (create || wrapped != nil) {
		if err = f.write(content); err == nil {
			s.logger.Info("wrote the key that encrypts the data directory", "file", f.Path, "wrapped", wrapped != nil)
		}
	}
	if err != nil {
		return nil, fmt.Errorf("key file %s: %w", f.Path, err)
	}
	return keys, nil
}

// writeKeyFile replaces the keys in Config.KeyFile.
func (s *Store) writeKeyFile(keys *atrest.Keys) error {
	f, content := s.cfg.KeyFile, keys.Encode()
	_, wrapped, err := atrest.Open(content, f.Wrapper)
	if wrapped != nil {
		content = wrapped
	}
	if err == nil {
		err = f.write(content)
	}
	if err != nil {
		return fmt.Errorf("key file %s: %w", f.Path, err)
	}
	return nil
}

func (f KeyFile) write(content []byte) error {
	if target, err := filepath.EvalSymlinks(f.Path); err == nil {
		f.Path = target // replacing a link would leave the key in clear
	}
	return atomicfile.Write(f.Path, content, 0o600)
}
