package publish

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/parallel"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/failpoint"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/fleet"
	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/server/upgrade"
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

// Publisher follows the store and publishes each group's snapshot. Groups are published
// concurrently, and each group's revisions in order. All methods but Run are safe for
// concurrent use.
type Publisher struct {
	cfg     Config
	metrics *metrics
	hub     *xds.Hub // snapshots for Envoy, the embedded gateway and relays
	grpcHub *xds.Hub // snapshots for proxyless gRPC clients
	ready   atomic.Bool
	trials  chan struct{} // holds a token for each running trial
	blank   func() blank
	// checked is the last state for which Published was true. It stays true for the groups of that state.
	checked atomic.Pointer[state.State]

	mu     sync.RWMutex
	groups map[string]*group // by id
	// awaiting has the groups that the upgrade check withholds, except those of controllers.
	awaiting map[string]bool
}

// group is one group as it is served.
type group struct {
	id        string
	current   atomic.Pointer[publication]
	withheld  atomic.Pointer[withheld]               // nil when the newest state is served
	report    atomic.Pointer[musterv1.CompileReport] // of the newest state; nil without faults
	clear     atomic.Pointer[state.View]             // the newest view in which the upgrade check has found nothing; nil once it is marked
	proxyless proxylessGroup
	compiling prometheus.Counter // kept here, so that a late trial does not revive a deleted group's series

	mu     sync.Mutex
	trials []*trial       // those that are not published yet; each builds on the one before
	recent []*publication // without snapshots, which trials do not need; oldest first, the current one last
}

// publication is one group at one revision. It is immutable.
type publication struct {
	group    *state.Group
	compiled *compile.Compiled // during a rollout, of the candidate
	snap     *snapshot.Snapshot
	staged   *staged // nil without a rollout
}

// withheld says why the newest state of a group is not served.
type withheld struct{ reason error }

const (
	// readyPoll is the interval of checks whether the store and the groups are ready.
	readyPoll = 20 * time.Millisecond
	// recentPublications is how many publications of a group are kept as bases for trial
	// compilations. Each keeps an old state of the group in memory.
	recentPublications = 4
	// largeBody is the size from which sharing a body saves more than the index nodes that it takes.
	largeBody = 2 << 10
)

// New returns a Publisher that serves nothing before Run.
func New(cfg Config) *Publisher {
	return &Publisher{
		cfg: cfg, metrics: newMetrics(cfg.Metrics), hub: xds.NewHub(), grpcHub: xds.NewHub(),
		trials: make(chan struct{}, maxCompilations()), blank: sync.OnceValue(compileBlank),
		groups: map[string]*group{}, awaiting: map[string]bool{},
	}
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
	s := &scheduler{publish: p.publishGroup}
	s.run(ctx, p.cfg.Store, wake, func() { p.ready.Store(true) })
	return nil
}

// Ready reports whether Run has published every group of a store that caught up.
func (p *Publisher) Ready() bool { return p.ready.Load() }

// WaitReady waits until the publisher is ready. It returns false when ctx ends first.
func (p *Publisher) WaitReady(ctx context.Context) bool { return poll(ctx, readyPoll, p.Ready) }

