package testwait

import (
	"testing"
	"time"
)

const (
	// timeout is long enough for a busy machine. Only a test that fails takes this long.
	timeout = 2 * time.Minute
	// The pause grows with the wait, so that long waits leave the CPU to other tests.
	minPause, maxPause = 2 * time.Millisecond, 20 * time.Millisecond
)

// Until calls ok every 2 to 20 ms until it returns true, and fails the test after two minutes. what describes the
// condition. Call it from the test's goroutine.
func Until(t testing.TB, what string, ok func() bool) {
	t.Helper()
	for began := time.Now(); !ok(); time.Sleep(min(minPause+time.Since(began)/20, maxPause)) {
		if time.Since(began) > timeout {
			t.Fatalf("timed out waiting for: %s", what)
		}
	}
}
