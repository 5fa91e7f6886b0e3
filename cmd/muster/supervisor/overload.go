package supervisor

import (
	"context"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"
)

const (
	// overloadInterval is how often Envoy is asked whether it sheds load. Each call reads all its gauges.
	overloadInterval = 10 * time.Second
	// sheddingGauge is 1 while the overload manager responds to all requests with 503.
	sheddingGauge = "overload.envoy.overload_actions.stop_accepting_requests.active"
	// connectionsGauge is the percentage of the connection limit that is in use, rounded down. At the limit
	// it is 99 whenever a connection has just ended.
	connectionsGauge = "overload.envoy.resource_monitors.global_downstream_max_connections.pressure"
)

// Overload says why Envoy sheds load.
type Overload struct {
	// Resource is "memory" or "connections".
	Resource string
	// Cause tells an operator what happens and what to do.
	Cause string
	// Since is when the agent first saw it.
	Since time.Time
}

// Overloaded returns why Envoy refuses requests or connections, and whether it does.
func (s *Supervisor) Overloaded() (Overload, bool) {
	if o := s.overloaded.Load(); o != nil {
		return *o, true
	}
	return Overload{}, false
}

// checkOverload keeps the last result if Envoy does not respond.
func (s *Supervisor) checkOverload(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, adminTimeout)
	defer cancel()
	body, err := s.admin.do(ctx, http.MethodGet, "/stats?usedonly&type=Gauges&filter="+url.QueryEscape("^("+sheddingGauge+"|"+connectionsGauge+")$"))
	if err != nil {
		return
	}
	now := Overload{Since: time.Now()}
	switch gauges := strings.Split(string(body), "\n"); {
	case slices.Contains(gauges, sheddingGauge+": 1"):
		now.Resource, now.Cause = "memory", "Envoy is overloaded and responds to requests with 503; raise --max-heap, or make the group smaller"
	case slices.Contains(gauges, connectionsGauge+": 100"), slices.Contains(gauges, connectionsGauge+": 99"):
		now.Resource, now.Cause = "connections", "Envoy is at its connection limit and closes new connections; raise --max-connections, or add data planes"
	default:
		s.overloaded.Store(nil)
		return
	}
	if before, _ := s.Overloaded(); before.Resource != now.Resource {
		s.overloaded.Store(&now)
		s.cfg.Logger.Error("Envoy sheds load", "cause", now.Cause)
	}
}
