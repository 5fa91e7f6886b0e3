package state

import (
	"fmt"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// CheckRollback returns why the group's history refuses a rollback to a revision, or nil.
func (g *Group) CheckRollback(to uint64) error {
	if _, kept := g.At(to); !kept {
		_, err := g.changesBackTo(&musterv1.CommitCommand{RollbackTo: to})
		return err
	}
	return g.checkTransition(&musterv1.CommitCommand{RollbackTo: to})
}

// changesBackTo returns the changes that restore a kept revision, except for the command's overrides and kept keys. Puts come
// first, so that no cascade deletes a route that only moved to another service.
func (g *Group) changesBackTo(cmd *musterv1.CommitCommand) ([]*musterv1.Change, error) {
	to := cmd.GetRollbackTo()
	if to > g.Revision() {
		return nil, &InvalidError{"rollback_to", fmt.Sprintf("revision %d does not exist yet", to)}
	}
	diff, ok := g.Changes(g.Revision(), to)
	if !ok {
		return nil, &TrimmedError{Group: g.ID(), Revision: to, Oldest: g.Oldest()}
	}
	var puts, deletes []*musterv1.Change
	decided := map[resource.Key]bool{}
	restore := func(key resource.Key, e *Entry) {
		switch {
		case decided[key]:
		case e != nil:
			puts = append(puts, &musterv1.Change{Action: &musterv1.Change_Put{Put: proto.CloneOf(e.Resource)}})
		default:
			deletes = append(deletes, &musterv1.Change{Action: &musterv1.Change_Delete{Delete: key.Proto()}})
		}
		decided[key] = true
	}
	for _, r := range cmd.GetRollbackOverrides() {
		restore(resource.KeyOf(r), &Entry{Resource: r})
	}
	for _, k := range cmd.GetRollbackKeeps() {
		key := resource.KeyFromProto(k)
		current, _ := g.view.Get(key)
		if stable, _ := g.Stable().view.Get(key); g.staging != nil && g.staging.staged[key] && stable != current {
			restore(key, stable) // a rollback aborts the rollout
		}
		decided[key] = true
	}
	for _, c := range diff {
		restore(c.Key, c.After)
	}
	return append(puts, deletes...), nil
}
