package logqueue

import (
	"bytes"
	"sync"
	"time"
)

const (
	// maxWaiting bounds the bytes that wait for one stream or file, besides those that are being written.
	maxWaiting = 4 << 20
	// maxMemory bounds the memory of all files of a queue. Above half of it, fairWaiting replaces maxWaiting, so that
	// stalled files leave room for the others.
	maxMemory   = 32 << 20
	fairWaiting = 256 << 10
	// backlogCost is the memory of a backlog without its lines, which is mostly the stack of its goroutine.
	backlogCost = 4 << 10

	// Lines are written when they have waited for batchDelay, or have reached batchSize.
	batchDelay = 100 * time.Millisecond
	batchSize  = 64 << 10

	// stallTime is how long a write of batchSize may take before its destination counts as stalled.
	stallTime = 3 * time.Second
	// Write waits for at most maxWait at a time, and for at most one part in waitShare of all time.
	maxWait   = 50 * time.Millisecond
	waitShare = 100
)

// destination takes the lines of a queue. Calls for different files may be concurrent.
type destination interface {
	// write returns how many bytes it has accepted, which are whole lines.
	write(file string, lines []byte) (int, error)
}

// Queue holds the lines for a stream, or for the files of a directory. It is safe for concurrent use.
type Queue struct {
	name string
	to   destination
	set  *Set

	mu        sync.Mutex
	backlogs  map[string]*backlog // by file
	memory    int                 // of all backlogs
	spare     []byte              // an empty buffer for the next backlog
	waitsPaid time.Time           // when the waits of Write so far have been made up for
	losses    losses
}

// backlog is the lines of one file that have not been written. It exists only while there are any.
type backlog struct {
	lines   []byte        // those that wait
	batch   []byte        // those that are being written
	rest    []byte        // the end of batch, from the running write on; nil if Flush has given up
	timer   *time.Timer   // starts the goroutine that writes
	writing time.Time     // when the running write began; zero before the first
	done    chan struct{} // closed when nothing is left
}

// hurry starts writing without the rest of batchDelay.
func (b *backlog) hurry() {
	if b.timer.Stop() {
		b.timer.Reset(0)
	}
}

// Add copies whole lines into the queue, or drops them. It never waits. For a stream, file is empty.
func (q *Queue) Add(file string, lines []byte) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.add(file, lines)
}

// Write is Add for a process's own messages to a stream. It waits briefly for a destination that keeps up, so that
// they are not lost if the process then crashes. It never fails.
func (q *Queue) Write(lines []byte) (int, error) {
	began := time.Now()
	q.mu.Lock()
	idle := q.backlogs[""] == nil
	b := q.add("", lines)
	limit := maxWait - max(q.waitsPaid.Sub(began), 0)/waitShare
	if b != nil {
		b.hurry()
	}
	q.mu.Unlock()
	if b == nil || !idle || limit <= 0 {
		return len(lines), nil
	}

	b.await(began.Add(limit))
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.waitsPaid.Before(began) {
		q.waitsPaid = began
	}
	q.waitsPaid = q.waitsPaid.Add(min(time.Since(began), limit) * waitShare)
	return len(lines), nil
}

// add returns the backlog that has taken the lines, or nil. The lock must be held.
func (q *Queue) add(file string, lines []byte) *backlog {
	if len(lines) == 0 {
		return nil
	}
	b, limit := q.backlogs[file], maxWaiting
	if q.memory >= maxMemory/2 {
		limit = fairWaiting
	}
	if q.memory >= maxMemory || (b != nil && len(b.lines) >= limit) {
		q.lose(countLines(lines), errBehind)
		return nil
	}
	if b == nil {
		b = &backlog{lines: q.spare, done: make(chan struct{})}
		b.timer = time.AfterFunc(batchDelay, func() { q.drain(file, b) })
		q.backlogs[file], q.spare = b, nil
		q.memory += backlogCost + cap(b.lines)
	}
	q.memory -= cap(b.lines)
	b.lines = append(b.lines, lines...)
	q.memory += cap(b.lines)
	if len(b.lines) >= batchSize && b.writing.IsZero() {
		b.hurry()
	}
	return b
}

// drain writes a backlog until it is empty, and removes it.
func (q *Queue) drain(file string, b *backlog) {
	defer close(b.done)
	for part := q.next(file, b); part != nil; part = q.next(file, b) {
		n, err := q.to.write(file, part)
		q.finish(b, part, n, err)
	}
}

// next returns the lines for the next write. If there are none, it removes the backlog and returns nil.
func (q *Queue) next(file string, b *backlog) []byte {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(b.rest) == 0 {
		q.memory -= cap(b.batch)
		if b.batch != nil && cap(b.batch) <= fairWaiting {
			q.spare = b.batch[:0]
		}
		b.batch, b.rest, b.lines = b.lines, b.lines, nil
	}
	if b.batch == nil {
		delete(q.backlogs, file)
		q.memory -= backlogCost
		return nil
	}
	b.writing = time.Now()
	return firstLines(b.rest, batchSize)
}

// finish records that the destination has accepted n bytes of a write.
func (q *Queue) finish(b *backlog, part []byte, n int, err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if b.rest == nil {
		return // discard has counted them
	}
	b.rest = b.rest[len(part):]
	if err != nil {
		q.lose(countLines(part[n:]), err)
		return
	}
	q.losses.recovered = true
}

// Flush writes the waiting lines. It gives up on a destination that has stalled, and returns within stallTime.
func (q *Queue) Flush() {
	now := time.Now()
	deadlines := map[*backlog]time.Time{}
	q.mu.Lock()
	for _, b := range q.backlogs {
		b.hurry()
		deadlines[b] = now.Add(stallTime)
		if !b.writing.IsZero() {
			deadlines[b] = b.writing.Add(stallTime)
		}
	}
	q.mu.Unlock()
	for b, deadline := range deadlines {
		if !b.await(deadline) {
			q.discard(b)
		}
	}
	q.logLosses()
}

// await reports whether the backlog was finished before a deadline.
func (b *backlog) await(deadline time.Time) bool {
	timer := time.NewTimer(time.Until(deadline))
	defer timer.Stop()
	select {
	case <-b.done:
		return true
	case <-timer.C:
		return false
	}
}

// discard drops the lines of a backlog. It counts all those of the running write, although some may have arrived.
func (q *Queue) discard(b *backlog) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.lose(countLines(b.rest)+countLines(b.lines), errBehind)
	q.memory -= cap(b.lines)
	b.rest, b.lines = nil, nil
}

// countLines counts a last line without a newline too.
func countLines(text []byte) int {
	if len(text) == 0 {
		return 0
	}
	return 1 + bytes.Count(text[:len(text)-1], []byte{'\n'})
}
