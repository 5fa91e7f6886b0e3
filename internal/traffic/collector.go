package traffic

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/musterhq/muster/internal/traffic/counts"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/wire"
)

const (
	// interval is how long a collector sums before it sends, and sendTimeout how long it then tries.
	interval    = 2 * time.Second
	sendTimeout = 5 * time.Second
	// maxRoutes and maxRouteID bound a side's sums. Other routes count as requests without a route.
	maxRoutes  = 10_000
	maxRouteID = wire.MaxTrafficRoute
	// maxStep is above every step of a plan.
	maxStep = 32
)

// Collector sums traffic by group, side, step and route. Its methods are safe for concurrent use.
type Collector struct {
	send func(context.Context, *musterv1.RolloutTraffic) error
	log  *slog.Logger
	wake chan struct{}

	mu     sync.Mutex
	groups map[string]*sums
	// counted is the rollout of the last request that Count added, and countedAt its time.
	counted   uint64
	countedAt time.Time
}

// sums is the unsent traffic of one rollout.
type sums struct {
	rollout      uint64
	cohort, rest side
}

type side map[key]*musterv1.RouteTraffic

type key struct {
	route string
	step  uint32
}

// NewCollector returns a collector that passes its sums to send, one group at a time.
func NewCollector(send func(context.Context, *musterv1.RolloutTraffic) error, log *slog.Logger) *Collector {
	return &Collector{send: send, log: log, wake: make(chan struct{}, 1), groups: map[string]*sums{}}
}

// of returns the sums of a rollout, which replace those of another one. The lock must be held.
func (c *Collector) of(group string, rollout uint64) *sums {
	s := c.groups[group]
	if s == nil || s.rollout != rollout {
		s = &sums{rollout, side{}, side{}}
		c.groups[group] = s
		select {
		case c.wake <- struct{}{}:
		default:
		}
	}
	return s
}

func (s side) of(route string, step uint32) *musterv1.RouteTraffic {
	k := key{route, min(step, maxStep)}
	if sum := s[k]; sum != nil {
		return sum
	}
	if route != "" && (len(s) >= maxRoutes || len(route) > maxRouteID) {
		return s.of("", step)
	}
	k.route = strings.Clone(route)
	s[k] = &musterv1.RouteTraffic{Route: k.route, Step: k.step, Latency: make([]uint64, counts.Buckets), SuccessLatency: make([]uint64, counts.Buckets)}
	return s[k]
}

func (s side) add(routes []*musterv1.RouteTraffic) {
	for _, t := range routes {
		counts.Add(s.of(t.GetRoute(), t.GetStep()), t)
	}
}

// count adds n requests with the same outcome and duration.
func (s side) count(route string, o Outcome, milliseconds float64, n uint64) {
	t, bounds := s.of(route, 0), wire.TrafficBounds()
	bucket, _ := slices.BinarySearch(bounds[:], milliseconds)
	t.Requests += n
	t.Classified += n
	t.Latency[bucket] += n
	switch o.class() {
	case succeeded:
		t.SuccessLatency[bucket] += n
	case failed:
		t.Errors += n
	case denied:
		t.Denied += n
	case refused:
		t.Refused += n
	case redirected:
		t.Redirected += n
	}
}

// countedFor adds to the time that the counts cover. The leader needs it for rates, because reports come at no fixed times.
func (s side) countedFor(d time.Duration) {
	if d >= time.Microsecond {
		s.of("", 0).CountedMicros += uint64(d.Microseconds())
	}
}

// Count adds one request of this data plane.
func (c *Collector) Count(group string, rollout uint64, candidate bool, route string, o Outcome, took time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if s := c.groups[group]; s != nil && rollout < s.rollout {
		return // a long request of an earlier rollout must not displace the sums
	}
	s := c.of(group, rollout)
	to := s.rest
	if candidate {
		to = s.cohort
	}
	to.count(route, o, float64(took.Milliseconds()), 1)
	now := time.Now()
	if c.counted == rollout {
		to.countedFor(now.Sub(c.countedAt))
	}
	c.counted, c.countedAt = rollout, now
}

// Add adds a report. The caller must have checked that its group and rollout exist.
func (c *Collector) Add(t *musterv1.RolloutTraffic) {
	if len(t.GetCohort())+len(t.GetRest()) == 0 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.of(t.GetGroup(), t.GetId())
	s.cohort.add(t.GetCohort())
	s.rest.add(t.GetRest())
}

// Run sends the sums until ctx ends. It is idle while nothing is added.
func (c *Collector) Run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-c.wake:
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(interval): // vet:allow an unreferenced timer is garbage collected
		}
		c.flush(ctx)
	}
}

func (c *Collector) flush(ctx context.Context) {
	c.mu.Lock()
	groups := c.groups
	c.groups = map[string]*sums{}
	c.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, sendTimeout)
	defer cancel()
	for group, s := range groups {
		t := &musterv1.RolloutTraffic{Group: group, Id: s.rollout, Cohort: slices.Collect(maps.Values(s.cohort)), Rest: slices.Collect(maps.Values(s.rest))}
		if err := c.send(ctx, t); err != nil {
			c.log.Debug("cannot report the traffic of a rollout", "group", group, "rollout", s.rollout, "error", err)
		}
	}
}

// Report sends a report to the server or relay that connect returns, which is dataplane.Client.Conn.
func Report(ctx context.Context, connect func() (grpc.ClientConnInterface, func(failed bool), error), req *musterv1.ReportTrafficRequest) error {
	conn, release, err := connect()
	if err != nil {
		return err
	}
	defer release(false) // the xDS stream judges the connection
	_, err = musterv1.NewTrafficServiceClient(conn).ReportTraffic(ctx, req)
	return err
}
