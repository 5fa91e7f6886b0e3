package top

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/musterhq/muster/internal/traffic"
	"github.com/musterhq/muster/internal/traffic/counts"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/wire"
)

const (
	// Tick is the time between calls of [Board.Advance].
	Tick = time.Second
	// MaxRows bounds the rows of each kind in a response.
	MaxRows = 1000

	// idle is how long a watch outlasts the last call, and renewAfter how often it is renewed meanwhile.
	idle, renewAfter = 30 * time.Second, 10 * time.Second
	// warmUp bounds the wait for all data planes to count. Earlier requests are dropped, as they would lower the rates.
	warmUp = 10 * time.Second
	// silence is how long a data plane counts as covered after the last report that named it.
	silence = 5 * time.Second
	// The lengths of intervals are multiples of Envoy's time between exports.
	firstInterval, nextInterval = 5 * time.Second, 10 * time.Second
	maxIntervals                = 30
	// maxCells bounds the services and routes of one interval, of all watched groups together.
	maxCells = 20_000
)

// Config describes a board. All fields are required.
type Config struct {
	// Group returns a group by its id, while this server leads.
	Group func(id string) (*state.Group, bool)
	// Connected returns the number of a group's connected data planes.
	Connected func(id string) int
	// Renew gets the watches that begin or are renewed. It must not block.
	Renew func([]*musterv1.TrafficWatch)
	Now   func() time.Time
}

// Board holds the watches. Its methods are safe for concurrent use, but calls of Advance must not overlap.
type Board struct {
	cfg Config

	mu      sync.Mutex
	watches map[string]*watch
}

// watch is the watch of one group.
type watch struct {
	id    string
	owner time.Time // the group's ExistsSince
	began time.Time
	names names // only for Advance

	mu                 sync.Mutex
	order              *musterv1.TrafficWatch
	asked, renewed     time.Time
	heard              map[uint32]time.Time // by wire.Draw
	covered, connected int
	since              time.Time // zero while it warms up
	open               *interval // nil while it warms up
	sums               *counts.Sums
	window             *window
}

// New returns a board without watches.
func New(cfg Config) *Board { return &Board{cfg: cfg, watches: map[string]*watch{}} }

func (b *Board) all() []*watch {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Collect(maps.Values(b.watches))
}

// Watches returns the watches as they were last renewed.
func (b *Board) Watches() (orders []*musterv1.TrafficWatch) {
	for _, w := range b.all() {
		w.mu.Lock()
		orders = append(orders, w.order)
		w.mu.Unlock()
	}
	return orders
}

// Get begins or prolongs the watch of a group, by id, and returns its figures. The request must be valid. It costs
// O(rows and points of the response), and for a service O(its routes).
func (b *Board) Get(req *musterv1.GetTrafficRequest) *musterv1.GetTrafficResponse {
	g, found := b.cfg.Group(req.GetGroup())
	if !found {
		return &musterv1.GetTrafficResponse{} // the caller's next call finds the new leader, or the error
	}
	w := b.watchOf(g)
	w.mu.Lock()
	resp := &musterv1.GetTrafficResponse{
		CountingSince: timestamp(w.since), CoveredDataPlanes: uint32(w.covered), ConnectedDataPlanes: uint32(w.connected), Sample: w.order.GetSample(),
	}
	window := w.window
	w.mu.Unlock()
	window.describe(g, req, resp)
	return resp
}

// watchOf returns the watch of a group, and notes that it is wanted.
func (b *Board) watchOf(g *state.Group) *watch {
	now := b.cfg.Now()
	b.mu.Lock()
	defer b.mu.Unlock()
	w := b.watches[g.ID()]
	if w == nil || !w.owner.Equal(g.ExistsSince()) {
		w = &watch{
			id: g.ID(), owner: g.ExistsSince(), began: now, connected: b.cfg.Connected(g.ID()),
			heard: map[uint32]time.Time{}, sums: &counts.Sums{}, window: &window{},
		}
		b.watches[g.ID()] = w
		b.cfg.Renew([]*musterv1.TrafficWatch{w.renew(now)})
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.asked = now
	return w
}

func (w *watch) renew(now time.Time) *musterv1.TrafficWatch {
	w.renewed, w.order = now, &musterv1.TrafficWatch{Group: w.id, Sample: uint32(wire.SampleOf(w.connected)), Renewal: uint64(now.UnixNano())}
	return w.order
}

// Add adds a report, if its group is watched.
func (b *Board) Add(report *musterv1.WatchedTraffic) {
	b.mu.Lock()
	w := b.watches[report.GetGroup()]
	b.mu.Unlock()
	if w == nil {
		return
	}
	now := b.cfg.Now()
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.open != nil {
		w.sums.Add(report)
	}
	for _, draw := range report.GetDataPlanes() {
		if _, known := w.heard[draw]; known || len(w.heard) < traffic.MaxCounting {
			w.heard[draw] = now
		}
	}
}

// Advance renews and ends watches, and completes their intervals.
func (b *Board) Advance() {
	watches := b.all()
	var renewed []*musterv1.TrafficWatch
	for _, w := range watches {
		g, found := b.cfg.Group(w.id)
		if b.end(w, !found || !w.owner.Equal(g.ExistsSince())) {
			continue
		}
		order, ended, sums := w.advance(b.cfg.Now(), b.cfg.Connected(w.id))
		if order != nil {
			renewed = append(renewed, order)
		}
		if ended == nil {
			continue
		}
		// Only this goroutine replaces the window, so responses need not wait for the work.
		ended.attribute(sums, w.names.of(g), maxCells/len(watches))
		next := w.window.with(ended)
		w.mu.Lock()
		w.window = next
		w.mu.Unlock()
	}
	b.cfg.Renew(renewed)
}

// end removes a watch if nobody wants it or its group is gone, and reports whether it did.
func (b *Board) end(w *watch, gone bool) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	w.mu.Lock()
	defer w.mu.Unlock()
	over := gone || b.cfg.Now().Sub(w.asked) >= idle
	if over && b.watches[w.id] == w {
		delete(b.watches, w.id)
	}
	return over
}

// advance returns the watch if it was renewed, and an interval with its requests if one has ended.
func (w *watch) advance(now time.Time, connected int) (renewed *musterv1.TrafficWatch, ended *interval, sums *counts.Sums) {
	w.mu.Lock()
	defer w.mu.Unlock()
	maps.DeleteFunc(w.heard, func(_ uint32, at time.Time) bool { return now.Sub(at) > silence })
	w.covered, w.connected = min(len(w.heard), connected), connected
	passed := func(d time.Duration, since time.Time) bool { return now.Sub(since) > d-Tick/2 }
	if passed(renewAfter, w.renewed) {
		renewed = w.renew(now)
	}
	if w.open == nil {
		if w.covered < connected && !passed(warmUp, w.began) {
			return renewed, nil, nil
		}
		w.since, w.open = now, &interval{from: now, covered: w.covered}
	}
	w.open.covered, w.open.partial = min(w.open.covered, w.covered), w.open.partial || w.covered < max(1, connected) // data planes may serve without a connection
	if passed(nextInterval, w.open.from) || (w.open.from.Equal(w.since) && passed(firstInterval, w.since)) {
		ended, sums = w.open, w.sums
		ended.to = now
		w.open, w.sums = &interval{from: now, covered: w.covered}, &counts.Sums{}
	}
	return renewed, ended, sums
}
