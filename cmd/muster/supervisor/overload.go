package supervisor

import (
	"context"
	"net/http"
	"net/url"
	"strings"
	"time"
)

const (
	// overloadInterval is how often Envoy is asked whether it sheds load. Each call reads all its gauges.
	overloadInterval = 10 * time.Second
	// sheddingGauge is 1 while the overload manager responds to all requests with 503.
	sheddingGauge = "overload.envoy.overload_actions.stop_accepting_requests.active"
)

// Overloaded returns since when Envoy has been refusing requests for lack of memory, and whether it is.
func (s *Supervisor) Overloaded() (since time.Time, overloaded bool) {
	if at := s.overloaded.Load(); at != nil {
		return *at, true
	}
	return time.Time{}, false
}

// checkOverload keeps the last result if Envoy does not respond.
func (s *Supervisor) checkOverload(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, adminTimeout)
	defer cancel()
	body, err := s.admin.do(ctx, http.MethodGet, "/stats?usedonly&type=Gauges&filter="+url.QueryEscape("^"+sheddingGauge+"$"))
	switch {
	case err != nil:
	case strings.TrimSpace(string(body)) != sheddingGauge+": 1":
		s.overloaded.Store(nil)
	case s.overloaded.CompareAndSwap(nil, new(time.Now())):
		s.cfg.Logger.Error("Envoy has reached its memory limit and responds to requests with 503")
	}
}
