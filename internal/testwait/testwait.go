package testwait

import (
	"testing"
	"time"
)

const (
	// timeout is long enough for a busy machine. Only a test that fails takes this long.
	timeout  = 2 * time.Minute
	interval = 2 * time.Millisecond
)

// Until calls ok every 2 ms until it returns true, and fails the test after two minutes. what describes the
// condition. Call it from the test's goroutine.
func Until(t testing.TB, what string, ok func() bool) {
	t.Helper()
	for deadline := time.Now().Add(timeout); !ok(); time.Sleep(interval) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting for: %s", what)
		}
	}
}
