package state

import musterv1 "github.com/musterhq/muster/proto/muster/v1"

// CheckRollback returns why the group's history refuses a rollback to a revision, or nil.
func (g *Group) CheckRollback(to uint64) error {
	if _, kept := g.At(to); !kept {
		_, err := g.changesBackTo(to)
		return err
	}
	return g.checkTransition(&musterv1.CommitCommand{RollbackTo: to})
}
