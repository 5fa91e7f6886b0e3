package disk

import (
	"errors"
	"io/fs"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

func TestFiles_AHungDiskDelaysOnceAndCatchesUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, back := New("/data"), make(chan struct{})
		var ran, written atomic.Int64
		write := func(n int64) func() error {
			return func() error { <-back; ran.Add(1); written.Store(n); return nil }
		}
		f, began := d.Files(), time.Now()
		for n := range int64(1000) {
			if err := f.Do(write(n)); !errors.Is(err, ErrHung) {
				t.Fatalf("write %d: %v", n, err)
			}
		}
		if took := time.Since(began); took != Patience {
			t.Errorf("the writes took %s", took)
		}
		if got := d.Failing(); len(got) != 1 || got[0].GetAddress() != "/data" || !errors.Is(f.Err(), ErrHung) {
			t.Errorf("failing: %v, %v", got, f.Err())
		}
		close(back)
		synctest.Wait()
		if ran.Load() != 2 || written.Load() != 999 || f.Err() != nil || d.Failing() != nil {
			t.Errorf("%d writes, the last of %d; %v, %v", ran.Load(), written.Load(), f.Err(), d.Failing())
		}
	})
}

func TestDisk_FilesThatComeAndGoDuringAHangLeaveNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, back := New("/data"), make(chan struct{})
		defer close(back)
		hang := func() error { <-back; return nil }
		for range 1000 {
			f := d.Files()
			_ = f.Do(hang)
			synctest.Wait()
			_ = f.Close(hang)
		}
		d.mu.Lock()
		defer d.mu.Unlock()
		if d.workers != workers || len(d.queue) != 0 {
			t.Errorf("%d goroutines, and %d operations wait", d.workers, len(d.queue))
		}
	})
}

func TestDisk_ManyQuickOperationsAreNoHang(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, errs := New("/data"), make(chan error)
		for range 10 * workers {
			go func() { errs <- d.Files().Do(func() error { time.Sleep(Patience / 2); return nil }) }()
		}
		for range 10 * workers {
			if err := <-errs; err != nil {
				t.Error(err)
			}
		}
	})
}

func TestDisk_FailingNamesNoFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := New("/data")
		f := d.Files()
		_ = f.Do(func() error { return &fs.PathError{Op: "write", Path: "/data/tenant.1.base", Err: syscall.ENOSPC} })
		if got := d.Failing(); len(got) != 1 || got[0].GetCause() != syscall.ENOSPC.Error() {
			t.Errorf("failing: %v", got)
		}
		if err := f.Do(func() error { return nil }); err != nil || d.Failing() != nil {
			t.Errorf("after a success: %v, %v", err, d.Failing())
		}
	})
}
