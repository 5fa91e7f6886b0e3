package raftstore

import (
	"context"
	"fmt"
	"sync/atomic"
	"syscall"
	"time"
)

// spaceMonitor measures the free space of the data directory, so that writes are refused before the disk is full.
type spaceMonitor struct {
	dir   string
	log   *logStore
	free  func(dir string) (uint64, error)
	floor int64
	full  atomic.Pointer[DiskFullError]
}

const spaceInterval = 500 * time.Millisecond

// run measures until ctx ends.
func (m *spaceMonitor) run(ctx context.Context) {
	ticker := time.NewTicker(spaceInterval)
	defer ticker.Stop()
	for {
		m.measure()
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
	}
}

// measure checks the free space.
func (m *spaceMonitor) measure() {
	if m.floor < 0 {
		return
	}
	free, err := m.free(m.dir)
	m.log.spent.Store(err == nil && free < uint64(m.floor)/8)
	if err == nil && free < uint64(m.floor) {
		m.full.Store(&DiskFullError{Dir: m.dir, Free: free, Floor: uint64(m.floor)})
		return
	}
	m.full.Store(nil)
}

// check returns a *DiskFullError while writes must be refused.
func (m *spaceMonitor) check() error {
	if full := m.full.Load(); full != nil {
		return full
	}
	return nil
}

// explain adds a full disk to the error of a wait, which may be nil. The disk comes first, because it is the likely cause: a server
// without space neither stores changes nor stands for election.
func (m *spaceMonitor) explain(err error) error {
	if full := m.check(); full != nil && err != nil {
		return fmt.Errorf("%w; %w", full, err)
	}
	return err
}

func freeBytes(dir string) (uint64, error) {
	var st syscall.Statfs_t
	if err := syscall.Statfs(dir, &st); err != nil {
		return 0, err
	}
	return st.Bavail * uint64(st.Bsize), nil
}
