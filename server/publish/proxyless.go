package publish

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/wire"
)

// proxylessGroup is a group as proxyless gRPC clients see it. It is compiled only once such
// a client has subscribed: most groups have none.
type proxylessGroup struct {
	current atomic.Pointer[proxylessPublication] // nil before the first publication
	failure atomic.Pointer[withheld]             // nil unless the newest revision did not compile

	mu      sync.Mutex
	wanted  bool
	removed bool
	failed  *state.Group // the state that did not compile
}

// proxylessPublication is one group at one revision. It is immutable.
type proxylessPublication struct {
	group    *state.Group
	compiled *compile.Proxyless // during a rollout, of the candidate
	stable   *compile.Proxyless // the same as compiled unless snap has a candidate
	failure  error              // why the candidate does not compile
	snap     *snapshot.Snapshot
}

// publishProxyless publishes the group's current revision for proxyless clients, if there
// have been any. With want it does so from now on.
func (p *Publisher) publishProxyless(g *group, want bool) {
	pg := &g.proxyless
	pg.mu.Lock()
	defer pg.mu.Unlock()
	pg.wanted = pg.wanted || want
	pub, last := g.current.Load(), pg.current.Load()
	if !pg.wanted || pg.removed || pub == nil || pg.failed == pub.group || last != nil && last.group == pub.group {
		return
	}
	defer p.timed(g, p.cfg.Now())
	next, err := last.next(g.id, pub, p.cfg.Sign)
	if err != nil {
		pg.failed = pub.group
		pg.failure.Store(&withheld{err})
		p.metrics.failures.WithLabelValues(g.id).Inc()
		p.cfg.Logger.Error("revision not compiled for gRPC clients, they stay at its last good one",
			"group", g.id, "revision", pub.group.Revision(), "error", err)
		return
	}
	pg.current.Store(next)
	pg.failure.Store(nil)
	if next.failure != nil {
		pg.failure.Store(&withheld{fmt.Errorf("they get the stable side of rollout %d: %w", next.group.Rollout().GetId(), next.failure)})
	}
	if last == nil || last.snap != next.snap {
		p.grpcHub.Publish(next.snap)
	}
}

// next compiles the publication that follows last, which may be nil. It returns a panic of
// the compiler as an error.
func (last *proxylessPublication) next(id string, pub *publication, sign func(*musterv1.Manifest)) (next *proxylessPublication, err error) {
	defer func() {
		if r := recover(); r != nil {
			next, err = nil, fmt.Errorf("the compiler failed: %v", r)
		}
	}()
	v := pub.snap.Version()
	if last != nil && last.snap.Version() == v && last.group.View() == pub.group.View() {
		return &proxylessPublication{pub.group, last.compiled, last.stable, last.failure, last.snap}, nil // only metadata changed
	}
	stable := pub.group.Stable()
	base, changes := compile.EmptyProxyless(), []state.Change(nil)
	var snap *snapshot.Snapshot
	if last == nil {
		changes = compareViews(state.View{}, stable.View())
		snap = snapshot.Empty(id, v.Epoch).Signed(sign).WithTemplate(wire.ListenerType, compile.ServerListener)
	} else {
		base, changes, snap = last.stable, stableChanges(last.group, pub.group), last.snap
	}
	// No trial has measured this: whether a group has gRPC clients is not known when it is written.
	limit := compile.Limit{Bytes: max(sizeLimit(pub.group, pub.compiled), pub.compiled.Size(), pub.stable().Size())}
	compiled, delta, err := base.NextWithin(context.Background(), stable.View(), changes, limit)
	if err != nil {
		return nil, fmt.Errorf("%w; make them smaller, or raise the limit with `muster group quota %s --compiled-bytes SIZE`", err, id)
	}
	next = &proxylessPublication{group: pub.group, compiled: compiled, stable: compiled}
	before, _ := snap.Side()
	if now, _ := pub.snap.Side(); now == 0 && before == 0 {
		snap = snap.Next(v, delta)
	} else if now == 0 {
		snap = snap.NextStaged(v, delta, compile.Delta{}, nil)
	} else {
		if last == nil { // the stable side becomes an unpublished predecessor
			last = &proxylessPublication{group: stable, compiled: compiled}
			snap, delta = snap.Next(v, delta), compile.Delta{}
		}
		source, r := last.group, pub.group.Rollout()
		if before == 0 {
			source = source.Stable()
		}
		candidate, candidateDelta, err := last.compiled.NextWithin(context.Background(), pub.group.View(), changesBetween(source, pub.group), limit)
		if err == nil {
			next.compiled = candidate
		} else {
			next.failure, r = err, nil
		}
		snap = snap.NextStaged(v, delta, candidateDelta, r)
	}
	next.snap = snap.WithGroupCreated(pub.group.Meta().GetCreatedAt()).Published(pub.snap.PublishedAt())
	return next, nil
}

// removeProxyless ends the proxyless streams of a deleted group.
func (p *Publisher) removeProxyless(g *group) {
	g.proxyless.mu.Lock()
	defer g.proxyless.mu.Unlock()
	g.proxyless.removed = true
	p.grpcHub.Remove(g.id)
}

// Warnings returns, each once, what proxyless gRPC clients cannot honour of the services
// behind the listeners that they subscribe to. It does not block.
func (p *Publisher) Warnings(group string, listeners []string) []string {
	g := p.group(group)
	if g == nil {
		return nil
	}
	var all []string
	if f := g.proxyless.failure.Load(); f != nil {
		all = append(all, "the newest revision is not served to gRPC clients: "+f.reason.Error())
	}
	current := g.proxyless.current.Load()
	if current == nil {
		return all
	}
	seen := map[string]bool{}
	add := func(warning string) {
		if !seen[warning] {
			seen[warning] = true
			all = append(all, warning)
		}
	}
	for _, name := range listeners {
		if strings.HasPrefix(name, compile.ServerListenerPrefix) {
			continue
		}
		warnings, known := current.compiled.Warnings(name)
		if !known {
			add(fmt.Sprintf("xds:///%s: the group has no service of this id or name", name))
		}
		for _, w := range warnings {
			add(w.String())
		}
	}
	return all
}
