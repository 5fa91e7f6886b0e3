package publish

import (
	"errors"
	"fmt"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/wire"
)

// staged is what a publication has in addition during a rollout.
type staged struct {
	stable *compile.Compiled
	// failure is why the candidate does not compile. All data planes then get the stable side, and the
	// publication's compilation is that side's.
	failure error
}

// stable returns the compilation of the stable side.
func (pub *publication) stable() *compile.Compiled {
	if pub.staged == nil {
		return pub.compiled
	}
	return pub.staged.stable
}

// source returns the state that pub.compiled was compiled from.
func (pub *publication) source() *state.Group {
	if pub.staged != nil && pub.staged.failure != nil {
		return pub.group.Stable()
	}
	return pub.group
}

// compileStaged is compile for a group that has a rollout, or had one in last.
func (p *Publisher) compileStaged(g *group, last *publication, next *state.Group, v wire.Version) (*publication, *musterv1.CompileReport, error) {
	var (
		stable                      *compile.Compiled
		stableDelta, candidateDelta compile.Delta
	)
	if last == nil {
		// The stable side becomes an unpublished predecessor.
		compiled, delta := p.blank().full(next.Stable().View())
		snap := p.emptySnapshot(next).Next(v, delta)
		stable = compiled.WithBodies(largeBodies(snap, delta))
		last = &publication{group: next.Stable(), compiled: stable, snap: snap}
	} else {
		stable, stableDelta, _ = last.stable().Next(next.Stable().View(), stableChanges(last.group, next))
	}
	report := stable.Report(maxReported)
	if why := report.GetWithheld(); why != "" {
		return nil, report, errors.New(why)
	}
	pub, r := &publication{group: next, compiled: stable}, next.Rollout()
	if r != nil {
		candidate, delta, err := compileCandidate(g, last, next)
		pub.staged = &staged{stable, err}
		if err == nil {
			pub.compiled, candidateDelta, report = candidate, delta, candidate.Report(maxReported)
		} else {
			p.metrics.failures.WithLabelValues(g.id).Inc()
			p.cfg.Logger.Error("the candidate does not compile, all data planes get the stable side", "group", g.id, "rollout", r.GetId(), "error", err)
			r = nil
		}
	}
	pub.snap = last.snap.NextStaged(v, stableDelta, candidateDelta, r).WithGroupCreated(next.Meta().GetCreatedAt()).Published(p.cfg.Now())
	stable = stable.WithBodies(largeBodies(pub.snap, stableDelta))
	if pub.staged != nil {
		pub.staged.stable = stable
	}
	if r == nil {
		pub.compiled = stable
	} else {
		pub.compiled = pub.compiled.WithBodies(largeBodies(pub.snap.Candidate(), candidateDelta))
	}
	return pub, report, nil
}

// compileCandidate compiles the candidate of next. The delta leads from the candidate side of last.
func compileCandidate(g *group, last *publication, next *state.Group) (compiled *compile.Compiled, delta compile.Delta, err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("the compiler failed: %v", r)
		}
	}()
	if compiled, delta = g.takeTrials(last, next); compiled == nil {
		compiled, delta, _ = last.compiled.Next(next.View(), changesBetween(last.source(), next))
	}
	if why := compiled.Report(1).GetWithheld(); why != "" {
		return nil, delta, errors.New(why)
	}
	return compiled, delta, nil
}

// stableChanges returns the differences between the stable sides of two states of a group. Within one
// rollout, they can only be where the candidate changed or at staged keys.
func stableChanges(from, to *state.Group) []state.Change {
	before, after := from.Stable().View(), to.Stable().View()
	if from.Rollout() == nil && to.Rollout() == nil {
		return changesBetween(from, to)
	}
	if before == after {
		return nil
	}
	if from.Epoch() != to.Epoch() || from.Rollout().GetId() != to.Rollout().GetId() {
		return compareViews(before, after)
	}
	var changes []state.Change
	seen := map[resource.Key]bool{}
	for _, c := range append(to.Staged(), changesBetween(from, to)...) {
		was, _ := before.Get(c.Key)
		if is, _ := after.Get(c.Key); is != was && !seen[c.Key] {
			seen[c.Key], changes = true, append(changes, state.Change{Key: c.Key, Before: was, After: is})
		}
	}
	return changes
}

// Side returns the id of the rollout that this server serves for a group, or 0, and whether a data plane is
// in its cohort.
func (p *Publisher) Side(group, node string) (rollout uint64, candidate bool) {
	return p.hub.Side(group, node)
}

// CandidateError returns the id of a group's rollout and the reason if its candidate does not compile, so
// that the cohort gets the stable side. Otherwise it returns 0. With proxyless it also compiles the group for
// gRPC clients, which may all be connected to other servers.
func (p *Publisher) CandidateError(group string, proxyless bool) (rollout uint64, reason string) {
	g := p.group(group)
	if g == nil {
		return 0, ""
	}
	if pub := g.current.Load(); pub != nil && pub.staged != nil && pub.staged.failure != nil {
		return pub.group.Rollout().GetId(), pub.staged.failure.Error()
	}
	if proxyless {
		p.publishProxyless(g, true)
		if pub := g.proxyless.current.Load(); pub != nil && pub.failure != nil {
			return pub.group.Rollout().GetId(), "for gRPC clients: " + pub.failure.Error()
		}
	}
	return 0, ""
}
