package quiet

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"sync"
	"time"
)

const (
	// interval is the least time between two equal records.
	interval = 10 * time.Minute
	// most bounds the records that are remembered; further ones are always logged.
	most = 32
)

// Log lowers a record that equals a recent one to the level debug. The zero value is ready. It is safe for concurrent use.
type Log struct {
	mu     sync.Mutex
	logged map[string]time.Time
}

// Warn logs a warning, unless it has recently.
func (l *Log) Warn(to *slog.Logger, message string, args ...any) {
	l.log(to, slog.LevelWarn, message, args)
}

// Error logs an error, unless it has recently.
func (l *Log) Error(to *slog.Logger, message string, args ...any) {
	l.log(to, slog.LevelError, message, args)
}

func (l *Log) log(to *slog.Logger, level slog.Level, message string, args []any) {
	if l.repeats(fmt.Sprint(message, args)) {
		level = slog.LevelDebug
	}
	to.Log(context.Background(), level, message, args...) //nolint:sloglint // callers pass constants
}

func (l *Log) repeats(record string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	maps.DeleteFunc(l.logged, func(_ string, at time.Time) bool { return time.Since(at) >= interval })
	_, again := l.logged[record]
	if l.logged == nil {
		l.logged = map[string]time.Time{}
	}
	if !again && len(l.logged) < most {
		l.logged[record] = time.Now()
	}
	return again
}

// Reset makes the next failure news. Call it after a success.
func (l *Log) Reset() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.logged = nil
}
