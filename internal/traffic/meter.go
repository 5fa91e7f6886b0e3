package traffic

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	metricsv1 "go.opentelemetry.io/proto/otlp/metrics/v1"
	"golang.org/x/sync/errgroup"

	"github.com/musterhq/muster/internal/traffic/counts"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/wire"
)

const (
	// meterInterval is how often a meter reports, and meterSends how many groups at a time.
	meterInterval, meterSends = time.Second, 16
	// MaxCounting bounds the data planes that count for a watch. A sample has about a tenth as many.
	MaxCounting = 2000
)

// InSample reports whether a watch, which may be nil, wants the data plane with a wire.Draw to count.
func InSample(w *musterv1.TrafficWatch, draw uint32) bool {
	return wire.Sample(w.GetSample()).Has(0, draw)
}

// Meter knows which groups are watched, sums their requests and passes the sums on. A watch ends wire.TrafficLease
// after its last renewal, so its end needs no message. The methods are safe for concurrent use.
type Meter struct {
	send    func(context.Context, *musterv1.WatchedTraffic) error
	log     *slog.Logger
	wake    chan struct{}
	watches atomic.Pointer[map[string]*musterv1.TrafficWatch] // those of groups, for readers without the lock

	mu     sync.Mutex
	groups map[string]*watched
}

// watched is a watch and its unsent traffic.
type watched struct {
	watch    *musterv1.TrafficWatch
	until    time.Time
	sums     *counts.Sums
	counting map[uint32]bool // by wire.Draw
}

// NewMeter returns a meter that passes its sums to send.
func NewMeter(send func(context.Context, *musterv1.WatchedTraffic) error, log *slog.Logger) *Meter {
	return &Meter{send: send, log: log, wake: make(chan struct{}, 1), groups: map[string]*watched{}}
}

// Watches returns the watches by group. The map is never changed, and a watch is replaced only by its renewal.
func (m *Meter) Watches() map[string]*musterv1.TrafficWatch {
	if watches := m.watches.Load(); watches != nil {
		return *watches
	}
	return nil
}

// Wants reports whether a group is watched, with a data plane in the sample.
func (m *Meter) Wants(group, node string) bool { return InSample(m.Watches()[group], wire.Draw(node)) }

// Renew begins or renews watches. One that the meter has with the same renewal changes nothing.
func (m *Meter) Renew(watches ...*musterv1.TrafficWatch) {
	m.mu.Lock()
	defer m.mu.Unlock()
	renewed := false
	for _, w := range watches {
		g := m.groups[w.GetGroup()]
		if g == nil {
			g = &watched{sums: &counts.Sums{}, counting: map[uint32]bool{}}
			m.groups[w.GetGroup()] = g
		} else if g.watch.GetRenewal() == w.GetRenewal() {
			continue
		}
		g.watch, g.until, renewed = w, time.Now().Add(wire.TrafficLease), true
	}
	if renewed {
		m.publish()
		select {
		case m.wake <- struct{}{}:
		default:
		}
	}
}

// publish updates the result of Watches. The lock must be held.
func (m *Meter) publish() {
	watches := make(map[string]*musterv1.TrafficWatch, len(m.groups))
	for group, g := range m.groups {
		watches[group] = g.watch
	}
	m.watches.Store(&watches)
}

// update changes a group's unsent traffic, if it is watched.
func (m *Meter) update(group string, change func(*watched)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if g := m.groups[group]; g != nil {
		change(g)
	}
}

// Count adds one request of this data plane.
func (m *Meter) Count(group, service, route string, o Outcome, took time.Duration) {
	m.update(group, func(g *watched) { g.count(counts.NameOf(service, route), o, float64(took.Milliseconds()), 1) })
}

// AddEnvoy adds the requests in an Envoy's export, of both sides of a rollout.
func (m *Meter) AddEnvoy(group string, export *metricsv1.ResourceMetrics) {
	m.update(group, func(g *watched) {
		for _, point := range points(export) {
			service, route, o := describe(point)
			for milliseconds, n := range durations(point) {
				g.count(counts.NameOf(service, route), o, milliseconds, n)
			}
		}
	})
}

// Add adds a report to a group.
func (m *Meter) Add(group string, report *musterv1.WatchedTraffic) {
	m.update(group, func(g *watched) {
		g.sums.Add(report)
		g.cover(report.GetDataPlanes())
	})
}

func (g *watched) count(name counts.Name, o Outcome, milliseconds float64, n uint64) {
	t, bounds := g.sums.Of(name), wire.TrafficBounds()
	bucket, _ := slices.BinarySearch(bounds[:], milliseconds)
	t.Latency[bucket] += n
	switch o.class() {
	case failed:
		t.Errors += n
		t.ErrorCauses.Add(o.cause(), n)
	case denied, refused:
		t.ClientErrors += n
		t.ClientErrorCauses.Add(o.cause(), n)
	case succeeded, redirected:
	}
}

func (g *watched) cover(draws []uint32) {
	for _, draw := range draws {
		if len(g.counting) < MaxCounting && InSample(g.watch, draw) {
			g.counting[draw] = true
		}
	}
}

// Run ends watches and sends the sums until ctx ends. It is idle while nothing is watched.
//
// instruct, unless nil, is called before each report and once after the last watch. It tells the data planes of
// this port about the watches, and returns the wire.Draw of those that count, by group.
func (m *Meter) Run(ctx context.Context, instruct func(map[string]*musterv1.TrafficWatch) map[string][]uint32) {
	// Sending has its own goroutine, so that an upstream that hangs delays neither renewals nor the end of a watch.
	due := make(chan struct{}, 1)
	var sending sync.WaitGroup
	defer sending.Wait()
	defer close(due)
	sending.Go(func() {
		for range due {
			m.flush(ctx)
		}
	})
	for {
		wake, next := m.wake, (<-chan time.Time)(nil)
		if len(m.Watches()) > 0 {
			wake, next = nil, time.After(meterInterval) // vet:allow an unreferenced timer is garbage collected
		}
		select {
		case <-ctx.Done():
			return
		case <-wake:
		case <-next:
		}
		m.expire()
		if instruct != nil {
			for group, draws := range instruct(m.Watches()) {
				m.update(group, func(g *watched) { g.cover(draws) })
			}
		}
		select {
		case due <- struct{}{}:
		default:
		}
	}
}

func (m *Meter) expire() {
	m.mu.Lock()
	defer m.mu.Unlock()
	before, now := len(m.groups), time.Now()
	maps.DeleteFunc(m.groups, func(_ string, g *watched) bool { return !now.Before(g.until) })
	if len(m.groups) < before {
		m.publish()
	}
}

func (m *Meter) flush(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, sendTimeout)
	defer cancel()
	var sends errgroup.Group
	sends.SetLimit(meterSends)
	for group := range m.Watches() {
		unsent := watched{sums: &counts.Sums{}, counting: map[uint32]bool{}}
		m.update(group, func(g *watched) {
			g.sums, unsent.sums = unsent.sums, g.sums
			g.counting, unsent.counting = unsent.counting, g.counting
		})
		report := unsent.sums.Report(group)
		report.DataPlanes = slices.Collect(maps.Keys(unsent.counting))
		if len(report.GetRoutes())+len(report.GetDataPlanes()) == 0 && report.GetOmitted() == nil {
			continue
		}
		sends.Go(func() error {
			if err := m.send(ctx, report); err != nil {
				m.log.Debug("cannot report the traffic of a watched group", "group", group, "error", err)
			}
			return nil
		})
	}
	_ = sends.Wait() // always nil
}
