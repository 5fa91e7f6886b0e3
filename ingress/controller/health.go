package controller

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/musterhq/muster/internal/sleep"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// probeTimeout bounds a probe of the group.
const probeTimeout = 5 * time.Second

// health holds the results of the last probe and of the leader's last write.
type health struct {
	mu           sync.Mutex
	probed       bool
	probe, write error
}

func (h *health) wrote(err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.write = err
}

// Ready reports whether Unready is nil. It may be called concurrently.
func (c *Controller) Ready() bool { return c.Unready() == nil }

// Unready returns why the replica does not keep the group up to date or, as a standby, could not. It does
// not depend on data planes. It may be called concurrently.
func (c *Controller) Unready() error {
	if !c.watcher.complete() {
		return errors.New("the cluster's objects have not been listed yet")
	}
	c.health.mu.Lock()
	defer c.health.mu.Unlock()
	if !c.health.probed {
		return errors.New("the group has not been read yet")
	}
	return cmp.Or(c.health.probe, c.health.write)
}

// probe checks until ctx ends that the replica could write the group.
func (c *Controller) probe(ctx context.Context) {
	failures := changedErrors{log: c.cfg.Logger}
	for pause := time.Duration(0); sleep.For(ctx, pause); pause = checkPeriod {
		failures.note(ctx, "this replica is not ready", c.probeOnce(ctx))
	}
}

func (c *Controller) probeOnce(ctx context.Context) (err error) {
	defer func() {
		c.health.mu.Lock()
		defer c.health.mu.Unlock()
		c.health.probed, c.health.probe = true, err
	}()
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	admin := musterv1.NewAdminServiceClient(c.cfg.Admin)
	got, err := admin.GetGroup(ctx, &musterv1.GetGroupRequest{Group: c.cfg.Group})
	if err != nil {
		return fmt.Errorf("read the group %s: %w", c.cfg.Group, err)
	}
	if err := claimable(got.GetGroup(), c.manager()); err != nil {
		return err
	}
	// An empty dry run needs the permission to write, and changes nothing.
	if _, err := admin.Commit(ctx, &musterv1.CommitRequest{Group: c.cfg.Group, DryRun: true}); err != nil {
		return fmt.Errorf("try to write the group %s: %w", c.cfg.Group, err)
	}
	return nil
}

type metrics struct {
	registry                          *prometheus.Registry
	leader, objects, pending, refused prometheus.Gauge
	failures, events                  prometheus.Counter
	transactions                      prometheus.Histogram
}

func newMetrics(ready func() bool) *metrics {
	const prefix = "muster_ingress_"
	gauge := func(name, help string) prometheus.Gauge {
		return prometheus.NewGauge(prometheus.GaugeOpts{Name: prefix + name, Help: help})
	}
	counter := func(name, help string) prometheus.Counter {
		return prometheus.NewCounter(prometheus.CounterOpts{Name: prefix + name, Help: help})
	}
	m := &metrics{
		registry: prometheus.NewRegistry(),
		leader:   gauge("leader", "1 while this replica holds the Lease."),
		objects:  gauge("objects", "Kubernetes objects that the leader has translated."),
		pending:  gauge("objects_pending", "Kubernetes objects whose newest version not all data planes have acknowledged."),
		refused:  gauge("objects_refused", "Kubernetes objects of which a server or a data plane refused a part."),
		failures: counter("sync_failures_total", "Failed attempts to read or write the group."),
		events:   counter("events_total", "Warning Events that were created."),
		transactions: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: prefix + "sync_duration_seconds", Help: "Time from the end of a batch of changes until the group has them.",
		}),
	}
	m.registry.MustRegister(
		collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
		m.leader, m.objects, m.pending, m.refused, m.failures, m.events, m.transactions,
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: prefix + "ready", Help: "1 while /readyz responds with 200."}, func() float64 {
			if ready() {
				return 1
			}
			return 0
		}),
	)
	return m
}

// resign resets what only the leader knows.
func (m *metrics) resign() {
	for _, g := range []prometheus.Gauge{m.leader, m.objects, m.pending, m.refused} {
		g.Set(0)
	}
}

// Metrics returns the handler that Prometheus scrapes.
func (c *Controller) Metrics() http.Handler {
	return promhttp.HandlerFor(c.metrics.registry, promhttp.HandlerOpts{})
}
