package raftstore

import (
	"context"
	"sync"
	"time"
)

// watchdog ends the process when a write hangs. Raft's heartbeats bypass the disk, so a
// leader with a hung disk would keep leading without committing. Abandoning the write is
// no alternative: it could still reach the disk later, after newer ones.
//
// The watchdog must never touch the disk itself. On a network file system, even statfs hangs.
type watchdog struct {
	log   *logStore
	limit time.Duration
	fatal func(error)
}

const watchdogTick = 500 * time.Millisecond

// start watches the log's writes until stop is called.
func (w *watchdog) start() (stop func()) {
	if w.limit <= 0 {
		return func() {}
	}
	ticker := time.NewTicker(w.tick())
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { w.watch(ctx, ticker.C) })
	return func() {
		cancel()
		wg.Wait()
		ticker.Stop()
	}
}

func (w *watchdog) tick() time.Duration {
	return max(min(watchdogTick, w.limit/4), time.Millisecond)
}

// watch looks at the oldest write at each tick, until ctx ends or it has called fatal.
func (w *watchdog) watch(ctx context.Context, ticks <-chan time.Time) {
	last, resumed := time.Now(), time.Time{}
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticks:
		}
		now := time.Now()
		if now.Sub(last) > max(2*w.tick(), time.Second) {
			// The process itself was suspended, which says nothing about the disk.
			resumed = now
		}
		last = now
		oldest := w.log.inFlight.oldest()
		if oldest == nil {
			continue
		}
		since := oldest.since
		if since.Before(resumed) {
			since = resumed
		}
		if now.Sub(since) > w.limit {
			w.fatal(&DiskStalledError{oldest.op, now.Sub(oldest.since)})
			return
		}
	}
}
