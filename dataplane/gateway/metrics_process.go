package gateway

import (
	"maps"
	"strconv"
	"sync"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
)

// stats are the gateway's own metrics, which need no plugin.
type stats struct {
	connects, failedConnects atomic.Int64 // to upstreams

	mu        sync.Mutex
	listeners map[string]*listenerStats
}

// listenerStats are shared by a listener and its predecessors that still drain.
type listenerStats struct {
	users                                         int // guarded by stats.mu
	connections, accepted, requests               atomic.Int64
	fullHandshakes, resumptions, failedHandshakes atomic.Int64
	responses                                     [5]atomic.Int64 // by class
}

// acquire returns the counters of a listener, which last until release.
func (s *stats) acquire(listener string) *listenerStats {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.listeners == nil {
		s.listeners = map[string]*listenerStats{}
	}
	if s.listeners[listener] == nil {
		s.listeners[listener] = &listenerStats{}
	}
	s.listeners[listener].users++
	return s.listeners[listener]
}

func (s *stats) release(listener string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.listeners[listener].users--; s.listeners[listener].users == 0 {
		delete(s.listeners, listener)
	}
}

func (l *listenerStats) countResponse(status int) {
	if class := status/100 - 1; class >= 0 && class < len(l.responses) {
		l.responses[class].Add(1)
	}
}

func (l *listenerStats) countHandshake(resumed bool, err error) {
	switch {
	case err != nil:
		l.failedHandshakes.Add(1)
	case resumed:
		l.resumptions.Add(1)
	default:
		l.fullHandshakes.Add(1)
	}
}

// collectStats is a prometheus.CollectorFunc.
func (g *Gateway) collectStats(out chan<- prometheus.Metric) {
	metric := func(kind prometheus.ValueType) func(name, help string, labels ...string) func(int64, ...string) {
		return func(name, help string, labels ...string) func(int64, ...string) {
			desc := prometheus.NewDesc(name, help, labels, nil)
			return func(n int64, values ...string) {
				if m, err := prometheus.NewConstMetric(desc, kind, float64(n), values...); err == nil { // a name may be invalid UTF-8
					out <- m
				}
			}
		}
	}
	gauge, counter := metric(prometheus.GaugeValue), metric(prometheus.CounterValue)

	open := gauge("muster_gateway_connections", "Open client connections.", "listener")
	accepted := counter("muster_gateway_connections_total", "Client connections that were admitted.", "listener")
	requests := gauge("muster_gateway_requests", "Requests in flight, including WebSockets.", "listener")
	responses := counter("muster_gateway_responses_total", "Responses, by the class of their status.", "listener", "class")
	handshakes := counter("muster_gateway_tls_handshakes_total", "TLS handshakes with clients.", "listener", "result")
	g.stats.mu.Lock()
	listeners := maps.Clone(g.stats.listeners)
	g.stats.mu.Unlock()
	for name, l := range listeners {
		open(l.connections.Load(), name)
		accepted(l.accepted.Load(), name)
		requests(l.requests.Load(), name)
		for i := range l.responses {
			responses(l.responses[i].Load(), name, strconv.Itoa(i+1)+"xx")
		}
		handshakes(l.fullHandshakes.Load(), name, "full")
		handshakes(l.resumptions.Load(), name, "resumed")
		handshakes(l.failedHandshakes.Load(), name, "failed")
	}

	a := g.admission
	connects := counter("muster_gateway_upstream_connects_total", "Attempts to connect to upstreams, without health checks.", "result")
	connects(g.stats.connects.Load(), "ok")
	connects(g.stats.failedConnects.Load(), "failed")
	gauge("muster_gateway_upstream_connections", "Open connections to upstreams, in use or idle.")(a.upstreams.Load())
	gauge("muster_gateway_max_connections", "The limit on client connections; 0 is none.")(a.maxClients)
	gauge("muster_gateway_memory_bytes", "Memory in use, without garbage, as the gateway estimates it.")(a.memoryInUse())
	gauge("muster_gateway_max_memory_bytes", "The memory in use at which requests are refused; 0 is no limit.")(a.share(requestShare))
	gauge("muster_gateway_held_body_bytes", "Memory for bodies that plugins, retries and mirrors hold.")(a.held.Load())
	gauge("muster_gateway_max_held_body_bytes", "The budget for held bodies; 0 is no limit.")(a.share(bodyShare))
	shed := counter("muster_gateway_shed_total", "Connections, requests and bodies that were refused, and idle connections that were closed.", "resource")
	overloaded := gauge("muster_gateway_overloaded", "1 until some seconds after the last refusal.", "resource")
	for r := range resources {
		shed(a.shortages[r].total.Load(), r.String())
		overloaded(oneIf(a.shortages[r].since.Load() != nil), r.String())
	}

	s := g.client.Status()
	gauge("muster_gateway_ready", "1 while /readyz succeeds.")(oneIf(g.notReady() == ""))
	gauge("muster_gateway_connected", "1 while the gateway is connected to a server or relay.")(oneIf(s.Server != ""))
	gauge("muster_gateway_revision", "The revision in service.")(int64(s.Revision))
	gauge("muster_gateway_refused_resources", "The xDS resources whose latest version the gateway has refused.")(int64(len(s.Refused)))
}

func oneIf(condition bool) int64 {
	if condition {
		return 1
	}
	return 0
}
