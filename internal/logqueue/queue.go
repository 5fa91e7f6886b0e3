package logqueue

import (
	"bytes"
	"sync"
	"time"
)

const (
	// maxWaiting bounds the bytes that wait for one stream or file, besides those that are being written.
	maxWaiting = 4 << 20
	// maxMemory bounds the memory of all files of a queue.
	maxMemory = 32 << 20
	// backlogCost is the memory of a backlog without its lines, which is mostly the stack of its goroutine.
	backlogCost = 4 << 10
	// maxWrites bounds the concurrent writes of a queue, and so the threads that a hung disk can block.
	maxWrites = 16

	// Lines are written when they have waited for batchDelay, or have reached batchSize.
	batchDelay = 100 * time.Millisecond
	batchSize  = 64 << 10

	// stallTime is how long a batch may take before its destination counts as stalled.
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
	name   string
	to     destination
	set    *Set
	writes chan struct{} // has an element for each running write

	mu        sync.Mutex
	backlogs  map[string]*backlog // by file
	memory    int                 // of all backlogs
	spare     []byte              // an empty buffer for the next backlog
	waitsPaid time.Time           // when the waits of Write so far have been made up for
	losses    losses
}

// backlog is the lines of one file that have not been written. It exists only while there are any.
type backlog struct {
	lines   []byte
	timer   *time.Timer   // starts the goroutine that writes them
	writing time.Time     // when the current batch was taken; zero before the first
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
	b := q.backlogs[file]
	if q.memory >= maxMemory || (b != nil && len(b.lines) >= maxWaiting) {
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
	for batch := q.take(file, b); batch != nil; batch = q.take(file, b) {
		q.writes <- struct{}{}
		n, err := q.to.write(file, batch)
		<-q.writes

		q.mu.Lock()
		q.memory -= cap(batch)
		if err == nil {
			q.losses.recovered = true
		} else {
			q.lose(countLines(batch[n:]), err)
		}
		if cap(batch) <= 4*batchSize {
			q.spare = batch[:0]
		}
		q.mu.Unlock()
	}
}

// take returns the lines of a backlog. If it has none, take removes it and returns nil.
func (q *Queue) take(file string, b *backlog) []byte {
	q.mu.Lock()
	defer q.mu.Unlock()
	batch := b.lines
	b.lines, b.writing = nil, time.Now()
	if batch == nil {
		delete(q.backlogs, file)
		q.memory -= backlogCost
	}
	return batch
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

// discard drops the lines of a backlog that are not being written.
func (q *Queue) discard(b *backlog) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.lose(countLines(b.lines), errBehind)
	q.memory -= cap(b.lines)
	b.lines = nil
}

// countLines counts a last line without a newline too.
func countLines(text []byte) int {
	if len(text) == 0 {
		return 0
	}
	return 1 + bytes.Count(text[:len(text)-1], []byte{'\n'})
}
