package slowlink

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/internal/pace"
)

func TestAfterFunc_WaitsWhileDataPasses(t *testing.T) {
	const timeout = 10 * time.Second
	for name, c := range map[string]struct {
		rate        int // bytes a second
		lasts       time.Duration
		least, most time.Duration
	}{
		"silence":        {0, time.Minute, timeout, timeout},
		"a trickle":      {pace.LeastRate / 2, time.Minute, timeout, timeout},
		"the least rate": {pace.LeastRate, time.Minute, time.Minute, time.Minute + timeout},
		"256 kbit/s":     {32_000, 10 * time.Minute, 10 * time.Minute, 10*time.Minute + timeout},
		"no end":         {32_000, 2 * time.Hour, time.Hour, time.Hour + timeout},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var m Meter
				began, fired := time.Now(), make(chan time.Duration, 1)
				AfterFunc(timeout, m.Busy, func() { fired <- time.Since(began) })
				for time.Since(began) < c.lasts {
					m.Add(c.rate / 4)
					time.Sleep(time.Second / 4)
				}
				if got := <-fired; got < c.least || got > c.most {
					t.Errorf("fired after %s, want %s to %s", got, c.least, c.most)
				}
			})
		})
	}
}

func TestAwait_NeedsTheRateForEachWait(t *testing.T) {
	for waits, want := range map[int]int32{1: 0, 4: 0, 1000: 1000} {
		synctest.Test(t, func(t *testing.T) {
			var m Meter
			var fired atomic.Int32
			for range waits {
				defer m.Await(10*time.Second, func() { fired.Add(1) })()
			}
			for range 60 {
				m.Add(32_000)
				time.Sleep(time.Second)
			}
			if got := fired.Load(); got != want {
				t.Errorf("%d of %d waits have ended, want %d", got, waits, want)
			}
		})
	}
}
