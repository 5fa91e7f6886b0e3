package publish

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/compile"
)

type metrics struct {
	seconds  prometheus.Histogram
	failures *prometheus.CounterVec
	problems *prometheus.CounterVec
	faults   *prometheus.GaugeVec
	revision *prometheus.GaugeVec

	compiling   *prometheus.CounterVec
	size, limit *prometheus.GaugeVec
}

func newMetrics(r prometheus.Registerer) *metrics {
	m := &metrics{
		seconds: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name:    "muster_publish_seconds",
			Help:    "Time to compile a group's revision, build its snapshot and notify its sessions.",
			Buckets: []float64{0.00005, 0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.01, 0.05, 0.25, 1, 5},
		}),
		failures: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "muster_publish_failures_total",
			Help: "Revisions that are not served; the group stays at its last good one.",
		}, []string{"group"}),
		problems: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "muster_compile_problems_total",
			Help: "Objects that could not be compiled and were skipped.",
		}, []string{"group"}),
		faults: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "muster_compile_faults",
			Help: "Stored objects that this server does not serve as they are stored; at least 1 while the group is withheld. muster dp status lists them.",
		}, []string{"group"}),
		revision: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "muster_group_revision",
			Help: "The revision of the group that this server serves.",
		}, []string{"group"}),
		compiling: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "muster_group_compile_seconds_total",
			Help: "Time that this server spent compiling the group, including dry runs and refused transactions.",
		}, []string{"group"}),
		size: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "muster_group_compiled_bytes",
			Help: "The compiled size of the revision that this server serves.",
		}, []string{"group"}),
		limit: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "muster_group_compiled_limit_bytes",
			Help: "The limit on the group's compiled size: its quota, or the default.",
		}, []string{"group"}),
	}
	r.MustRegister(m.seconds, m.failures, m.problems, m.faults, m.revision, m.compiling, m.size, m.limit)
	return m
}

// sized records the size of a group's compilation.
func (m *metrics) sized(g *state.Group, compiled *compile.Compiled) {
	m.size.WithLabelValues(g.ID()).Set(float64(compiled.Size()))
	m.limit.WithLabelValues(g.ID()).Set(float64(sizeLimit(g, compiled)))
}

// add starts the counters of a group at 0: an alert on their increase misses the first
// event of a series that did not exist before.
func (m *metrics) add(group string) {
	m.failures.WithLabelValues(group)
	m.problems.WithLabelValues(group)
}

// remove drops the series of a deleted group.
func (m *metrics) remove(group string) {
	m.failures.DeleteLabelValues(group)
	m.problems.DeleteLabelValues(group)
	m.faults.DeleteLabelValues(group)
	m.revision.DeleteLabelValues(group)
	m.compiling.DeleteLabelValues(group)
	m.size.DeleteLabelValues(group)
	m.limit.DeleteLabelValues(group)
}
