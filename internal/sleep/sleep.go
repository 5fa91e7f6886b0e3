package sleep

import (
	"context"
	"time"
)

// For waits until d has passed or ctx ends, and reports whether ctx is still live. If d is not positive, it
// does not wait.
func For(ctx context.Context, d time.Duration) bool { return Interruptible(ctx, d, nil) }

// Interruptible is like [For], but also returns false as soon as interrupt is closed.
func Interruptible(ctx context.Context, d time.Duration, interrupt <-chan struct{}) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return ctx.Err() == nil
	case <-ctx.Done():
	case <-interrupt:
	}
	return false
}
