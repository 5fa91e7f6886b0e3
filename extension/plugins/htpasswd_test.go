package plugins

import (
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// slowHash matches the password "right", and takes a second.
type slowHash struct{ computed atomic.Int32 }

func (h *slowHash) MatchesPassword(password string) bool {
	h.computed.Add(1)
	time.Sleep(time.Second)
	return password == "right"
}

func TestHtpasswdAuth_FloodIsBoundedAndSparesOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		shared := &passwords{hashing: make(chan struct{}, 1), verified: newStore[struct{}](1 << 20)}
		flooded, other := &htpasswdAuth{passwords: shared}, &htpasswdAuth{passwords: shared}
		if flooded.prepare() != nil || other.prepare() != nil {
			t.Fatal("an empty configuration is refused")
		}
		hash := &slowHash{}
		ann, bob := htpasswdUser{hash, "a"}, htpasswdUser{&slowHash{}, "b"}
		check := func(p *htpasswdAuth, user htpasswdUser, password string, want int, within time.Duration) {
			t.Helper()
			began := time.Now()
			if got := p.verify(t.Context(), user, password); got != want || time.Since(began) > within {
				t.Errorf("%s: %d after %v, want %d within %v", password, got, time.Since(began), want, within)
			}
		}
		check(flooded, ann, "right", http.StatusOK, time.Second)

		statuses := make(chan int)
		for range maxWaiting {
			go func() { statuses <- flooded.verify(t.Context(), ann, "wrong") }()
		}
		synctest.Wait()
		check(flooded, ann, "one too many", http.StatusServiceUnavailable, 0)
		check(flooded, ann, "right", http.StatusOK, 0)
		check(other, bob, "right", http.StatusOK, 2*time.Second)
		for range maxWaiting {
			if status := <-statuses; status == http.StatusOK {
				t.Error("a wrong password was admitted")
			}
		}
		if n := hash.computed.Load(); n > int32(maxWait/time.Second)+1 {
			t.Errorf("%d hashes were computed within %v", n, maxWait)
		}
		check(flooded, ann, "wrong", http.StatusUnauthorized, time.Second)
	})
}
