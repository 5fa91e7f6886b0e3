package ops

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// Certificates exports when the certificates of ports expire. The time is zero for a port
// without one.
//
// Deprecated: servers and relays export these times themselves, with the times for warnings.
func Certificates(expires map[string]func() time.Time) prometheus.Collector {
	return certificates{expires, prometheus.NewDesc("muster_certificate_expiry_timestamp_seconds",
		"Expiry time of a port's certificate, in seconds since the Unix epoch.", []string{"port"}, nil)}
}

type certificates struct {
	expires map[string]func() time.Time
	desc    *prometheus.Desc
}

// Describe implements prometheus.Collector.
func (c certificates) Describe(ch chan<- *prometheus.Desc) { ch <- c.desc }

// Collect implements prometheus.Collector.
func (c certificates) Collect(ch chan<- prometheus.Metric) {
	for port, expires := range c.expires {
		if at := expires(); !at.IsZero() {
			ch <- prometheus.MustNewConstMetric(c.desc, prometheus.GaugeValue, float64(at.Unix()), port)
		}
	}
}
