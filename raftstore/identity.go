package raftstore

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/google/uuid"

	"github.com/musterhq/muster/internal/atomicfile"
)

// boundID returns the id that a data directory is bound to; empty when it is a new one.
func boundID(dir, wanted string) (string, error) {
	path := filepath.Join(dir, idFile)
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	if err != nil {
		return "", fmt.Errorf("read server id: %w", err)
	}
	id := strings.TrimSpace(string(data))
	if id == "" {
		return "", &CorruptError{path, "it is empty"}
	}
	if wanted != "" && wanted != id {
		return "", fmt.Errorf("the data directory %s belongs to server %q, not %q", dir, id, wanted)
	}
	return id, nil
}

// bindID gives a new data directory an id, after its log exists: a directory with an id and
// without a log has lost the log.
func bindID(dir, wanted string) (string, error) {
	if wanted == "" {
		wanted = uuid.NewString()
	}
	if err := atomicfile.Write(filepath.Join(dir, idFile), []byte(wanted+"\n"), 0o600); err != nil {
		return "", fmt.Errorf("save server id: %w", err)
	}
	return wanted, nil
}

const idFile = "server-id"

func notIDRune(r rune) bool {
	switch {
	case r >= 'a' && r <= 'z', r >= 'A' && r <= 'Z', r >= '0' && r <= '9', r == '-', r == '_', r == '.':
		return false
	}
	return true
}
