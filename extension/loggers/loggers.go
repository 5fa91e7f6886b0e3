package loggers

import (
	"cmp"
	"context"
	"os"
	"slices"
	"sync"
	"sync/atomic"

	alsv3 "github.com/envoyproxy/go-control-plane/envoy/service/accesslog/v3"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/internal/names"
	"github.com/musterhq/muster/internal/pluginconfig"
	"github.com/musterhq/muster/wire"
)

// Plugins returns the loggers of a data plane.
func Plugins(h *extension.Host) []extension.Plugin {
	s := newSet(h)
	all := []extension.Plugin{
		s.plugin("http-logger", func() storeConfig { return &httpLogger{} }),
		s.plugin("tcp-logger", func() storeConfig { return &tcpLogger{} }),
		s.plugin("udp-logger", func() storeConfig { return &udpLogger{} }),
		s.plugin("syslog", func() storeConfig { return &syslog{} }),
		s.plugin("kafka-logger", func() storeConfig { return &kafkaLogger{} }),
		s.plugin("loki-logger", func() storeConfig { return &lokiLogger{} }),
		s.plugin("elasticsearch-logger", func() storeConfig { return &elasticsearchLogger{} }),
		s.plugin("otlp-logger", func() storeConfig { return &otlpLogger{} }),
		s.zipkin(),
	}
	// The first does for all.
	all[0].Register = func(server grpc.ServiceRegistrar) { alsv3.RegisterAccessLogServiceServer(server, newAccessLogs(h, s)) }
	all[0].Run = func(ctx context.Context) {
		<-ctx.Done()
		s.closing.Wait()
		s.names.Close()
	}
	return all
}

// Log gives a record to a plugin's configuration, and reports whether the host has that. It does not
// keep the record, and never waits for a store.
func Log(h *extension.Host, plugin, id string, r *Record) bool {
	l, found := h.Recent(plugin, id).(*logger)
	if found {
		defaults, _ := h.Get(plugin, wire.LoggerDefaults).(metadata)
		l.write(id, r, defaults)
	}
	return found
}

// storeConfig is the part of a plugin's configuration that is its own. The compiler has checked it
// and filled in the defaults.
type storeConfig interface{ open(surroundings) store }

// surroundings are what a store knows of its data plane.
type surroundings struct {
	*origin
	names *names.Resolver
	// report must get the outcome of each attempt.
	report func(address string, err error)
}

// metadata is a plugin's plugin_metadata.
type metadata struct {
	formats
	Pending int `json:"max_pending_entries"`
}

// set is what the loggers of a data plane share.
type set struct {
	from          origin
	names         names.Resolver
	host          *extension.Host
	sent, dropped *prometheus.CounterVec
	waiting       *prometheus.GaugeVec
	bytes         atomic.Int64 // of all pending entries
	closing       sync.WaitGroup

	mu sync.Mutex
	// Objects with the same configuration share a logger, with its batches and connections.
	loggers map[string]*logger
	// queues counts those that are not yet closed, by plugin and name. The series of a name end with its last one.
	queues map[[2]string]int
}

func newSet(h *extension.Host) *set {
	hostname, _ := os.Hostname() // entries do without
	labels := []string{"plugin", "name"}
	s := &set{
		from: origin{hostname, h.NodeID, h}, host: h, loggers: map[string]*logger{}, queues: map[[2]string]int{},
		sent:    prometheus.NewCounterVec(prometheus.CounterOpts{Name: "muster_logger_sent_total", Help: "Entries that a log store accepted."}, labels),
		dropped: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "muster_logger_dropped_total", Help: "Entries that a logger dropped."}, append(labels, "reason")),
		waiting: prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: "muster_logger_pending", Help: "Entries that are queued or being sent."}, labels),
	}
	h.Metrics.MustRegister(s.sent, s.dropped, s.waiting)
	return s
}

func (s *set) plugin(name string, empty func() storeConfig) extension.Plugin {
	return extension.Plugin{Name: name, New: func(id string, config []byte) (any, error) {
		if id == wire.LoggerDefaults {
			var m metadata
			err := pluginconfig.Decode(config, nil, &m)
			return m, err
		}
		return s.open(name, config, empty())
	}}
}

// open returns the logger for a configuration. elsewhere are the fields that the caller handles.
func (s *set) open(plugin string, config []byte, to storeConfig, elsewhere ...string) (*logger, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	key := plugin + string(config)
	l := s.loggers[key]
	if l == nil {
		l = &logger{key: key}
		if err := pluginconfig.Decode(config, elsewhere, l, to); err != nil {
			return nil, err
		}
		l.queue = s.newQueue(plugin, l.batching, to.open(surroundings{&s.from, &s.names, func(address string, err error) { s.host.ReportDependency(plugin, address, err) }}))
		s.loggers[key] = l
		s.queues[[2]string{plugin, l.Name}]++
	}
	l.users++
	return l, nil
}

// logger is a configuration of a plugin.
type logger struct {
	formats
	batching
	Match         []conditions `json:"match"`
	RequestBody   bool         `json:"include_req_body"`
	RequestIf     conditions   `json:"include_req_body_expr"`
	RequestBytes  int          `json:"max_req_body_bytes"`
	ResponseBody  bool         `json:"include_resp_body"`
	ResponseIf    conditions   `json:"include_resp_body_expr"`
	ResponseBytes int          `json:"max_resp_body_bytes"`

	queue *queue
	key   string
	users int // guarded by the set's mu
}

func (l *logger) write(id string, r *Record, defaults metadata) {
	v := &view{Record: r, from: &l.queue.set.from}
	if len(l.Match) > 0 && !slices.ContainsFunc(l.Match, v.meets) {
		return
	}
	limit := cmp.Or(defaults.Pending, defaultPending)
	if l.queue.dropIfFull(limit) {
		return
	}
	if l.RequestBody && v.meets(l.RequestIf) {
		v.requestBody = r.Request.text(l.RequestBytes)
	}
	if l.ResponseBody && v.meets(l.ResponseIf) {
		v.responseBody = r.Response.text(l.ResponseBytes)
	}
	e, to := entry{start: r.Start, end: r.Start.Add(r.Duration), owner: id}, &l.queue.to
	if to.head != nil {
		e.head = to.head(v)
	}
	if to.text != nil {
		e.text = to.text(v, l.or(defaults.formats))
	} else {
		e.text = encode(v.entry(l.or(defaults.formats)))
	}
	l.queue.add(e, limit)
}

// Close implements io.Closer. The last entries leave in the background, so that loggers with dead
// stores do not wait one after another.
func (l *logger) Close() error {
	s := l.queue.set
	s.mu.Lock()
	defer s.mu.Unlock()
	if l.users--; l.users == 0 {
		delete(s.loggers, l.key)
		s.closing.Go(func() {
			l.queue.close()
			s.release(l.queue.plugin, l.Name)
		})
	}
	return nil
}

// release follows the close of a queue.
func (s *set) release(plugin, name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	key := [2]string{plugin, name}
	if s.queues[key]--; s.queues[key] > 0 {
		return
	}
	delete(s.queues, key)
	s.sent.DeleteLabelValues(plugin, name)
	s.waiting.DeleteLabelValues(plugin, name)
	s.dropped.DeleteLabelValues(plugin, name, bufferFull)
	s.dropped.DeleteLabelValues(plugin, name, sendFailed)
}
