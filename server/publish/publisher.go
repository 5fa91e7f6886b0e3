package publish

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/failpoint"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/fleet"
	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/server/xds"
	"github.com/musterhq/muster/wire"
)

// Store is the replicated store that a Publisher follows.
type Store interface {
	State() *state.State
	Watch() (<-chan struct{}, func())
	Ready() error
}

// Fleet learns which groups and versions are served.
type Fleet interface {
	Created(group string, at time.Time)
	Published(group string, v fleet.Version)
	Dropped(group string)
}

// Config holds what a Publisher depends on. Every field but Sign is required.
type Config struct {
	Store   Store
	Fleet   Fleet
	Sign    func(*musterv1.Manifest) // nil leaves manifests unsigned
	Metrics prometheus.Registerer
	Logger  *slog.Logger
	Now     func() time.Time
}

// Publisher follows the store and publishes each group's snapshot. One goroutine, Run,
// publishes, so a group's revisions come in order. All other methods are safe for
// concurrent use.
type Publisher struct {
	cfg     Config
	metrics *metrics
	hub     *xds.Hub // snapshots for Envoy, the embedded gateway and relays
	grpcHub *xds.Hub // snapshots for proxyless gRPC clients
	ready   atomic.Bool

	mu     sync.RWMutex
	groups map[string]*group // by id
}

// group is one group as it is served.
type group struct {
	id        string
	current   atomic.Pointer[publication]
	withheld  atomic.Pointer[withheld]               // nil when the newest state is served
	trial     atomic.Pointer[trial]                  // the latest trial that is not published yet
	report    atomic.Pointer[musterv1.CompileReport] // of the newest state; nil without faults
	proxyless proxylessGroup

	mu     sync.Mutex
	recent []*publication // oldest first, the current one last
}

// publication is one group at one revision. It is immutable.
type publication struct {
	group    *state.Group
	compiled *compile.Compiled
	snap     *snapshot.Snapshot
}

// withheld is a state of a group that is not served, and why.
type withheld struct {
	group  *state.Group
	reason error
}

const (
	// readyPoll is the interval of checks whether the store and the groups are ready.
	readyPoll = 20 * time.Millisecond
	// recentPublications is how many publications of a group are kept as bases for trial
	// compilations. Each keeps an old state of the group in memory.
	recentPublications = 4
)

// New returns a Publisher that serves nothing before Run.
func New(cfg Config) *Publisher {
	return &Publisher{cfg: cfg, metrics: newMetrics(cfg.Metrics), hub: xds.NewHub(), grpcHub: xds.NewHub(), groups: map[string]*group{}}
}

// Run publishes until ctx ends.
func (p *Publisher) Run(ctx context.Context) error {
	wake, cancel := p.cfg.Store.Watch()
	defer cancel()
	defer p.ready.Store(false)
	// An older state must not be served: a data plane that reconnects here would go back.
	if !poll(ctx, readyPoll, func() bool { return p.cfg.Store.Ready() == nil }) {
		return nil
	}
	for {
		p.publishAll(p.cfg.Store.State())
		p.ready.Store(true)
		select {
		case <-ctx.Done():
			return nil
		case <-wake:
		}
	}
}

// Ready reports whether Run has published every group of a store that caught up.
func (p *Publisher) Ready() bool { return p.ready.Load() }

// WaitReady waits until the publisher is ready. It returns false when ctx ends first.
func (p *Publisher) WaitReady(ctx context.Context) bool { return poll(ctx, readyPoll, p.Ready) }

// WaitGroup waits until a group is published. It returns false when ctx ends first.
func (p *Publisher) WaitGroup(ctx context.Context, id string) bool {
	return poll(ctx, readyPoll/4, func() bool {
		g := p.group(id)
		return g != nil && g.current.Load() != nil
	})
}

// poll returns true once ok does, false when ctx ends first.
func poll(ctx context.Context, interval time.Duration, ok func() bool) bool {
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for !ok() {
		select {
		case <-ctx.Done():
			return false
		case <-tick.C:
		}
	}
	return true
}

// publishAll publishes every group that differs from the state. An unchanged group costs
// one comparison of pointers.
func (p *Publisher) publishAll(st *state.State) {
	n := 0
	for next := range st.Groups() {
		n++
		g := p.group(next.ID())
		if g == nil {
			g = p.add(next.ID())
		}
		if last := g.current.Load(); (last == nil || last.group != next) && !g.withholds(next) {
			p.publish(g, last, next)
		}
	}
	p.mu.RLock()
	known := len(p.groups)
	p.mu.RUnlock()
	if known > n {
		p.removeDeleted(st)
	}
}

