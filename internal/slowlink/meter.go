package slowlink

import (
	"sync"
	"time"

	"github.com/musterhq/muster/internal/pace"
)

// sample is the number of bytes over which a Meter takes the rate.
const sample = 16 << 10

// Meter watches traffic. The zero value is ready, and a nil Meter sees none. It is safe for concurrent use.
type Meter struct {
	mu    sync.Mutex
	bytes int       // of the current sample
	since time.Time // when that began
	busy  time.Time
	// shared is busy with the rate for each of the waiting.
	shared  time.Time
	waiting int
	backlog int
}

// Add counts bytes that have just passed.
func (m *Meter) Add(n int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.bytes += n; m.bytes < sample {
		return
	}
	now := time.Now()
	took, most := now.Sub(m.since), time.Duration(m.bytes)*time.Second/pace.LeastRate
	if took <= most {
		m.busy = now
	}
	if took <= most/time.Duration(max(1, m.waiting)) {
		m.shared = now
	}
	m.bytes, m.since = 0, now
}

// Busy returns when data last passed at pace.LeastRate; zero if it never has.
func (m *Meter) Busy() time.Time {
	if m == nil {
		return time.Time{}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.busy
}

// Await is AfterFunc for one of several waits that share the traffic: it is extended only while there is
// pace.LeastRate for each. The caller must call stop, and may do so repeatedly.
func (m *Meter) Await(timeout time.Duration, f func()) (stop func()) {
	if m == nil {
		m = &Meter{}
	}
	count := func(n int) time.Time {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.waiting += n
		return m.shared
	}
	count(1)
	t := AfterFunc(timeout, func() time.Time { return count(0) }, f)
	return sync.OnceFunc(func() { t.Stop(); count(-1) })
}

// Backlog adds to the bytes that are sent and not answered, and returns their sum.
func (m *Meter) Backlog(add int) int {
	if m == nil {
		return 0
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.backlog += add
	return m.backlog
}

// Timer is like that of [time.AfterFunc], but its time begins anew while a connection is busy. It is safe
// for concurrent use.
type Timer struct {
	timeout time.Duration

	mu    sync.Mutex
	began time.Time // zero while it is stopped
	timer *time.Timer
}

// AfterFunc calls f when the timeout has passed since now, and since the time that busy returns.
func AfterFunc(timeout time.Duration, busy func() time.Time, f func()) *Timer {
	t := &Timer{timeout: timeout, began: time.Now()}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.timer = time.AfterFunc(timeout, func() {
		if t.expired(busy()) {
			f()
		}
	})
	return t
}

// expired sets the timer again if it has not.
func (t *Timer) expired(busy time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.began.IsZero() {
		return false
	}
	left := time.Until(pace.Deadline(t.began, t.timeout, busy))
	if left > 0 {
		t.timer.Reset(left)
	}
	return left <= 0
}

// Restart begins the wait anew.
func (t *Timer) Restart() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.began = time.Now()
	t.timer.Reset(t.timeout)
}

// Stop ends the wait.
func (t *Timer) Stop() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.began = time.Time{}
	t.timer.Stop()
}