// WaitGroup waits until data planes can subscribe to a group. It returns false when ctx ends first.
func (p *Publisher) WaitGroup(ctx context.Context, id string) bool {
	return poll(ctx, readyPoll/4, func() bool { return p.hub.Current(id, "") != nil })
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

// publishGroup makes next the served state of a group, or removes the group if next is nil. Calls
// for one id must not overlap.
func (p *Publisher) publishGroup(id string, next *state.Group) {
	defer parallel.Occupy()()
	g := p.group(id)
	if next == nil {
		if g != nil {
			p.remove(g)
		}
		return
	}
	if g == nil {
		g = p.add(id)
	}
	last := g.current.Load()
	replaced := last != nil && !last.group.Meta().GetCreatedAt().AsTime().Equal(next.Meta().GetCreatedAt().AsTime())
	if !replaced || !Uncommitted(next) {
		p.publish(g, last, next)
	}
	// After a skipped deletion or a restore, another group has the id. If that one is not served, neither may its predecessor be.
	if replaced && g.current.Load() == last {
		p.remove(g)
		p.publish(p.add(id), nil, next)
	}
}

// publish makes the state next the publication of g that follows last.
func (p *Publisher) publish(g *group, last *publication, next *state.Group) {
	v := wire.Version{Epoch: next.Epoch(), Revision: next.Revision()}
	if last != nil && last.snap.Version() == v && last.group.View() == next.View() {
		p.publishMetadata(g, last, next)
		return
	}
	created := next.Meta().GetCreatedAt().AsTime()
	if last == nil && Uncommitted(next) {
		p.hub.Expect(g.id)
		p.cfg.Fleet.Created(g.id, created)
		report := &musterv1.CompileReport{}
		_ = p.checkUpgrade(g, next, nil, report) // it is not served either way
		p.report(g, next, report)
		return
	}
	began := p.cfg.Now()
	defer p.timed(g, began)
	pub, report, err := p.compile(g, last, next, v)
	err = cmp.Or(p.checkUpgrade(g, next, pub, report), err)
	p.report(g, next, report)
	if err != nil {
		p.withhold(g, next, err)
		if last == nil { // the fleet must still know the group's data planes, and that they lack this version
			p.cfg.Fleet.Created(g.id, created)
			p.cfg.Fleet.Published(g.id, v)
		}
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
	p.metrics.sized(next, pub.compiled)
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
		if r.GetLevel() == 0 || state.RevisionsBetween(0, r.GetRevision()) == 0 {
			return false
		}
	}
	return true // at most its level was changed
}

// publishMetadata is publish for a state that has the content of last.
func (p *Publisher) publishMetadata(g *group, last *publication, next *state.Group) {
	if g.withheld.Load() != nil || upgrade.Accepted(last.group.Meta()) != upgrade.Accepted(next.Meta()) {
		report := last.compiled.Report(maxReported)
		err := p.checkUpgrade(g, next, last, report)
		p.report(g, next, report)
		if err != nil {
			p.withhold(g, next, err)
			return
		}
	}
	g.set(&publication{next, last.compiled, last.snap, last.staged})
	p.publishProxyless(g, false) // a higher quota may admit it
	p.metrics.sized(next, last.compiled)
}

// withhold records why a state of a group is not served.
func (p *Publisher) withhold(g *group, st *state.Group, why error) {
	g.withheld.Store(&withheld{errors.New(display.Namer(st.DisplayName).In(why.Error()))})
	p.metrics.failures.WithLabelValues(g.id).Inc()
	p.cfg.Logger.Error("revision not served, the group stays at its last good one", "group", g.id, "revision", st.Revision(), "error", why)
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
	if next.Rollout() != nil || last != nil && last.staged != nil {
		return p.compileStaged(g, last, next, v)
	}
	var (
		compiled *compile.Compiled
		delta    compile.Delta
		snap     *snapshot.Snapshot
	)
	if last == nil {
		compiled, delta = p.blank().full(next.View())
		snap = p.emptySnapshot(next)
	} else {
		if compiled, delta = g.takeTrials(last, next); compiled != nil {
			if next.View().Len() > 2*last.group.View().Len() {
				// The trial's view shares little with the committed one. Otherwise the pointer is worth
				// more, as pending trials have it as their base.
				compiled = compiled.For(next.View())
			}
		} else {
			compiled, delta, _ = last.compiled.Next(next.View(), changesBetween(last.group, next))
		}
		snap = last.snap
	}
	report = compiled.Report(maxReported)
	if why := report.GetWithheld(); why != "" {
		return nil, report, errors.New(why)
	}
	snap = snap.Next(v, delta).WithGroupCreated(next.Meta().GetCreatedAt()).Published(p.cfg.Now())
	if next.View().Len() > 0 { // else all groups share the blank's bodies
		compiled = compiled.WithBodies(largeBodies(snap, delta))
	}
	return &publication{next, compiled, snap, nil}, report, nil
}

// largeBodies returns the snapshot's copies of the large resources of a delta.
func largeBodies(snap *snapshot.Snapshot, delta compile.Delta) map[compile.Key][]byte {
	bodies := map[compile.Key][]byte{}
	for _, r := range delta.Upsert {
		if len(r.Body) < largeBody || r.View == compile.ViewSotW { // that view is built on demand
			continue
		}
		if served, ok := snap.Set(r.TypeURL, snapshot.View{Client: r.View, Parts: true}).Get(r.Name); ok {
			bodies[r.Key] = served.Body
		}
	}
	return bodies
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
	return slices.Collect(state.Differences(from, to))
}

// timed adds the time since began to what a group's compilations took.
func (p *Publisher) timed(g *group, began time.Time) {
	g.compiling.Add(max(0, p.cfg.Now().Sub(began).Seconds()))
}

// remove ends a group that the state no longer has.
func (p *Publisher) remove(g *group) {
	p.mu.Lock()
	delete(p.groups, g.id)
	delete(p.awaiting, g.id)
	p.mu.Unlock()
	p.hub.Remove(g.id)
	p.removeProxyless(g)
	p.cfg.Fleet.Dropped(g.id)
	p.metrics.remove(g.id)
	p.cfg.Logger.Info("group deleted, closing its streams", "group", g.id)
}

func (p *Publisher) group(id string) *group {
	p.mu.RLock()
	defer p.mu.RUnlock()
	return p.groups[id]
}

func (p *Publisher) add(id string) *group {
	p.metrics.add(id)
	g := &group{id: id, compiling: p.metrics.compiling.WithLabelValues(id)}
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
	g.recent = append(g.recent, &publication{group: pub.group, compiled: pub.compiled, staged: pub.staged})
	g.current.Store(pub)
	g.withheld.Store(nil)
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

// WithheldGroups returns the ids of the groups whose newest revision is not served.
func (p *Publisher) WithheldGroups() map[string]bool {
	p.mu.RLock()
	defer p.mu.RUnlock()
	ids := map[string]bool{}
	for id, g := range p.groups {
		if g.withheld.Load() != nil {
			ids[id] = true
		}
	}
	return ids
}

// Compiled returns the compilation that is served for a group, or nil if there is none.
func (p *Publisher) Compiled(id string) *compile.Compiled {
	if g := p.group(id); g != nil {
		if pub := g.current.Load(); pub != nil {
			return pub.compiled
		}
	}
	return nil
}

// sizeLimit returns the limit on the size of a group's compilation.
func sizeLimit(g *state.Group, compiled *compile.Compiled) uint64 {
	return cmp.Or(g.Meta().GetQuota().GetCompiledBytes(), compiled.DefaultLimit())
}
