package code

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/musterhq/muster/internal/sleep"
)

// droppedLines counts the lines that code has logged above its limit, until the log has said so.
type droppedLines struct {
	mu     sync.Mutex
	counts map[*use]int
	// pending has a value while counts is not empty.
	pending chan struct{}
}

func newDroppedLines() *droppedLines {
	return &droppedLines{counts: map[*use]int{}, pending: make(chan struct{}, 1)}
}

func (d *droppedLines) add(u *use) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.counts[u]++
	select {
	case d.pending <- struct{}{}:
	default:
	}
}

// report logs the counts at most once a second, and when ctx ends.
func (d *droppedLines) report(ctx context.Context, logger *slog.Logger) {
	for ctx.Err() == nil {
		select {
		case <-d.pending:
			sleep.For(ctx, time.Second)
		case <-ctx.Done():
		}
		d.mu.Lock()
		counts := d.counts
		d.counts = map[*use]int{}
		d.mu.Unlock()
		for u, lines := range counts {
			logger.Warn("Lua code logged too fast, and lines were dropped", "plugin", u.Plugin, "object", u.Object, "dropped", lines, "lines_per_second", linesPerSecond)
		}
	}
}
