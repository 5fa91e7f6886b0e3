package xds

import (
	"cmp"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/musterhq/muster/server/xds/session"
)

// metrics are the server's. The type label is the message's name, and "other" for types that
// muster does not know, so that clients cannot create labels.
type metrics struct {
	srv *Server

	streams     *prometheus.GaugeVec
	connections prometheus.Gauge
	ended       *prometheus.CounterVec
	refusals    *prometheus.CounterVec
	replacement prometheus.Counter
	propagation prometheus.Histogram
	roundTrip   prometheus.Histogram
	byType      map[string]*typeMetrics // by type URL; under "" those of other types
	vecs        []*prometheus.CounterVec

	behind, lagMax      *prometheus.Desc
	coldWaiting         *prometheus.Desc
	encoded, encodeHits *prometheus.Desc
}

type typeMetrics struct {
	responses, bytes, resources, acks, nacks, refused prometheus.Counter
}

// reason is the limit or check that refused a connection or stream.
type reason string

const (
	reasonConnections  reason = "connections"
	reasonAddress      reason = "connections_per_address"
	reasonStreams      reason = "streams_per_connection"
	reasonFirstMessage reason = "first_message"
	reasonDenied       reason = "denied"
	reasonDuplicate    reason = "duplicate_node"
	reasonNotReady     reason = "not_ready"
	reasonMessageSize  reason = "message_size"
)

func newMetrics(s *Server) *metrics {
	m := &metrics{
		srv: s, byType: map[string]*typeMetrics{},
		streams: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "muster_xds_streams", Help: "Open xDS streams, by protocol.",
		}, []string{"protocol"}),
		connections: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "muster_xds_connections", Help: "Open connections on the xDS port.",
		}),
		ended: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "muster_xds_connections_ended_total", Help: "Closed connections on the xDS port, by reason.",
		}, []string{"reason"}),
		refusals: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "muster_xds_limit_refusals_total", Help: "Connections and streams refused, by the limit that refused them.",
		}, []string{"reason"}),
		replacement: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "muster_xds_streams_replaced_total", Help: "Streams closed because a newer stream with the same node id connected.",
		}),
		propagation: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "muster_xds_propagation_seconds", Help: "Time from publishing a snapshot until a data plane acknowledges it.",
			Buckets: prometheus.ExponentialBuckets(0.001, 2, 16),
		}),
		roundTrip: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "muster_xds_ack_seconds", Help: "Time from sending a response until it is acknowledged.",
			Buckets: prometheus.ExponentialBuckets(0.0005, 2, 17),
		}),
		behind: prometheus.NewDesc("muster_xds_streams_behind",
			"Streams that have not acknowledged the newest revision of their group.", nil, nil),
		lagMax: prometheus.NewDesc("muster_xds_lag_revisions_max",
			"Number of revisions by which the slowest stream lags.", nil, nil),
		coldWaiting: prometheus.NewDesc("muster_xds_cold_starts_waiting",
			"Queued initial requests of starting and reconnecting data planes.", nil, nil),
		encoded: prometheus.NewDesc("muster_xds_responses_encoded_total",
			"Shared responses that were encoded.", nil, nil),
		encodeHits: prometheus.NewDesc("muster_xds_responses_shared_total",
			"Responses served from the encode cache.", nil, nil),
	}
	// An alert on the increase of a counter misses the first event of a series that did not exist.
	for _, why := range []reason{
		reasonConnections, reasonAddress, reasonStreams, reasonFirstMessage, reasonDenied, reasonDuplicate, reasonNotReady, reasonMessageSize,
		reason(session.LimitSubscriptions), reason(session.LimitTypes), reason(session.LimitWaiting),
	} {
		m.refusals.WithLabelValues(string(why))
	}
	for _, why := range []disconnectReason{disconnectPeer, disconnectAge, disconnectShutdown, disconnectMoved, disconnectDead, disconnectViolation} {
		m.ended.WithLabelValues(string(why))
	}
	m.opened("delta", 0)
	m.opened("sotw", 0)
	vec := func(name, help string) *prometheus.CounterVec {
		v := prometheus.NewCounterVec(prometheus.CounterOpts{Name: "muster_xds_" + name, Help: help}, []string{"type"})
		m.vecs = append(m.vecs, v)
		return v
	}
	responses := vec("responses_total", "Responses sent, by type.")
	bytes := vec("response_bytes_total", "Bytes of responses sent, by type, before compression and framing.")
	resources := vec("resources_total", "Resources in the responses sent, removals included, by type.")
	acks := vec("acks_total", "Responses acknowledged, by type.")
	nacks := vec("nacks_total", "Responses refused (NACKed), by type. One bad resource is refused several times until it is isolated.")
	refused := vec("refused_resources_total", "Resources put in quarantine, by type.")
	for _, typeURL := range append(session.TypeURLs(), "") {
		label := cmp.Or(messageName(typeURL), "other")
		m.byType[typeURL] = &typeMetrics{
			responses.WithLabelValues(label), bytes.WithLabelValues(label), resources.WithLabelValues(label),
			acks.WithLabelValues(label), nacks.WithLabelValues(label), refused.WithLabelValues(label),
		}
	}
	return m
}

