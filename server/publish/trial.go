package publish

import (
	"context"
	"fmt"
	"slices"

	"github.com/musterhq/muster/internal/parallel"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
)

// trial is the compiled result of a transaction that is not committed yet.
type trial struct {
	base, compiled *compile.Compiled
	delta          compile.Delta
	before, group  *state.Group
}

// maxTrials bounds the trials that a group keeps for its pending commits.
const maxTrials = 1024

// Trial compiles a transaction before it is committed: changes lead from the state before
// to after. base is what before compiles to; nil lets the publisher start from the nearest
// revision that it published. The problems are those of the changed objects only. The error is a
// *compile.SizeError or that of ctx.
//
// Once the transaction is committed, the publisher uses the result and does not compile it
// again.
func (p *Publisher) Trial(ctx context.Context, limit compile.Limit, base *compile.Compiled, before, after *state.Group, changes []state.Change) (compiled *compile.Compiled, problems resource.Problems, err error) {
	select {
	case p.trials <- struct{}{}:
		defer func() { <-p.trials }()
	case <-ctx.Done():
		return nil, nil, ctx.Err()
	}
	defer parallel.Occupy()()
	g := p.group(before.ID())
	if g != nil {
		defer p.timed(g, p.cfg.Now())
	}
	defer func() {
		if r := recover(); r != nil {
			compiled, problems = nil, resource.Problems{{Code: resource.CodeUnsupported, Message: fmt.Sprintf("the compiler failed on this transaction: %v", r)}}
		}
	}()
	if base == nil {
		base = p.compiledOf(before)
	}
	compiled, delta, problems, err := base.NextWithin(ctx, after.View(), changes, limit)
	if err == nil && g != nil && after.Mark() != 0 && len(problems) == 0 {
		g.keepTrial(&trial{base, compiled, delta, before, after})
	}
	return compiled, problems, err
}

// compiledOf returns what a committed state compiles to.
func (p *Publisher) compiledOf(st *state.Group) (compiled *compile.Compiled) {
	switch pub := p.nearest(st); {
	case pub == nil:
		compiled, _, _ = compile.FullWith(parallel.Run, st.View())
	case pub.source() == st:
		compiled = pub.compiled
	case pub.staged != nil && pub.group.Stable().View() == st.View():
		compiled = pub.stable()
	default:
		compiled, _, _ = pub.compiled.Next(st.View(), changesBetween(pub.source(), st))
	}
	return compiled
}

// keepTrial adds a trial to those on which it builds, and drops all others.
func (g *group) keepTrial(t *trial) {
	g.mu.Lock()
	defer g.mu.Unlock()
	n := len(g.trials)
	for n > 0 && g.trials[n-1].compiled != t.base {
		n--
	}
	if n == maxTrials {
		n = 0
	}
	g.trials = append(slices.Delete(g.trials, n, len(g.trials)), t)
}

// takeTrials returns what next compiles to and the delta from last, if trials lead from one to the other; otherwise nil.
// It drops the trials up to next. Equal marks prove equal content.
func (g *group) takeTrials(last *publication, next *state.Group) (*compile.Compiled, compile.Delta) {
	g.mu.Lock()
	n := 0
	for n < len(g.trials) && g.trials[n].group.Revision() <= next.Revision() {
		n++
	}
	taken := slices.Clone(g.trials[:n])
	g.trials = slices.Delete(g.trials, 0, n)
	g.mu.Unlock()
	if n == 0 || taken[n-1].group.Mark() != next.Mark() {
		return nil, compile.Delta{}
	}
	first, end := taken[0], taken[n-1]
	if end.base == last.compiled {
		return end.compiled, end.delta
	}
	// During a rollout, a mark stands for two contents.
	if last.staged != nil || next.Rollout() != nil || first.before.Mark() == 0 || first.before.Mark() != last.group.Mark() {
		return nil, compile.Delta{}
	}
	steps := make([]compile.Delta, n)
	for i, t := range taken {
		if t.before.Rollout() != nil {
			return nil, compile.Delta{}
		}
		steps[i] = t.delta
	}
	return end.compiled, end.compiled.DeltaFrom(last.compiled, steps)
}

// nearest returns the newest publication that is not newer than the state, or the oldest
// one that is kept; nil when there is none.
func (p *Publisher) nearest(st *state.Group) *publication {
	g := p.group(st.ID())
	if g == nil {
		return nil
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, pub := range slices.Backward(g.recent) {
		if pub.group == st || pub.group.Epoch() == st.Epoch() && pub.group.Revision() <= st.Revision() {
			return pub
		}
	}
	if len(g.recent) > 0 {
		return g.recent[0]
	}
	return nil
}
