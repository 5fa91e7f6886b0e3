package raftstore

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/testmode"
	"github.com/musterhq/muster/internal/testwait"
)

func TestTakeSnapshots_AfterManyBytes(t *testing.T) {
	dir := t.TempDir()
	s, stop := start(t, Config{DataDir: dir, Bootstrap: true})
	mustApply(t, s, createGroup("g"))
	// A megabyte each, of which the log has some kilobytes: what counts is the work.
	for i := range 12 {
		mustApply(t, s, putService("g", "a", strings.Repeat(string(rune('a'+i)), 1<<20)))
	}
	testwait.Until(t, "a snapshot", func() bool { return s.newestSnapshot().Index > 0 })
	testwait.Until(t, "little to replay", func() bool { return s.fsm.replay.Load() < minReplay })
	stop()
	s, _ = one(t, dir)
	if err := s.ReadIndex(testCtx(t)); err != nil {
		t.Fatal(err)
	}
	if g, _ := s.State().Group("g"); g.Revision() != 12 {
		t.Errorf("revision %d after a restart", g.Revision())
	}
}

func TestTakeSnapshots_AfterManyEntries(t *testing.T) {
	s, _ := start(t, Config{DataDir: t.TempDir(), Bootstrap: true, SnapshotThreshold: 5, SnapshotInterval: 10e6})
	mustApply(t, s, createGroup("g"))
	for range 5 {
		mustApply(t, s, putService("g", "a", ""))
	}
	testwait.Until(t, "a snapshot", func() bool { return s.newestSnapshot().Index > 0 })
	snapshots := filepath.Join(s.cfg.DataDir, "snapshots")
	err := filepath.WalkDir(snapshots, func(path string, d fs.DirEntry, err error) error {
		if info, infoErr := os.Stat(path); infoErr == nil && !d.IsDir() && info.Mode().Perm() != 0o600 {
			t.Errorf("%s has mode %o", path, info.Mode().Perm())
		}
		return err
	})
	if err != nil {
		t.Error(err)
	}
}

func TestTrailing_FewLargeEntries(t *testing.T) {
	testmode.SkipIfShort(t)
	parallel(t)
	l, err := openLog(t.TempDir(), diskHooks{}, func(err error) { t.Error(err) })
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if n := l.trailing(100); n != 100 {
		t.Errorf("%d entries stay of none", n)
	}
	for i := range 20 {
		if err := l.StoreLog(&raft.Log{Index: uint64(i + 1), Data: make([]byte, 5<<20), Type: raft.LogBarrier}); err != nil {
			t.Fatal(err)
		}
	}
	if n := l.trailing(100); n != maxTrailing/(5<<20) {
		t.Errorf("%d entries of 5 MiB stay", n)
	}
	if n := l.trailing(3); n != 3 {
		t.Errorf("%d entries stay, of 3", n)
	}
	if err := l.StoreLog(&raft.Log{Index: 21, Data: make([]byte, 10<<20), Type: raft.LogBarrier}); err != nil {
		t.Fatal(err)
	}
	if n := l.trailing(100); n != 11 {
		t.Errorf("%d entries stay after one of 10 MiB, want it and 10 of 5 MiB", n)
	}
}

func TestLogCache_KeepsNewestEntriesUpToASize(t *testing.T) {
	testmode.SkipIfShort(t)
	parallel(t)
	l, err := openLog(t.TempDir(), diskHooks{}, func(err error) { t.Error(err) })
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	c := &logCache{logStore: l}
	index := uint64(0)
	store := func(n, size int) {
		t.Helper()
		var entries []*raft.Log
		for range n {
			index++
			entries = append(entries, &raft.Log{Index: index, Data: make([]byte, size), Type: raft.LogBarrier})
		}
		if err := c.StoreLogs(entries); err != nil {
			t.Fatal(err)
		}
	}
	holds := func(entries int) {
		t.Helper()
		if len(c.newest) != entries {
			t.Errorf("%d entries are in memory, want %d", len(c.newest), entries)
		}
		for i := uint64(1); i <= index; i += 86 {
			var e raft.Log
			if err := c.GetLog(i, &e); err != nil || e.Index != i {
				t.Fatalf("entry %d: %d, %v", i, e.Index, err)
			}
		}
	}
	store(600, 1)
	holds(maxCachedEntries)
	store(5, 10<<20)
	holds(3)
	if err := c.DeleteRange(605, 605); err != nil {
		t.Fatal(err)
	}
	index--
	holds(0)
	store(1, 1)
	holds(1)
}
