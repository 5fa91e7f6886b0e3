package expirymetrics

import (
	"crypto/x509"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/musterhq/muster/internal/expiry"
)

// Add adds something that expires to a scrape, with the values of its labels. A zero Period is
// ignored. Of several with the same values, the earliest times are exported.
type Add func(p expiry.Period, values ...string)

// NewCollector exports muster_NAME_expiry_timestamp_seconds and
// muster_NAME_warning_timestamp_seconds. Each scrape calls list; what describes its items.
func NewCollector(name, what string, labels []string, list func(Add)) prometheus.Collector {
	return &collector{
		list:    list,
		expiry:  prometheus.NewDesc("muster_"+name+"_expiry_timestamp_seconds", "Expiry of "+what+", in Unix time.", labels, nil),
		warning: prometheus.NewDesc("muster_"+name+"_warning_timestamp_seconds", "When the replacement of "+what+" is overdue, in Unix time.", labels, nil),
	}
}

// Ports exports the certificates of a process, by port. A function returns nil for none.
func Ports(ports map[string]func() *x509.Certificate) prometheus.Collector {
	return NewCollector("certificate", "a port's certificate", []string{"port"}, func(add Add) {
		for port, current := range ports {
			add(expiry.Of(current()), port)
		}
	})
}

type collector struct {
	expiry, warning *prometheus.Desc
	list            func(Add)
}

// Describe implements prometheus.Collector.
func (c *collector) Describe(ch chan<- *prometheus.Desc) {
	ch <- c.expiry
	ch <- c.warning
}

// Collect implements prometheus.Collector.
func (c *collector) Collect(ch chan<- prometheus.Metric) {
	type series struct {
		values          []string
		expiry, warning time.Time
	}
	all := map[string]*series{}
	c.list(func(p expiry.Period, values ...string) {
		if p.End.IsZero() {
			return
		}
		key := strings.Join(values, "\x00")
		s := all[key]
		if s == nil {
			all[key] = &series{values, p.End, p.Warning()}
			return
		}
		if p.End.Before(s.expiry) {
			s.expiry = p.End
		}
		if p.Warning().Before(s.warning) {
			s.warning = p.Warning()
		}
	})
	for _, s := range all {
		ch <- prometheus.MustNewConstMetric(c.expiry, prometheus.GaugeValue, float64(s.expiry.Unix()), s.values...)
		ch <- prometheus.MustNewConstMetric(c.warning, prometheus.GaugeValue, float64(s.warning.Unix()), s.values...)
	}
}
