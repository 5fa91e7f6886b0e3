package backup_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/dataplane"
	"github.com/musterhq/muster/raftstore/atrest"
	"github.com/musterhq/muster/server/internal/backup"
)

// config keeps three hourly backups in dir. The clock of synctest starts at 2000-01-01T00:00:00Z.
func config(t *testing.T, dir string) backup.Config {
	t.Helper()
	text, err := atrest.Generate()
	if err != nil {
		t.Fatal(err)
	}
	keys, err := atrest.Parse(text)
	if err != nil {
		t.Fatal(err)
	}
	return backup.Config{
		Store: backup.Dir(dir), Keys: keys, Interval: time.Hour, Keep: 3,
		Series: func() string { return "aa" }, Leads: func() bool { return true }, Logger: slog.New(slog.DiscardHandler),
		Save: func(_ context.Context, w io.Writer) error { _, err := io.WriteString(w, "a secret"); return err },
	}
}

// run runs a schedule for each configuration for some time, and returns the first.
func run(t *testing.T, d time.Duration, configs ...backup.Config) *backup.Schedule {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	var wg sync.WaitGroup
	defer wg.Wait()
	var schedules []*backup.Schedule
	for _, cfg := range configs {
		s := backup.New(cfg)
		schedules = append(schedules, s)
		wg.Go(func() { s.Run(ctx) })
		synctest.Wait()
	}
	<-ctx.Done()
	return schedules[0]
}

func wantFiles(t *testing.T, dir string, want ...string) {
	t.Helper()
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, e := range entries {
		got = append(got, e.Name())
	}
	if !slices.Equal(got, want) {
		t.Errorf("the store has %q, want %q", got, want)
	}
}

func TestSchedule_KeepsTheNewestEncryptedBackupsAcrossRestarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := filepath.Join(t.TempDir(), "new")
		cfg := config(t, dir)
		run(t, 150*time.Minute+time.Second, cfg)
		s := run(t, 2*time.Hour, cfg)
		wantFiles(t, dir, "muster-20000101T020000Z-aa.snap", "muster-20000101T030001Z-aa.snap", "muster-20000101T040001Z-aa.snap")

		file, err := os.ReadFile(filepath.Join(dir, s.Status().GetNewest()))
		if err != nil || bytes.Contains(file, []byte("a secret")) {
			t.Fatalf("the newest backup is missing or in plaintext: %v", err)
		}
		plain, err := cfg.Keys.Decrypt(bytes.NewReader(file))
		if err != nil {
			t.Fatal(err)
		}
		if got, err := io.ReadAll(plain); string(got) != "a secret" {
			t.Errorf("it holds %q (%v)", got, err)
		}
	})
}

func TestSchedule_ServersThatShareAStoreTakeOneBackup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		leader, follower := config(t, dir), config(t, dir)
		follower.Leads = func() bool { return false }
		run(t, 90*time.Minute, leader, follower)
		wantFiles(t, dir, "muster-20000101T000000Z-aa.snap", "muster-20000101T010000Z-aa.snap")

		run(t, time.Hour, follower)
		wantFiles(t, dir, "muster-20000101T000000Z-aa.snap", "muster-20000101T010000Z-aa.snap", "muster-20000101T020200Z-aa.snap")
	})
}

func TestSchedule_IgnoresOtherClustersFilesAndFutureDates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		others := []string{"muster-19990101T000000Z-bb.snap", "muster-20300101T000000Z-aa.snap", "muster-manual-aa.snap"}
		for _, name := range others {
			if err := os.WriteFile(filepath.Join(dir, name), nil, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		cfg := config(t, dir)
		cfg.Keep = 1
		run(t, 150*time.Minute, cfg)
		wantFiles(t, dir, others[0], "muster-20000101T020000Z-aa.snap", others[1], others[2])
	})
}

