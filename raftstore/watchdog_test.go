package raftstore

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// hangingDisk hangs in every call from the moment that hang is set, like a network file system without its server.
// It recovers when the store reports a stall, which stands in for the end of the process.
type hangingDisk struct {
	hang     atomic.Bool
	waiting  chan struct{} // has an element once a call hangs
	reported chan struct{}
}

func newHangingDisk() *hangingDisk {
	return &hangingDisk{waiting: make(chan struct{}, 1), reported: make(chan struct{})}
}

func (d *hangingDisk) call(t *testing.T) {
	if !d.hang.Load() {
		return
	}
	select {
	case d.waiting <- struct{}{}:
	default:
	}
	select {
	case <-d.reported:
	case <-time.After(patience):
		t.Error("the hung disk went unnoticed")
		d.hang.Store(false)
	}
}

func (d *hangingDisk) config(t *testing.T) Config {
	t.Helper()
	report := sync.OnceFunc(func() { close(d.reported) })
	return Config{
		DataDir: t.TempDir(), Bootstrap: true, Logger: quiet(),
		DiskTimeout: 3 * time.Second, // more than a write takes on a busy machine
		Fatal: func(err error) {
			if stalled := new(DiskStalledError); !errors.As(err, &stalled) {
				t.Errorf("got %v, want a stalled disk", err)
			}
			report()
		},
		disk: diskHooks{
			before: func(string) error { d.call(t); return nil },
			free:   func(string) (uint64, error) { d.call(t); return 1 << 40, nil },
		},
	}
}

func (d *hangingDisk) wantReport(t *testing.T) {
	t.Helper()
	select {
	case <-d.reported:
	default:
		t.Error("the store reported no stall")
	}
}

// runUntilStarted runs a store until the end of the test, and returns once raft runs.
func runUntilStarted(t *testing.T, s *Store) {
	t.Helper()
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := s.Run(t.Context()); err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(wg.Wait)
	if err := s.waitStarted(context.Background()); err != nil {
		t.Fatal(err)
	}
}

func TestWatchdog_NoticesHungWriteWhileFreeSpaceHangsToo(t *testing.T) {
	parallel(t)
	disk := newHangingDisk()
	s, err := Open(disk.config(t))
	if err != nil {
		t.Fatal(err)
	}
	runUntilStarted(t, s)
	mustApply(t, s, groupG())
	disk.hang.Store(true)
	<-disk.waiting // the store is idle, so this call measures the free space
	mustApply(t, s, createGroup("other"))
	disk.wantReport(t)
}

func TestWatchdog_NoticesHungWriteDuringBootstrap(t *testing.T) {
	parallel(t)
	disk := newHangingDisk()
	cfg := disk.config(t)
	cfg.disk.free = nil // only writes hang
	disk.hang.Store(true)
	s, err := Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	disk.wantReport(t)
	if err := s.Close(); err != nil {
		t.Error(err)
	}
}

func TestWatchdog_NoticesHungWriteWhileRaftStarts(t *testing.T) {
	parallel(t)
	disk := newHangingDisk()
	s, err := Open(disk.config(t))
	if err != nil {
		t.Fatal(err)
	}
	disk.hang.Store(true)
	runUntilStarted(t, s)
	disk.wantReport(t)
}
