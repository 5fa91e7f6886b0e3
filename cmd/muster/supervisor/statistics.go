package supervisor

import (
	"context"
	"net/http"
	"net/http/httputil"
	"net/url"
	"sync"
	"time"

	"github.com/musterhq/muster/internal/sleep"
)

// A flush merges Envoy's histograms, exports those of rollouts and watches, and counts toward eviction. It visits every
// statistic. With Config.FlushOnAdmin, Envoy has no timer for it, and flushes after each request for /stats instead.
const (
	// flushInterval is Envoy's default stats_flush_interval.
	flushInterval = 5 * time.Second
	// mergeTime is how long Envoy's workers get to hand over their histograms.
	mergeTime = 50 * time.Millisecond
)

// stats returns the statistics of a type whose names match a regular expression.
func (s *Supervisor) stats(ctx context.Context, kind, filter string) (string, error) {
	s.flushed.Store(new(time.Now()))
	body, err := s.admin.do(ctx, http.MethodGet, "/stats?usedonly&type="+kind+"&filter="+url.QueryEscape(filter))
	return string(body), err
}

// untilFlush returns how long the last flush stays current.
func (s *Supervisor) untilFlush() time.Duration {
	return time.Until(s.flushed.Load().Add(flushInterval))
}

func (s *Supervisor) flush(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, adminTimeout)
	defer cancel()
	_, _ = s.stats(ctx, "TextReadouts", "^$") // the other calls report an Envoy that does not respond
}

// flushWhileWanted takes the place of Envoy's timer during rollouts and watches, and while the group has request
// metrics, whose idle time Envoy counts in flushes. It returns a function that stops it.
func (s *Supervisor) flushWhileWanted(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx)) // Envoy serves while it drains
	var task sync.WaitGroup
	task.Go(func() {
		var metrics metricsTracker
		var wanted bool
		for pause := flushInterval; s.cfg.FlushOnAdmin && sleep.For(ctx, pause); {
			if pause = s.untilFlush(); pause > 0 {
				continue
			}
			before := wanted // one more flush takes the last requests, which would otherwise count for the next rollout
			snap, counts := s.cfg.Served()
			if wanted = (snap != nil && metrics.enabledIn(snap)) || counts; wanted || before {
				s.flush(ctx)
			} else {
				pause = flushInterval
			}
		}
	})
	return func() { cancel(); task.Wait() }
}

// flushFirst makes a proxy of Envoy's statistics show histograms and gauges as recent as with a timer. Envoy responds
// before the flush that the request causes, and does not flush for a request that it refuses.
func (s *Supervisor) flushFirst(next httputil.ReverseProxy) http.Handler {
	next.ModifyResponse = func(resp *http.Response) error {
		if resp.StatusCode == http.StatusOK {
			s.flushed.Store(new(time.Now()))
		}
		return nil
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if s.cfg.FlushOnAdmin && s.untilFlush() < -mergeTime {
			s.flush(r.Context())
			sleep.For(r.Context(), mergeTime)
		}
		next.ServeHTTP(w, r)
	})
}
