package disk

import (
	"io"
	"sync"
)

// maxBacklog bounds the bytes that a Log keeps while its destination hangs.
const maxBacklog = 1 << 20

// Log is a writer for a process's own log, which may lead to a disk that hangs, directly or through a pipe. Write
// waits for the destination only while it responds. Log is safe for concurrent use.
type Log struct {
	to     io.Writer
	report func(lost int)
	files  *Files

	mu      sync.Mutex
	backlog []byte
	lost    int
}

// NewLog returns a Log that writes to a destination. When that returns from a hang, report gets the number of
// bytes that did not fit into the backlog, if any. It must not write to the Log.
func NewLog(to io.Writer, report func(lost int)) *Log {
	return &Log{to: to, report: report, files: New("the log").Files()}
}

// Write never fails, since there is nowhere to report a failure.
func (l *Log) Write(p []byte) (int, error) {
	l.mu.Lock()
	if len(l.backlog) < maxBacklog {
		l.backlog = append(l.backlog, p...)
	} else {
		l.lost += len(p)
	}
	l.mu.Unlock()
	_ = l.files.Do(l.flush)
	return len(p), nil
}

func (l *Log) flush() error {
	l.mu.Lock()
	text, lost := l.backlog, l.lost
	l.backlog, l.lost = nil, 0
	l.mu.Unlock()
	_, err := l.to.Write(text)
	if lost > 0 {
		l.report(lost)
	}
	return err
}
