package auth

import (
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// refusedRevert returns the first action of a revert that a grant does not allow. The leader holds the revert to the changes that it
// lists, and whoever may change some kind gets that list from a dry run.
func refusedRevert(g *musterv1.Grant, req *musterv1.RevertRequest) (Action, bool) {
	var actions []Action
	for _, c := range req.GetChanges() {
		a := Action{Write, resource.KindName(c.GetKey().GetKind())}
		if c.GetResult() == musterv1.ChangeResult_CHANGE_RESULT_DELETED {
			a.Verb = Delete
		}
		actions = append(actions, a)
	}
	if !changesSome(g) || (len(actions) == 0 && !req.GetDryRun()) {
		actions = []Action{{Write, KindAny}, {Delete, KindAny}}
	}
	for _, a := range actions {
		if _, allowed := permits(g, a); !allowed {
			return a, true
		}
	}
	return Action{}, false
}
