package relay

import (
	"crypto/x509"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/musterhq/muster/dataplane"
	"github.com/musterhq/muster/internal/expiry"
	"github.com/musterhq/muster/internal/expiry/expirymetrics"
	"github.com/musterhq/muster/wire"
)

// metrics are a relay's own; those of its sessions are the xDS server's.
type metrics struct {
	registry  *prometheus.Registry
	connected *prometheus.GaugeVec
	revision  *prometheus.GaugeVec
	epoch     *prometheus.GaugeVec
	updates   *prometheus.CounterVec
	bytes     *prometheus.CounterVec
	disk      prometheus.Histogram
	diskFails prometheus.Counter
	fallback  *fallbackMetrics
}

func newMetrics() *metrics {
	m := &metrics{
		registry: prometheus.NewRegistry(),
		connected: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "muster_relay_upstream_connected", Help: "1 while the stream of a group is open.",
		}, []string{"group"}),
		revision: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "muster_relay_served_revision", Help: "The revision of a group that is served.",
		}, []string{"group"}),
		epoch: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "muster_relay_served_epoch", Help: "The epoch of the revision that is served.",
		}, []string{"group"}),
		updates: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "muster_relay_updates_total", Help: "Updates of a group, by result: applied, or refused because they were not a complete revision.",
		}, []string{"group", "result"}),
		bytes: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "muster_relay_upstream_received_bytes_total", Help: "Bytes of responses from upstream, before compression.",
		}, []string{"group"}),
		disk: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "muster_relay_disk_write_seconds", Help: "Time to persist an update to disk.",
			Buckets: prometheus.ExponentialBuckets(0.0005, 2, 14),
		}),
		diskFails: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "muster_relay_disk_write_failures_total", Help: "Failed attempts to persist an update to disk; it is still served.",
		}),
	}
	m.registry.MustRegister(m.connected, m.revision, m.epoch, m.updates, m.bytes, m.disk, m.diskFails,
		collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	m.fallback = newFallbackMetrics(m.registry)
	return m
}

// upstreamAttended collects whether the relay has a route to a control plane.
func upstreamAttended(c *control) prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "muster_relay_upstream_attended", Help: "1 while the relay has a route to a server, or a connection to a generic upstream.",
	}, func() float64 { return number(!c.Route().GetCutOff()) })
}

// behindUpstream collects whether the relay stays behind its upstream.
func behindUpstream(c *control) prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "muster_relay_behind", Help: "1 while the relay stays behind its upstream, or that behind its own.",
	}, func() float64 { return number(c.behind() != nil) })
}

// behindOnDisk collects whether the disk lacks what is served.
func behindOnDisk(r *Relay) prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "muster_relay_disk_behind", Help: "1 while the disk hangs, or lacks a served revision, the list of groups, a revocation or the certificate in use.",
	}, func() float64 { return number(r.diskBehind()) })
}

// certificates collects the expiry of the port's certificate and of that for the upstream.
func (r *Relay) certificates() prometheus.Collector {
	return expirymetrics.Ports(map[string]func() *x509.Certificate{
		"xds":      r.certs.Certificate,
		"upstream": func() *x509.Certificate { return expiry.Current(r.cfg.UpstreamTLS) },
	})
}

// forget removes the series of a subscription that has ended.
func (m *metrics) forget(group string) {
	for _, vec := range []*prometheus.MetricVec{
		m.connected.MetricVec, m.revision.MetricVec, m.epoch.MetricVec, m.updates.MetricVec, m.bytes.MetricVec,
		m.fallback.writes.MetricVec, m.fallback.reads.MetricVec, m.fallback.revision.MetricVec,
	} {
		vec.DeletePartialMatch(prometheus.Labels{"group": group})
	}
}

func (m *metrics) served(group string, v wire.Version) {
	m.revision.WithLabelValues(group).Set(float64(v.Revision))
	m.epoch.WithLabelValues(group).Set(float64(v.Epoch))
}

// hooks returns the hooks that count what a group's client does.
func (m *metrics) hooks(group string) dataplane.Hooks {
	// An alert on the increase of a counter misses the first event of a series that did not exist.
	m.connected.WithLabelValues(group)
	m.bytes.WithLabelValues(group)
	m.updates.WithLabelValues(group, "applied")
	m.updates.WithLabelValues(group, "refused")
	return dataplane.Hooks{
		Connected:    func(string) { m.connected.WithLabelValues(group).Set(1) },
		Disconnected: func(string, error) { m.connected.WithLabelValues(group).Set(0) },
		Received:     func(r dataplane.Received) { m.bytes.WithLabelValues(group).Add(float64(r.Bytes)) },
		Applied: func(a dataplane.Applied) {
			result := "applied"
			if a.Err != nil {
				result = "refused"
			}
			m.updates.WithLabelValues(group, result).Inc()
		},
		CacheWritten: func(w dataplane.CacheWritten) {
			m.disk.Observe(w.Took.Seconds())
			if w.Err != nil {
				m.diskFails.Inc()
			}
		},
	}
}

func number(b bool) float64 {
	if b {
		return 1
	}
	return 0
}
