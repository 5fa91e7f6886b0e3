package dataplane

import (
	"fmt"
	"os"
	"time"

	"github.com/musterhq/muster/internal/atomicfile"
)

// saveRetryMax is the longest wait before a failed write to disk is repeated.
const saveRetryMax = 15 * time.Second

// unsaved is a state that could not be written to disk.
type unsaved struct {
	state    *State
	failures int // in a row
	retry    *time.Timer
}

// useCache opens CacheDir. A directory that cannot be created is a mistake in the configuration,
// unless the disk is at fault. A WriteAhead client goes on in any case: a relay starts clients
// while it serves other groups.
func (c *Client) useCache() (err error) {
	if err := os.MkdirAll(c.cfg.CacheDir, 0o700); err != nil && !c.cfg.WriteAhead && !atomicfile.IsDiskFault(err) {
		return fmt.Errorf("dataplane: cache: %w", err)
	}
	if c.cache, err = openCache(c.cfg.CacheDir, c.cfg.Group, c.cfg.CacheKey, c.log); err != nil {
		return err
	}
	if c.cfg.WriteAhead {
		c.cache.strict, c.cache.check = true, c.checkCached
	}
	return nil
}

// persist saves a change of the configuration in service. A failure stops nothing: the write is
// repeated when saveDue says so, or replaced by that of the next change.
func (c *Client) persist(before, after *State, u *Update) {
	if c.cache == nil {
		return
	}
	after, gone := c.onDisk(after, u)
	if gone {
		c.cache.dropJournal() // the update does not include this removal: write everything
	}
	w := c.cache.write(before, after, u)
	if w.Err != nil {
		c.log.Error("cannot save the configuration on disk", "error", w.Err)
	}
	c.recordWrite(after, w)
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
		c.recordWrite(s, c.cache.write(nil, s, nil))
	}
}

// recordWrite publishes the result of a write, and schedules the next attempt after a failure.
func (c *Client) recordWrite(s *State, w CacheWritten) {
	failures := c.unsaved.failures
	c.unsaved = unsaved{}
	if w.Err != nil {
		c.unsaved = unsaved{s, failures + 1, time.NewTimer(min(c.cfg.Timing.Retry<<min(failures, 10), saveRetryMax))}
	} else if failures > 0 {
		c.log.Info("the configuration is on disk again", "epoch", s.Epoch(), "revision", s.Revision(), "failures", failures)
	}
	c.mu.Lock()
	c.status.Unsaved = w.Err
	c.mu.Unlock()
	c.cfg.Hooks.cacheWritten(w)
}

func (c *Client) closeCache() {
	c.saveAgain()
	if err := c.cache.close(); err != nil {
		c.log.Warn("cannot close the cache", "error", err)
	}
}
