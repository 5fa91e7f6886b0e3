package raftstore

import (
	"sync"
	"time"
)

const (
	// clockTolerance is the largest step of the wall clock that is believed at once.
	clockTolerance = 5 * time.Second
	// clockDoubt is how long a larger step must last before it is believed.
	clockDoubt = 24 * time.Hour
	// maxAuditGap is the longest plausible time between the newest audit record and a start.
	maxAuditGap = 30 * 24 * time.Hour
)

// steadyClock tells the time by which records expire. After a step of the wall clock it continues with the monotonic
// clock, so that a wrong reading deletes nothing. Doubting a correct reading only delays deletions.
type steadyClock struct {
	start time.Time // the origin of the monotonic readings; read-only

	mu sync.Mutex
	// believed is the time at the monotonic reading believedAt; zero before the first reading.
	believed   time.Time
	believedAt time.Duration
}

// read returns the time for readings of the wall clock and the monotonic clock. recorded is the time of the newest
// audit record, or zero. It replaces an implausible first reading.
func (c *steadyClock) read(wall time.Time, monotonic time.Duration, recorded time.Time) time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.believed.IsZero() {
		c.believed, c.believedAt = wall, monotonic
		if !recorded.IsZero() && wall.Sub(recorded).Abs() > maxAuditGap {
			c.believed = recorded
		}
	}
	since := monotonic - c.believedAt
	if expected := c.believed.Add(since); wall.Sub(expected).Abs() > clockTolerance && since < clockDoubt {
		return expected
	}
	c.believed, c.believedAt = wall, monotonic
	return wall
}

// ClockLead returns how far the wall clock has jumped ahead, until the jump has lasted for a day; otherwise 0. Subtract
// it from the time before deleting anything for its age.
func (s *Store) ClockLead() time.Duration {
	if !s.ready.Load() {
		return 0
	}
	now := time.Now().Round(0)
	return max(now.Sub(s.steadyNow()), 0)
}

// steadyNow reads the steady clock. The state must be current.
func (s *Store) steadyNow() time.Time {
	var recorded time.Time
	for batch := range s.State().Audit() {
		recorded = time.Unix(0, int64(batch.GetPosition()))
		break
	}
	now := time.Now()
	return s.clock.read(now.Round(0), now.Sub(s.clock.start), recorded)
}