func TestSchedule_AFailureDeletesNothingAndIsRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		good := config(t, dir)
		run(t, 90*time.Minute, good)

		time.Sleep(time.Hour)
		bad := good
		bad.Keep, bad.Save = 1, func(context.Context, io.Writer) error { return errors.New("no leader") }
		status := run(t, time.Hour, bad).Status()
		wantFiles(t, dir, "muster-20000101T000000Z-aa.snap", "muster-20000101T010000Z-aa.snap")
		if !strings.Contains(status.GetError(), "no leader") || status.GetNewest() != "muster-20000101T010000Z-aa.snap" {
			t.Errorf("status: %v", status)
		}

		if status := run(t, time.Second, good).Status(); status.GetError() != "" || status.GetNewest() != "muster-20000101T033000Z-aa.snap" {
			t.Errorf("status after the retry: %v", status)
		}
	})
}

// Either the clock that dated them was ahead, or the schedule's own is behind and they are the newest backups.
func TestSchedule_BackupsFromTheFutureAreNeitherFreshNorDeleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		for _, name := range []string{"muster-20000101T023000Z-aa.snap", "muster-20000101T033000Z-aa.snap"} {
			if err := os.WriteFile(filepath.Join(dir, name), []byte("old"), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		cfg := config(t, dir)
		cfg.Keep = 2
		run(t, 225*time.Minute, cfg)
		wantFiles(t, dir, "muster-20000101T020000Z-aa.snap", "muster-20000101T023000Z-aa.snap", "muster-20000101T030000Z-aa.snap", "muster-20000101T033000Z-aa.snap")
	})
}

// The schedule cannot tell a clock that is ahead from a long stop.
func TestSchedule_ALateBackupDisplacesNothingUntilTheNext(t *testing.T) {
	for _, step := range []time.Duration{time.Hour, 2 * 365 * 24 * time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			dir := t.TempDir()
			cfg := config(t, dir)
			cfg.Keep = 1
			run(t, 30*time.Minute, cfg)
			time.Sleep(step)
			name := func(after time.Duration) string {
				return time.Now().UTC().Add(after).Format("muster-20060102T150405Z-aa.snap")
			}
			late, next := name(0), name(time.Hour)
			run(t, 10*time.Minute, cfg)
			wantFiles(t, dir, "muster-20000101T000000Z-aa.snap", late)
			run(t, time.Hour, cfg)
			wantFiles(t, dir, next)
		})
	}
}

func TestSchedule_ARestoreDuringABackupDisplacesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, series := t.TempDir(), "aa"
		cfg := config(t, dir)
		cfg.Keep, cfg.Series = 1, func() string { return series }
		run(t, time.Second, cfg)
		cfg.Save = func(context.Context, io.Writer) error { series = "bb"; return nil }
		run(t, 90*time.Minute, cfg)
		wantFiles(t, dir, "muster-20000101T000000Z-aa.snap", "muster-20000101T010101Z-bb.snap")
	})
}

// hanging is a store that never responds.
type hanging struct{ backup.Store }

func (hanging) List(ctx context.Context, _ string) ([]dataplane.Object, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

func TestSchedule_TellsAnUnreadStoreFromAnEmptyOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := config(t, t.TempDir())
		cfg.Save = func(context.Context, io.Writer) error { return errors.New("no leader") }
		if status := run(t, time.Second, cfg).Status(); !status.GetListed() {
			t.Errorf("an empty store: %v", status)
		}
		cfg.Store = hanging{}
		if status := run(t, 45*time.Minute, cfg).Status(); status.GetListed() || status.GetError() == "" {
			t.Errorf("a hanging store: %v", status)
		}
	})
}

func TestDir_RemovesWhatAKilledServerLeft(t *testing.T) {
	dir := t.TempDir()
	for name, age := range map[string]time.Duration{".muster-1.snap.tmp-1": time.Hour, ".muster-2.snap.tmp-1": 0, ".other.tmp-1": time.Hour} {
		path := filepath.Join(dir, name)
		if err := errors.Join(os.WriteFile(path, nil, 0o600), os.Chtimes(path, time.Time{}, time.Now().Add(-age))); err != nil {
			t.Fatal(err)
		}
	}
	if err := backup.Dir(dir).Put(t.Context(), "muster-3.snap", nil); err != nil {
		t.Fatal(err)
	}
	wantFiles(t, dir, ".muster-2.snap.tmp-1", ".other.tmp-1", "muster-3.snap")
}
