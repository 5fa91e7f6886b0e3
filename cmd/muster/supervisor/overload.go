package supervisor

import (
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"time"
)

const (
	// overloadInterval is how often Envoy is asked whether it sheds load.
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
	if s.overloaded.Load() == nil && s.logBuffer.Load() == nil && s.farFromLimits(ctx) {
		return
	}
	body, err := s.stats(ctx, "Gauges", "^("+sheddingGauge+"|"+connectionsGauge+"|"+bufferedGauge+")$")
	if err != nil {
		return
	}
	now := Overload{Since: time.Now()}
	gauges := strings.Split(body, "\n")
	logsFill := s.checkLogBuffer(gauges)
	switch {
	case slices.Contains(gauges, sheddingGauge+": 1") && logsFill:
		now.Resource, now.Cause = "memory", "Envoy responds to requests with 503, because "+logBufferCause
	case slices.Contains(gauges, sheddingGauge+": 1"):
		now.Resource, now.Cause = "memory", "Envoy is overloaded and responds to requests with 503; raise --max-heap, or make the group smaller"
	case slices.Contains(gauges, connectionsGauge+": 100"), slices.Contains(gauges, connectionsGauge+": 99"):
		now.Resource, now.Cause = "connections", "Envoy is at its connection limit and closes new connections; raise --max-connections, or add data planes"
	default:
		s.overloaded.Store(nil)
		return
	}
	if before, _ := s.Overloaded(); before.Cause != now.Cause {
		s.overloaded.Store(&now)
		s.cfg.Logger.Error("Envoy sheds load", "cause", now.Cause)
	}
}

// farFromLimits reports whether Envoy is known to use less than four fifths of each limit. That is cheap to find out,
// whereas a request for two gauges makes Envoy visit all statistics.
func (s *Supervisor) farFromLimits(ctx context.Context) bool {
	if s.cfg.MaxConnections == 0 {
		return false
	}
	// Each connection has a descriptor.
	if _, open := descriptors(s.admin.pid(ctx)); len(open) == 0 || len(open) >= s.cfg.MaxConnections*4/5 {
		return false
	}
	if s.cfg.MaxHeapMB == 0 {
		return true
	}
	var heap struct {
		Size     int64 `json:"heap_size,string"`
		Unmapped int64 `json:"pageheap_unmapped,string"`
	}
	body, err := s.admin.do(ctx, http.MethodGet, "/memory")
	return err == nil && json.Unmarshal(body, &heap) == nil && heap.Size-heap.Unmapped < int64(s.cfg.MaxHeapMB)<<20*4/5
}
