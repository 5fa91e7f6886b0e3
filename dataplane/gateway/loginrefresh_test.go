package gateway

import (
	"context"
	"errors"
	"math"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/internal/openid"
)

func lastingSession() (*session, error) { return &session{expires: math.MaxInt64}, nil }

func TestSharedRefreshes_AFailedCall(t *testing.T) {
	for _, c := range []struct {
		name    string
		failure error
		retries int
	}{
		{"is repeated once for all after a timeout", context.DeadlineExceeded, 1},
		{"is not repeated after a refusal", &openid.StatusError{Status: http.StatusBadRequest}, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, hanging, retries := newSharedRefreshes(), make(chan struct{}), 0
				var requests sync.WaitGroup
				requests.Go(func() {
					_, _ = r.share(t.Context(), refreshKey{1}, time.Now, func() (*session, error) { <-hanging; return nil, c.failure })
				})
				synctest.Wait()
				for range 5 {
					requests.Go(func() {
						_, err := r.share(t.Context(), refreshKey{1}, time.Now, func() (*session, error) { retries++; return lastingSession() })
						if (err == nil) != (c.retries > 0) {
							t.Errorf("a waiting request got %v", err)
						}
					})
				}
				synctest.Wait()
				if _, err := r.share(t.Context(), refreshKey{2}, time.Now, lastingSession); err != nil {
					t.Errorf("another token got %v", err)
				}
				left, leave := context.WithCancel(t.Context())
				leave()
				if _, err := r.share(left, refreshKey{1}, time.Now, lastingSession); !errors.Is(err, context.Canceled) {
					t.Errorf("a client that has left got %v", err)
				}
				close(hanging)
				requests.Wait()
				if retries != c.retries || len(r.running) > 0 {
					t.Errorf("%d retries, want %d; %d calls remain", retries, c.retries, len(r.running))
				}
			})
		})
	}
}

func TestSharedRefreshes_KeepsFewResultsBriefly(t *testing.T) {
	r, at := newSharedRefreshes(), time.Unix(1000, 0)
	now := func() time.Time { return at }
	for i := range 2 * maxRefreshResults {
		_, _ = r.share(t.Context(), refreshKey{byte(i), byte(i >> 8)}, now, lastingSession)
	}
	if r.results.Len() != maxRefreshResults {
		t.Errorf("%d results are kept", r.results.Len())
	}
	at = at.Add(refreshReuse)
	_, _ = r.share(t.Context(), refreshKey{}, now, func() (*session, error) { return &session{expires: at.Unix() + 2}, nil })
	if r.results.Len() != 1 {
		t.Errorf("%d results are kept after their time", r.results.Len())
	}
	at = at.Add(2 * time.Second)
	if s, _ := r.share(t.Context(), refreshKey{}, now, lastingSession); s.expires <= at.Unix() {
		t.Error("an expired session was shared")
	}
}
