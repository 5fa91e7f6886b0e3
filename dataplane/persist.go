package dataplane

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/musterhq/muster/internal/atomicfile"
	"github.com/musterhq/muster/internal/disk"
)

// saveRetryMax is the longest wait before a failed write to disk is repeated.
const saveRetryMax = 15 * time.Second

// unsaved is a state that could not be written to disk.
type unsaved struct {
	state    *State
	failures int // in a row
	retry    *time.Timer
}

// useCache prepares the cache, without touching the disk.
func (c *Client) useCache() (err error) {
	if c.cache, err = newCache(c.cfg.CacheDir, c.cfg.Group, c.cfg.CacheKey, c.log); err != nil {
		return err
	}
	c.cache.strict, c.cache.check = c.cfg.WriteAhead, c.checkCached
	c.files = c.disk.Files()
	return nil
}

// claimCache locks the group's files. A directory that cannot be created is a mistake in the configuration,
// unless the disk is at fault. A relay goes on in any case: it starts clients while it serves other groups, and
// a lock can only be that of its own last client of the group.
func (c *Client) claimCache() error {
	if err := os.MkdirAll(c.cfg.CacheDir, 0o700); err != nil && !c.cfg.WriteAhead && !atomicfile.IsDiskFault(err) {
		return fmt.Errorf("dataplane: cache: %w", err)
	}
	ofRelay := c.cfg.WriteAhead && c.cfg.Disk != nil
	if err := c.cache.claim(); errors.Is(err, ErrCacheInUse) && !ofRelay {
		return err
	} else if err != nil { // a full or read-only disk can still be read
		c.log.Error("cannot write to the cache directory; using its configuration without saving changes", "error", err)
	}
	return nil
}

// cached is what the cache has at the start.
type cached struct {
	state     *State // nil if there is none
	floor     version
	floorLost bool
}

// readCache claims and loads the cache. The time of a large cache does not count as a hung disk.
func (c *Client) readCache() (cached, error) {
	limit := disk.AtStart
	if c.cfg.Impatient || c.cache.unread.Load() {
		limit = disk.Patience
	}
	if err := c.files.Within(limit, c.claimCache); err != nil {
		return cached{}, err
	}
	return disk.Read(c.files, disk.AtStart, func() (cached, error) {
		state, _ := c.cache.load()
		return cached{state, c.cache.floor, c.cache.floorLost}, nil
	})
}

// persist saves a change of the configuration in service. A failure stops nothing: the write is
// repeated when saveDue says so, or replaced by that of the next change.
func (c *Client) persist(before, after *State, u *Update) {
	if c.cache == nil {
		return
	}
	after, gone := c.onDisk(after, u)
	if gone {
		u = nil // the update does not include this removal
	}
	c.writes++
	c.write(before, after, u)
}

// saveDue returns a channel that says when to call saveAgain; nil while the disk is up to date. The
// goroutine of Run selects on it wherever it may wait for long.
func (c *Client) saveDue() <-chan time.Time {
	if c.unsaved.state == nil {
		return nil
	}
	return c.unsaved.retry.C
}

// saveAgain repeats the write that failed last, if the disk is not up to date.
func (c *Client) saveAgain() {
	if s := c.unsaved.state; s != nil {
		c.write(nil, s, nil)
	}
}

// write makes an attempt at the client's newest write.
func (c *Client) write(before, after *State, u *Update) {
	started, number := time.Now(), c.writes
	w, err := disk.Read(c.files, disk.Patience, func() (CacheWritten, error) {
		w := c.cache.save(number, before, after, u)
		return w, w.Err
	})
	w.Took, w.Err = time.Since(started), err
	if ahead, ok := errors.AsType[aheadError](err); ok {
		c.floor = c.floor.Max(ahead.floor)
	}
	c.recordWrite(after, w)
}

// save is write for a client's numbered writes, of which a disk that hangs skips some and ends others late.
// Without u it writes everything.
func (c *cache) save(number uint64, before, after *State, u *Update) CacheWritten {
	if c.saved == number {
		return CacheWritten{}
	}
	if u == nil || c.saved != number-1 {
		c.dropJournal()
	}
	w := c.write(before, after, u)
	if w.Err == nil {
		c.saved = number
	}
	return w
}

// recordWrite publishes the result of a write, and schedules the next attempt after a failure.
func (c *Client) recordWrite(s *State, w CacheWritten) {
	failures := c.unsaved.failures
	c.unsaved = unsaved{}
	switch {
	case w.Err != nil:
		c.unsaved = unsaved{s, failures + 1, time.NewTimer(min(c.cfg.Timing.Retry<<min(failures, 10), saveRetryMax))}
		if failures == 0 {
			c.log.Error("cannot save the configuration on disk", "error", w.Err)
		}
	case failures > 0:
		c.log.Info("the configuration is on disk again", "epoch", s.Epoch(), "revision", s.Revision(), "failures", failures)
	}
	c.floorLost = c.floorLost && w.Err != nil
	c.mu.Lock()
	c.status.Unsaved = w.Err
	c.mu.Unlock()
	c.cfg.Hooks.cacheWritten(w)
}

// closeCache makes a last attempt to save. If the disk hangs, that happens when it returns.
func (c *Client) closeCache() {
	if c.cache == nil {
		return // a successor has it
	}
	c.saveAgain()
	last, number := c.unsaved.state, c.writes
	err := c.files.Close(func() error {
		var w CacheWritten
		if last != nil {
			w = c.cache.save(number, nil, last, nil)
		}
		return cmp.Or(c.cache.close(), w.Err)
	})
	if err != nil {
		c.log.Warn("cannot close the cache", "error", err)
	}
}
