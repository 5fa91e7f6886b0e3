package publish

import (
	"cmp"
	"errors"
	"maps"
	"slices"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/upgrade"
)

// UpgradeChanges is [upgrade.Check]. For a group that it has found clear before, it looks only at the objects that have changed since.
func (p *Publisher) UpgradeChanges(st *state.Group, compiled upgrade.Compilations) upgrade.Changes {
	var since state.View
	if g := p.group(st.ID()); g != nil {
		since = *cmp.Or(g.clear.Load(), &since)
	}
	return upgrade.CheckSince(since, st, compiled)
}

// UnreportedChanges returns the changes of a state that is neither served nor withheld yet, as after a restore. Until then, Report
// and Withheld describe an earlier state.
func (p *Publisher) UnreportedChanges(st *state.Group) upgrade.Changes {
	if upgrade.Marked(st) || p.Withheld(st.ID()) != "" || p.servesVersionOf(st) {
		return nil
	}
	return p.UpgradeChanges(st, nil).Named(st, maxReported)
}

// checkUpgrade adds the changes of the upgrade check to the report on a state, and returns an error if they withhold it. pub is
// what the state would be published as, or nil.
func (p *Publisher) checkUpgrade(g *group, next *state.Group, pub *publication, report *musterv1.CompileReport) error {
	var compiled upgrade.Compilations
	if pub != nil && upgrade.IsOld(next) {
		compiled = upgrade.Compilations{pub.source().View(): pub.compiled, next.Stable().View(): pub.stable()}
	}
	changes := p.UpgradeChanges(next, compiled)
	switch {
	case upgrade.Marked(next) || next.Meta().GetTemplate() != "":
		g.clear.Store(nil)
	case len(changes) == 0:
		g.clear.Store(new(next.View()))
	}
	report.UpgradeChanges = changes.Named(next, maxReported)
	withholds := changes.Withhold(next)
	manager := next.Meta().GetManagedBy()
	p.setAwaiting(next.ID(), withholds && (manager == "" || manager == state.ManagedManually))
	if !withholds {
		return nil
	}
	report.Withheld = changes.Why()
	return errors.New(report.GetWithheld())
}

func (p *Publisher) setAwaiting(id string, awaits bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if awaits {
		p.awaiting[id] = true
	} else {
		delete(p.awaiting, id)
	}
}

// AwaitingUpgrade returns the sorted ids of the groups that the upgrade check withholds. It leaves out those of controllers,
// which are upgraded after the servers.
func (p *Publisher) AwaitingUpgrade() []string {
	p.mu.RLock()
	defer p.mu.RUnlock()
	return slices.Sorted(maps.Keys(p.awaiting))
}
