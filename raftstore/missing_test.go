package raftstore

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// A server whose files are gone must not pass for a new one, or go on from an old state.
func TestOpen_MissingFilesAreDamage(t *testing.T) {
	used := t.TempDir()
	s, stop := start(t, Config{DataDir: used, Bootstrap: true, TrailingLogs: 1})
	mustApply(t, s, createGroup("g"))
	for range 5 {
		mustApply(t, s, putService("g", "a", time.Now().String()))
	}
	if err := s.raft.Snapshot().Error(); err != nil {
		t.Fatal(err)
	}
	mustApply(t, s, putService("g", "a", "acknowledged after the snapshot"))
	stop()
	young := t.TempDir() // without a snapshot yet
	s, stop = one(t, young)
	mustApply(t, s, createGroup("g"))
	stop()

	for _, c := range []struct {
		name, from string
		damage     func(dir string) error
		want       string // of the message; empty when the server starts
	}{
		{"nothing", used, func(string) error { return nil }, ""},
		{"log empty", used, func(dir string) error { return os.Truncate(filepath.Join(dir, "raft.db"), 0) }, "raft.db is corrupt: it is empty"},
		{"log missing", used, func(dir string) error { return os.Remove(filepath.Join(dir, "raft.db")) }, "raft.db is corrupt: it is missing"},
		{"log missing, no snapshot", young, func(dir string) error { return os.Remove(filepath.Join(dir, "raft.db")) }, "raft.db is corrupt: it is missing"},
		{"log empty, no snapshot", young, func(dir string) error { return os.Truncate(filepath.Join(dir, "raft.db"), 0) }, "raft.db is corrupt: it is empty"},
		{"log and id missing", used, func(dir string) error {
			return errors.Join(os.Remove(filepath.Join(dir, "raft.db")), os.Remove(filepath.Join(dir, "server-id")))
		}, "raft.db is corrupt: it is missing"},
		{"a new log", used, func(dir string) error {
			if err := os.Remove(filepath.Join(dir, "raft.db")); err != nil {
				return err
			}
			l, err := openLog(dir, diskHooks{}, func(error) {})
			if err != nil {
				return err
			}
			return l.Close()
		}, "raft.db is corrupt: the file is new"},
		{"id missing", used, func(dir string) error { return os.Remove(filepath.Join(dir, "server-id")) }, "server-id is corrupt: it is missing"},
		{"snapshots missing", used, func(dir string) error { return os.RemoveAll(filepath.Join(dir, "snapshots")) }, "the snapshot of the earlier ones is missing"},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := t.TempDir()
			if err := os.CopyFS(dir, os.DirFS(c.from)); err != nil && !errors.Is(err, fs.ErrExist) {
				t.Fatal(err)
			}
			if err := c.damage(dir); err != nil {
				t.Fatal(err)
			}
			// Twice: the first start must not make the second one succeed.
			for range 2 {
				opened, err := Open(Config{DataDir: dir, Bootstrap: true, Logger: quiet()})
				if err == nil {
					_ = opened.Close()
				}
				var corrupt *CorruptError
				switch {
				case c.want == "" && err != nil:
					t.Error(err)
				case c.want != "" && (!errors.As(err, &corrupt) || !strings.Contains(err.Error(), c.want)):
					t.Errorf("got %v, want %q", err, c.want)
				}
			}
		})
	}
}
