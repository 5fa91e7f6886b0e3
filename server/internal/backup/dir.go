package backup

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/musterhq/muster/dataplane"
	"github.com/musterhq/muster/internal/atomicfile"
)

// Dir is a Store in a directory, which the first backup creates with mode 0700.
type Dir string

// List implements Store.
func (d Dir) List(_ context.Context, prefix string) ([]dataplane.Object, error) {
	entries, err := os.ReadDir(string(d))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	var objects []dataplane.Object
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), prefix) {
			objects = append(objects, dataplane.Object{Name: e.Name()})
		}
	}
	return objects, nil
}

// Put implements Store. The file appears only when it is complete and on disk.
func (d Dir) Put(_ context.Context, name string, content []byte) error {
	if err := os.MkdirAll(string(d), 0o700); err != nil {
		return err
	}
	d.removeUnfinished()
	return atomicfile.Write(filepath.Join(string(d), name), content, 0o600)
}

// removeUnfinished removes the temporary files of servers that were killed during a backup.
func (d Dir) removeUnfinished() {
	names, _ := fs.Glob(os.DirFS(string(d)), "."+namePrefix+"*.snap.tmp-*") // the pattern is valid
	for _, name := range names {
		path := filepath.Join(string(d), name)
		if info, err := os.Stat(path); err == nil && time.Since(info.ModTime()) > attemptTimeout {
			_ = os.Remove(path) // the next backup tries again
		}
	}
}

// Delete implements Store.
func (d Dir) Delete(_ context.Context, name string) error {
	if err := os.Remove(filepath.Join(string(d), name)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
