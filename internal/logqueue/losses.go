package logqueue

import (
	"errors"
	"syscall"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/wire"
)

const (
	// A destination is listed as failing for settleTime after its last loss if it has taken lines since, and
	// otherwise for expiry: it may no longer be used.
	settleTime = time.Minute
	expiry     = 5 * time.Minute
	// statusInterval is how often the status of a failing destination changes, because each change is sent to the servers.
	statusInterval = 10 * time.Second
	// logInterval is how often the process's own log mentions the losses of a queue.
	logInterval = time.Minute
)

var errBehind = errors.New("its reader or disk does not keep up")

// losses is what a queue has dropped. The queue's lock guards it.
type losses struct {
	lines     uint64
	cause     error     // of the last loss
	last      time.Time // of the last loss
	since     time.Time // of the first loss after a time without any
	recovered bool      // lines have been written since the last loss

	logTimer *time.Timer // nil unless there are losses that the log does not have yet
	loggedAt time.Time

	status   *musterv1.FailingDependency // nil unless the destination is failing
	statusAt time.Time
}

// lose counts dropped lines. The lock must be held.
func (q *Queue) lose(lines int, cause error) {
	if lines == 0 {
		return
	}
	now, l := time.Now(), &q.losses
	if !l.recent(now) {
		l.since = now
	}
	l.lines += uint64(lines)
	l.cause, l.last, l.recovered = cause, now, false
	if l.logTimer == nil {
		l.logTimer = time.AfterFunc(l.loggedAt.Add(logInterval).Sub(now), q.logLosses)
	}
}

func (l *losses) recent(now time.Time) bool {
	if l.recovered {
		return now.Sub(l.last) < settleTime
	}
	return now.Sub(l.last) < expiry
}

// Dropped returns how many lines the queue has dropped.
func (q *Queue) Dropped() uint64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.losses.lines
}

// logLosses logs the losses, if there are new ones.
func (q *Queue) logLosses() {
	q.mu.Lock()
	l := q.losses
	due := l.logTimer != nil
	if due {
		l.logTimer.Stop()
		q.losses.logTimer, q.losses.loggedAt = nil, time.Now()
	}
	q.mu.Unlock()
	if log := q.set.log.Load(); due && log != nil {
		log.Warn("log lines were dropped", "destination", q.name, "total", l.lines, "error", l.cause)
	}
}

// failing describes the destination while it stalls or has lost lines recently, and otherwise returns nil.
// The caller must not change the result.
func (q *Queue) failing() *musterv1.FailingDependency {
	q.mu.Lock()
	defer q.mu.Unlock()
	now, l := time.Now(), &q.losses
	since, cause := q.stalledSince(now), errBehind
	if l.recent(now) {
		since, cause = l.since, l.cause
	}
	switch {
	case since.IsZero():
		l.status = nil
	case l.status == nil:
		l.status, l.statusAt = q.describe(timestamppb.New(since), cause), now
	case now.Sub(l.statusAt) >= statusInterval:
		l.status, l.statusAt = q.describe(l.status.GetSince(), cause), now
	}
	return l.status
}

// describe leaves the file out of the cause: a rollout takes a changed cause for a new failure. The lock must be held.
func (q *Queue) describe(since *timestamppb.Timestamp, cause error) *musterv1.FailingDependency {
	if errno, ok := errors.AsType[syscall.Errno](cause); ok {
		cause = errno
	}
	return &musterv1.FailingDependency{Kind: wire.FailingLog, Address: q.name, Cause: cause.Error(), Since: since, DroppedLines: q.losses.lines}
}

// stalledSince returns when a stalled write began, or zero if there is none. The lock must be held.
func (q *Queue) stalledSince(now time.Time) time.Time {
	for _, b := range q.backlogs {
		if !b.writing.IsZero() && now.Sub(b.writing) >= stallTime {
			return b.writing
		}
	}
	return time.Time{}
}
