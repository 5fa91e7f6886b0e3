package logqueue

import (
	"bytes"
	"errors"
)

var (
	errTooLong    = errors.New("a line is too long")
	errUnfinished = errors.New("a process has ended in the middle of a line")
)

// Splitter is an io.Writer for one output of another process. It passes on only whole lines, so that those of
// several outputs do not mix. It never waits or fails, and is not safe for concurrent use.
type Splitter struct {
	queue *Queue
	add   func(lines []byte)

	begun    []byte // the start of the next line
	skipping bool   // the next line is too long
}

// NewSplitter returns a Splitter that calls add, which must not keep its argument. The queue counts the lines
// that the Splitter drops.
func NewSplitter(q *Queue, add func(lines []byte)) *Splitter {
	return &Splitter{queue: q, add: add}
}

// Write implements io.Writer.
func (s *Splitter) Write(p []byte) (int, error) {
	rest := p
	if end := bytes.IndexByte(rest, '\n'); end >= 0 && (len(s.begun) > 0 || s.skipping) {
		if !s.skipping {
			s.add(append(s.begun, rest[:end+1]...))
		}
		s.begun, s.skipping, rest = s.begun[:0], false, rest[end+1:]
	}
	if end := bytes.LastIndexByte(rest, '\n'); end >= 0 {
		s.add(rest[:end+1])
		rest = rest[end+1:]
	}
	if !s.skipping {
		s.begun = append(s.begun, rest...)
	}
	if len(s.begun) > maxWaiting {
		s.begun, s.skipping = nil, true
		s.queue.drop(errTooLong)
	}
	return len(p), nil
}

// Close ends the output. A last line without a newline gets one, unless it is a cut JSON object, which is dropped.
func (s *Splitter) Close() {
	switch {
	case len(s.begun) == 0:
	case s.begun[0] == '{':
		s.queue.drop(errUnfinished)
	default:
		s.add(append(s.begun, '\n'))
	}
	s.begun = nil
}

// drop counts a line that has not reached the queue.
func (q *Queue) drop(cause error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.lose(1, cause)
}
