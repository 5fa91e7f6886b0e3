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
		_, err := g.changesBackTo(to, nil)
		return err
	}
	return g.checkTransition(&musterv1.CommitCommand{RollbackTo: to})
}

// changesBackTo returns the changes that restore a kept revision, with overrides in place of its objects. Puts come first,
// so that no cascade deletes a route that only moved to another service.
func (g *Group) changesBackTo(to uint64, overrides []*musterv1.Resource) ([]*musterv1.Change, error) {
	if to > g.Revision() {
		return nil, &InvalidError{"rollback_to", fmt.Sprintf("revision %d does not exist yet", to)}
	}
	diff, ok := g.Changes(g.Revision(), to)
	if !ok {
		return nil, &TrimmedError{Group: g.ID(), Revision: to, Oldest: g.Oldest()}
	}
	var puts, deletes []*musterv1.Change
	overridden := map[resource.Key]bool{}
	for _, r := range overrides {
		overridden[resource.KeyOf(r)] = true
		puts = append(puts, &musterv1.Change{Action: &musterv1.Change_Put{Put: r}})
	}
	for _, c := range diff {
		switch {
		case overridden[c.Key]:
		case c.After != nil:
			puts = append(puts, &musterv1.Change{Action: &musterv1.Change_Put{Put: proto.CloneOf(c.After.Resource)}})
		default:
			deletes = append(deletes, &musterv1.Change{Action: &musterv1.Change_Delete{Delete: c.Key.Proto()}})
		}
	}
	return append(puts, deletes...), nil
}
