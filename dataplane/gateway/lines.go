package gateway

import (
	"io"
	"log/slog"
	"maps"
	"sync"
	"time"
	"weak"
)

// lineWriter sends the records of logs or traces in the background, so that no request waits for their collector.
type lineWriter struct {
	out io.Writer
	log *slog.Logger

	writing sync.Mutex // held while out is written to

	mu      sync.Mutex
	held    []byte
	spare   []byte
	dropped int
	failing bool        // the last write failed
	timer   *time.Timer // runs flush
}

const (
	// lineDelay is how long a line is held, so that many are written at once.
	lineDelay = 100 * time.Millisecond
	// maxLines bounds what is held, in bytes. Further lines are dropped.
	maxLines = 4 << 20
)

func newLineWriter(out io.Writer, log *slog.Logger) *lineWriter {
	return &lineWriter{out: out, log: log}
}

// write adds a line.
func (l *lineWriter) write(line []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.held) >= maxLines {
		l.dropped++
		return
	}
	if len(l.held) == 0 {
		if l.timer == nil {
			l.timer = time.AfterFunc(lineDelay, l.flush)
		} else {
			l.timer.Reset(lineDelay)
		}
	}
	l.held = append(l.held, line...)
}

// flush writes what is held.
func (l *lineWriter) flush() {
	l.writing.Lock()
	defer l.writing.Unlock()
	l.mu.Lock()
	lines, dropped := l.held, l.dropped
	l.held, l.spare, l.dropped = l.spare[:0], nil, 0
	l.mu.Unlock()
	if len(lines) > 0 {
		_, err := l.out.Write(lines)
		if err != nil && !l.failing {
			l.log.Warn("logs or traces cannot be written, and are dropped", "error", err)
		}
		l.failing = err != nil
	}
	if dropped > 0 {
		l.log.Warn("logs or traces were dropped because their reader is too slow", "lines", dropped)
	}
	l.mu.Lock()
	l.spare = lines
	l.mu.Unlock()
}

// close writes the last lines.
func (l *lineWriter) close() {
	if l == nil {
		return
	}
	l.mu.Lock()
	if l.timer != nil {
		l.timer.Stop()
	}
	l.mu.Unlock()
	l.flush()
}

// writers write to collectors. Each lasts while a listener or a request refers to it, or the timer of
// its last lines does.
type writers struct {
	mu  sync.Mutex
	all map[any]weak.Pointer[lineWriter] // by what tells their targets apart
}

// get returns the writer of a target, which is out if there is none yet.
func (w *writers) get(target any, out io.Writer, log *slog.Logger) *lineWriter {
	w.mu.Lock()
	defer w.mu.Unlock()
	if l := w.all[target].Value(); l != nil {
		return l
	}
	if w.all == nil {
		w.all = map[any]weak.Pointer[lineWriter]{}
	}
	maps.DeleteFunc(w.all, func(_ any, l weak.Pointer[lineWriter]) bool { return l.Value() == nil })
	l := newLineWriter(out, log)
	w.all[target] = weak.Make(l)
	return l
}

func (w *writers) close() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, l := range w.all {
		l.Value().close()
	}
}
