package sleep

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestSleep_EndsWithTheFirstEvent(t *testing.T) {
	const never = time.Hour
	for name, c := range map[string]struct {
		d, ctxEnds, interrupted, took time.Duration
		want                          bool
	}{
		"time passes":           {time.Second, never, never, time.Second, true},
		"context ends":          {time.Minute, time.Second, never, time.Second, false},
		"interrupted":           {time.Minute, never, time.Second, time.Second, false},
		"negative duration":     {-time.Second, never, never, 0, true},
		"zero after the ending": {0, 0, never, 0, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				for range 20 { // select chooses at random
					ctx, cancel := context.WithTimeout(t.Context(), c.ctxEnds)
					interrupt, stop := context.WithTimeout(t.Context(), c.interrupted)
					start := time.Now()
					if got := Interruptible(ctx, c.d, interrupt.Done()); got != c.want || time.Since(start) != c.took {
						t.Errorf("got %t after %s, want %t after %s", got, time.Since(start), c.want, c.took)
					}
					cancel()
					stop()
				}
			})
		})
	}
}