// publish makes the state next the publication of g that follows last.
func (p *Publisher) publish(g *group, last *publication, next *state.Group) {
	v := wire.Version{Epoch: next.Epoch(), Revision: next.Revision()}
	if last != nil && last.snap.Version() == v && last.group.View() == next.View() {
		g.set(&publication{next, last.compiled, last.snap}) // only metadata changed
		return
	}
	created := next.Meta().GetCreatedAt().AsTime()
	if last == nil && Uncommitted(next) {
		p.hub.Expect(g.id)
		p.cfg.Fleet.Created(g.id, created)
		return
	}
	began := p.cfg.Now()
	pub, report, err := p.compile(g, last, next, v)
	p.report(g, next, report)
	if err != nil {
		g.withheld.Store(&withheld{next, err})
		p.metrics.failures.WithLabelValues(g.id).Inc()
		p.cfg.Logger.Error("revision not served, the group stays at its last good one",
			"group", g.id, "revision", next.Revision(), "error", err)
		return
	}
	g.set(pub)
	// The fleet comes first: it must know a version before a data plane acknowledges it.
	p.cfg.Fleet.Created(g.id, created)
	p.cfg.Fleet.Published(g.id, v)
	failpoint.Hit("push")
	p.hub.Publish(pub.snap)
	p.publishProxyless(g, false)
	p.metrics.seconds.Observe(p.cfg.Now().Sub(began).Seconds())
	p.metrics.revision.WithLabelValues(g.id).Set(float64(v.Revision))
}

// Uncommitted reports whether a group took over the id or name of a deleted one and has
// had no commit yet. It is not served: the data planes of the deleted group keep their
// configuration until there is a new one.
func Uncommitted(g *state.Group) bool {
	if g.Revision() == 0 || g.View().Len() > 0 {
		return false
	}
	for r := range g.Revisions() {
		if r.GetLevel() == 0 || r.GetRevision() == 1 {
			return false
		}
	}
	return true // at most its level was changed
}

// compile returns the publication of next that follows last, which may be nil, and its report.
// It recovers from a panic of the compiler, so that one group's object cannot stop the others.
func (p *Publisher) compile(g *group, last *publication, next *state.Group, v wire.Version) (pub *publication, report *musterv1.CompileReport, err error) {
	defer func() {
		if r := recover(); r != nil {
			pub, err = nil, fmt.Errorf("the compiler failed: %v", r)
			report = &musterv1.CompileReport{Withheld: err.Error(), Total: 1}
		}
	}()
	var (
		compiled *compile.Compiled
		delta    compile.Delta
		snap     *snapshot.Snapshot
	)
	if last == nil {
		compiled, delta, _ = compile.Full(next.View())
		snap = snapshot.Empty(g.id, v.Epoch).Signed(p.cfg.Sign)
	} else {
		if t := g.takeTrial(last, next); t != nil {
			compiled, delta = t.compiled, t.delta
		} else {
			compiled, delta, _ = last.compiled.Next(next.View(), changesBetween(last.group, next))
		}
		snap = last.snap
	}
	report = compiled.Report(maxReported)
	if why := report.GetWithheld(); why != "" {
		return nil, report, errors.New(why)
	}
	return &publication{next, compiled, snap.Next(v, delta).Published(p.cfg.Now())}, report, nil
}

// changesBetween returns the differences between two states of a group. The group's own
// change sets give them if they reach back to the very content of from. After a trim, a
// restore, or a group that took over a deleted one's id, the two views are compared.
func changesBetween(from, to *state.Group) []state.Change {
	if base, ok := to.At(from.Revision()); ok && base == from.View() {
		if changes, ok := to.Changes(from.Revision(), to.Revision()); ok {
			return changes
		}
	}
	return compareViews(from.View(), to.View())
}

func compareViews(from, to state.View) []state.Change {
	var changes []state.Change
	for e := range from.Entries() {
		if after, ok := to.Get(e.Key); !ok || after != e {
			changes = append(changes, state.Change{Key: e.Key, Before: e, After: after})
		}
	}
	for e := range to.Entries() {
		if _, ok := from.Get(e.Key); !ok {
			changes = append(changes, state.Change{Key: e.Key, After: e})
		}
	}
	return changes
}

// removeDeleted ends the groups that the state no longer has.
func (p *Publisher) removeDeleted(st *state.State) {
	p.mu.Lock()
	var deleted []*group
	for id, g := range p.groups {
		if found, ok := st.Group(id); !ok || found.ID() != id {
			delete(p.groups, id)
			deleted = append(deleted, g)
		}
	}
	p.mu.Unlock()
	for _, g := range deleted {
		p.hub.Remove(g.id)
		p.removeProxyless(g)
		p.cfg.Fleet.Dropped(g.id)
		p.metrics.remove(g.id)
		p.cfg.Logger.Info("group deleted, closing its streams", "group", g.id)
	}
}

func (p *Publisher) group(id string) *group {
	p.mu.RLock()
	defer p.mu.RUnlock()
	return p.groups[id]
}

func (p *Publisher) add(id string) *group {
	p.metrics.add(id)
	g := &group{id: id}
	p.mu.Lock()
	p.groups[id] = g
	p.mu.Unlock()
	return g
}

func (g *group) set(pub *publication) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.recent) == recentPublications {
		copy(g.recent, g.recent[1:])
		g.recent = g.recent[:recentPublications-1]
	}
	g.recent = append(g.recent, pub)
	g.current.Store(pub)
	g.withheld.Store(nil)
}

// withholds reports whether next was compiled before and is not served.
func (g *group) withholds(next *state.Group) bool {
	w := g.withheld.Load()
	return w != nil && w.group == next
}

// Withheld returns why the newest revision of a group is not served; empty when it is.
func (p *Publisher) Withheld(id string) string {
	if g := p.group(id); g != nil {
		if w := g.withheld.Load(); w != nil {
			return w.reason.Error()
		}
	}
	return ""
}
