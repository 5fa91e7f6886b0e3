package gateway

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	dto "github.com/prometheus/client_model/go"

	"github.com/musterhq/muster/internal/sleep"
)

const (
	// seriesInterval is how often series are checked for their end, besides at each scrape.
	seriesInterval = 10 * time.Second
	// lastScrape is how long the last counts of a deleted object wait for a scrape.
	lastScrape = 30 * time.Second
)

// metrics are what stats loggers count. They outlive the listeners.
type metrics struct {
	registry  *prometheus.Registry
	idleTime  time.Duration
	maxSeries int
	log       *slog.Logger

	mu                   sync.RWMutex
	metrics              map[string]*metric // by name
	counters, histograms budget
}

// budget counts the series of one type, as Envoy does.
type budget struct {
	used     int
	overflow prometheus.Counter
	warned   atomic.Int64 // Unix hours
}

type metric struct {
	labels  []string
	formats string // of the labels' values
	budget  *budget
	vector  *prometheus.MetricVec
	series  map[string]*series // by the joined values
}

// series is a counter or a histogram with one value for each label.
type series struct {
	values []string
	add    func(float64)
	of     subject
	// foreign is set if a plugin's service has named the consumer, so that no deletion will end it.
	foreign bool
	last    atomic.Int64 // Unix nanoseconds
	scraped atomic.Bool  // since last
}

func newMetrics(idleTime time.Duration, maxSeries int, log *slog.Logger) *metrics {
	m := &metrics{registry: prometheus.NewRegistry(), idleTime: idleTime, maxSeries: maxSeries, log: log, metrics: map[string]*metric{}}
	for name, b := range map[string]*budget{"counter": &m.counters, "histogram": &m.histograms} {
		b.overflow = promauto.With(m.registry).NewCounter(prometheus.CounterOpts{
			Name: "envoy_server_stats_overflow_" + name, Help: "Values that were not recorded, because they needed a " + name + " beyond --metrics-max-series.",
		})
	}
	return m
}

// Envoy's default buckets.
var latencyBuckets = []float64{0.5, 1, 5, 10, 25, 50, 100, 250, 500, 1000, 2500, 5000, 10000, 30000, 60000, 300000, 600000, 1800000, 3600000}

// get returns the metric of a name with these labels, which may be there already. Its series end if the formats
// of their values change, as when a label is disabled.
func (m *metrics) get(name string, labels []string, formats string, histogram bool) (*metric, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	made := &metric{labels: labels, formats: formats, series: map[string]*series{}}
	if histogram {
		made.budget, made.vector = &m.histograms, prometheus.NewHistogramVec(prometheus.HistogramOpts{Name: name, Help: name, Buckets: latencyBuckets}, labels).MetricVec
	} else {
		made.budget, made.vector = &m.counters, prometheus.NewCounterVec(prometheus.CounterOpts{Name: name, Help: name}, labels).MetricVec
	}
	if had := m.metrics[name]; had != nil {
		if !slices.Equal(had.labels, labels) || had.budget != made.budget {
			return nil, fmt.Errorf("metric %s: it already exists with other labels; restart to reset it", name)
		}
		if had.formats != formats {
			had.formats = formats
			for key := range had.series {
				had.end(key)
			}
		}
		return had, nil
	}
	if err := m.registry.Register(made.vector); err != nil {
		return nil, fmt.Errorf("metric %s: %w", name, err)
	}
	m.metrics[name] = made
	return made, nil
}

// count records a value of a request that a table has served. values must be UTF-8.
func (m *metrics) count(to *metric, values []string, n float64, t *table, now time.Time) {
	key := strings.Join(values, "\xff")
	m.mu.RLock()
	s, full := to.series[key], to.budget.used >= m.maxSeries
	if s != nil {
		s.record(n, now)
	}
	m.mu.RUnlock()
	if s != nil || !full && m.begin(to, key, n, t, now) {
		return
	}
	to.budget.overflow.Inc()
	if hour := now.Unix() / 3600; to.budget.warned.Swap(hour) != hour {
		m.log.Warn("new series of request metrics are not recorded; raise --metrics-max-series, or set disabled_labels in the metadata of prometheus", "limit", m.maxSeries)
	}
}

// begin records the first value of a series, unless there is no room for it.
func (m *metrics) begin(to *metric, key string, n float64, t *table, now time.Time) bool {
	s := &series{values: strings.Split(key, "\xff")[:len(to.labels)]} // the request's own strings may be parts of larger ones
	s.of = subjectOf(to.labels, s.values)
	s.foreign = s.of.consumer != "" && !t.consumers()[s.of.consumer]
	m.mu.Lock()
	defer m.mu.Unlock()
	if to.series[key] == nil {
		if to.budget.used >= m.maxSeries {
			return false
		}
		switch v, _ := to.vector.GetMetricWithLabelValues(s.values...); v := v.(type) { // the values fit the labels
		case prometheus.Observer:
			s.add = v.Observe
		case prometheus.Counter:
			s.add = v.Add
		}
		to.series[key] = s
		to.budget.used++
	}
	to.series[key].record(n, now)
	return true
}

func (s *series) record(n float64, now time.Time) {
	s.add(n)
	s.last.Store(now.UnixNano())
	s.scraped.Store(false)
}

// sweep ends the series that are over in a table, which was in service at now or later. scraping says that the
// others are about to be scraped.
func (m *metrics) sweep(t *table, now time.Time, scraping bool) {
	type entry struct {
		*series
		metric *metric
		key    string
	}
	var all []entry
	m.mu.RLock()
	for _, metric := range m.metrics {
		for key, s := range metric.series {
			all = append(all, entry{s, metric, key})
		}
	}
	m.mu.RUnlock()
	if len(all) == 0 {
		return
	}
	live := newSubjects(t) // without the lock, for which requests wait
	for _, e := range all {
		last := e.last.Load()
		idle := now.Sub(time.Unix(0, last))
		gone := !live.has(e.of) || !e.foreign && e.of.consumer != "" && !t.consumers()[e.of.consumer]
		if gone && (idle >= lastScrape || idle >= 0 && e.scraped.Load()) || (gone || e.foreign) && idle >= m.idleTime {
			m.mu.Lock()
			if e.metric.series[e.key] == e.series && e.last.Load() == last {
				e.metric.end(e.key)
			}
			m.mu.Unlock()
		} else if scraping {
			e.scraped.Store(true)
		}
	}
}

// end removes a series. The caller holds the lock of the metrics.
func (m *metric) end(key string) {
	m.vector.DeleteLabelValues(m.series[key].values...)
	delete(m.series, key)
	m.budget.used--
}

// gatherMetrics is a prometheus.GathererFunc.
func (g *Gateway) gatherMetrics() ([]*dto.MetricFamily, error) {
	now := g.now()
	g.metrics.sweep(g.table.Load(), now, true)
	return g.metrics.registry.Gather()
}

// sweepMetrics ends series until ctx ends, also where nobody scrapes.
func (g *Gateway) sweepMetrics(ctx context.Context) {
	for sleep.For(ctx, seriesInterval) {
		now := g.now()
		g.metrics.sweep(g.table.Load(), now, false)
	}
}
