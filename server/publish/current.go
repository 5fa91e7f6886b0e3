package publish

import (
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/compile"
)

// Current returns the state that this server serves for a group, and what it compiles to. Both are nil
// if it serves none. During a rollout that is the candidate.
func (p *Publisher) Current(id string) (*state.Group, *compile.Compiled) {
	if g := p.group(id); g != nil {
		if pub := g.current.Load(); pub != nil {
			return pub.source(), pub.compiled
		}
	}
	return nil, nil
}

// CurrentStable is Current for the data planes outside the cohort of a rollout.
func (p *Publisher) CurrentStable(id string) (*state.Group, *compile.Compiled) {
	if g := p.group(id); g != nil {
		if pub := g.current.Load(); pub != nil {
			return pub.group.Stable(), pub.stable()
		}
	}
	return nil, nil
}

// CurrentRollout returns the state that this server serves for a group, with its rollout if it has one, and what its
// stable side compiles to. The compilation is nil if the candidate does not compile.
func (p *Publisher) CurrentRollout(id string) (*state.Group, *compile.Compiled) {
	if g := p.group(id); g != nil {
		if pub := g.current.Load(); pub != nil && pub.staged != nil && pub.staged.failure != nil {
			return pub.group, nil
		} else if pub != nil {
			return pub.group, pub.stable()
		}
	}
	return nil, nil
}