// of returns the metrics of a type.
func (m *metrics) of(typeURL string) *typeMetrics {
	if t := m.byType[typeURL]; t != nil {
		return t
	}
	return m.byType[""]
}

// messageName returns the last part of a type URL: "Cluster".
func messageName(typeURL string) string { return typeURL[strings.LastIndexByte(typeURL, '.')+1:] }

func (m *metrics) register(r prometheus.Registerer) {
	r.MustRegister(m.streams, m.connections, m.ended, m.refusals, m.replacement, m.propagation, m.roundTrip, m)
	for _, v := range m.vecs {
		r.MustRegister(v)
	}
}

// Describe implements prometheus.Collector.
func (m *metrics) Describe(ch chan<- *prometheus.Desc) {
	ch <- m.behind
	ch <- m.lagMax
	ch <- m.coldWaiting
	ch <- m.encoded
	ch <- m.encodeHits
}

// Collect implements prometheus.Collector, for what is cheaper to look up than to keep.
func (m *metrics) Collect(ch chan<- prometheus.Metric) {
	behind, most := m.srv.lag()
	hits, misses := m.srv.cfg.Encoder.Stats()
	ch <- prometheus.MustNewConstMetric(m.behind, prometheus.GaugeValue, float64(behind))
	ch <- prometheus.MustNewConstMetric(m.lagMax, prometheus.GaugeValue, float64(most))
	ch <- prometheus.MustNewConstMetric(m.coldWaiting, prometheus.GaugeValue, float64(m.srv.coldWaiting.Load()))
	ch <- prometheus.MustNewConstMetric(m.encoded, prometheus.CounterValue, float64(misses))
	ch <- prometheus.MustNewConstMetric(m.encodeHits, prometheus.CounterValue, float64(hits))
}

func (m *metrics) refused(why reason) { m.refusals.WithLabelValues(string(why)).Inc() }

func (m *metrics) replaced() { m.replacement.Inc() }

func (m *metrics) opened(protocol string, by float64) { m.streams.WithLabelValues(protocol).Add(by) }

func (m *metrics) sent(e Sent) {
	t := m.of(e.TypeURL)
	t.responses.Inc()
	t.bytes.Add(float64(e.Bytes))
	t.resources.Add(float64(e.Resources + e.Removed))
}

func (m *metrics) acked(e *Acked) {
	m.of(e.TypeURL).acks.Inc()
	m.roundTrip.Observe(e.After.Seconds())
	if e.SincePublished > 0 {
		m.propagation.Observe(e.SincePublished.Seconds())
	}
}

func (m *metrics) nacked(typeURL string) { m.of(typeURL).nacks.Inc() }

func (m *metrics) quarantined(e *Nacked) {
	m.of(e.TypeURL).refused.Add(float64(len(e.Refused) + e.Truncated))
}

// lag returns how many streams are behind their group, and by how many revisions the last
// of them is.
func (s *Server) lag() (behind int, most uint64) {
	s.mu.Lock()
	streams := make([]*stream, 0, len(s.streams))
	for st := range s.streams {
		streams = append(streams, st)
	}
	s.mu.Unlock()
	for _, st := range streams {
		if newest, synced := st.newest.Load(), st.synced.Load(); newest > synced {
			behind++
			most = max(most, newest-synced)
		}
	}
	return behind, most
}
