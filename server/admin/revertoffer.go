package admin

import (
	"fmt"
	"slices"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/auth"
	"github.com/musterhq/muster/server/internal/rollback"
)

// offerRevert returns the owner that a caller names to revert a revision, or why the caller cannot. It grants nothing: Revert
// checks the request itself.
func (s *Service) offerRevert(caller auth.Identity, g *state.Group, scope rollback.Scope) *musterv1.RevertOffer {
	if len(scope.Owners) > 1 {
		return &musterv1.RevertOffer{Refusal: fmt.Sprintf("it changed objects of the owners %q and %q, and a request can name only one", scope.Owners[0], scope.Owners[1])}
	}
	offer := &musterv1.RevertOffer{}
	if len(scope.Owners) == 1 {
		offer.Owner = scope.Owners[0]
	} else if refusedEdit(caller.ForOwner(scope.Staged), g, scope.Edits) == "" {
		offer.Owner = scope.Staged
	}
	tx := transaction{owner: offer.GetOwner(), editsAll: caller.EditsAllGroups()}
	transfers := slices.ContainsFunc(scope.Edits, func(e state.Edit) bool { return e.From != "" && e.From != e.Owner() })
	offer.Refusal = refusedEdit(caller, g, scope.Edits)
	switch managed := checkManager(g.Meta(), ""); {
	case offer.GetRefusal() != "":
	case refusedEdit(caller.ForOwner(tx.owner), g, scope.Edits) != "":
		offer.Refusal = fmt.Sprintf("it changed objects of owner %q, which %s may not change", tx.owner, caller.Name)
	case transfers && len(scope.Owners) > 0 && !tx.enforces():
		offer.Refusal = "it gave objects to another owner, and only an editor of all groups can give them back"
	case managed != nil && !tx.enforces():
		offer.Refusal = managed.Error()
	case scope.Aborts:
		if err := s.mayAbort(caller, g); err != nil {
			offer.Refusal = err.Error()
		}
	}
	return offer
}

// refusedEdit returns why a caller's grants do not cover undoing some edits; empty if they do. Without edits, the caller
// must be able to change something, as for the dry run that explains such a revision.
func refusedEdit(caller auth.Identity, g *state.Group, edits []state.Edit) string {
	may := func(verb string, kind musterv1.Kind) bool {
		return caller.Allows(auth.Action{Verb: verb, Kind: resource.KindName(kind)}, g.Meta())
	}
	for _, e := range edits {
		verb := auth.Write
		if e.Created {
			verb = auth.Delete
		}
		if !may(verb, e.Kind) {
			return fmt.Sprintf("%s may not %s %s", caller.Name, verb, resource.KindPlural(e.Kind))
		}
	}
	for kind := range musterv1.Kind_name {
		if may(auth.Write, musterv1.Kind(kind)) || may(auth.Delete, musterv1.Kind(kind)) {
			return ""
		}
	}
	return caller.Name + " may not change objects"
}
