package auth

import (
	"regexp"
	"slices"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// likeAPerson matches the names of people who sign in, and what [KeyAuthor] makes of such names.
var likeAPerson = regexp.MustCompile(`^(key:)*oidc:`)

// KeyAuthor returns the [Identity.Name] of an API key. That is the key's name, with the prefix `key:` if it
// could be taken for a person's.
func KeyAuthor(name string) string {
	if likeAPerson.MatchString(name) {
		return "key:" + name
	}
	return name
}

// IsRolloutAuthor reports whether an authenticated caller, by its [Identity.Name], started a rollout, which may be nil.
// It checks no permission.
//
// The name of a revoked or expired key can be given to somebody else. So a name among the cluster's keys counts
// only while a key that had it at the start still works, as one does during the overlap of a rotation.
func IsRolloutAuthor(st *state.State, r *musterv1.Rollout, name string, now time.Time) bool {
	if name == "" || name != r.GetAuthor() {
		return false
	}
	reused := false
	for k := range st.APIKeys() {
		if !state.APIKeyWorks(k, now) || KeyAuthor(k.GetName()) != name {
			continue
		}
		if !k.GetCreatedAt().AsTime().After(r.GetStartedAt().AsTime()) {
			return true
		}
		reused = true
	}
	return !reused
}

// abortsOwn reports whether a request aborts a rollout that the caller started and could still start. It then
// puts the ids of the group and the rollout into the request, so that the leader refuses it for any other.
func (c *call) abortsOwn(request any) bool {
	req, _ := request.(*musterv1.ChangeRolloutRequest)
	caller := c.record.Caller
	if req.GetAction() != musterv1.RolloutAction_ROLLOUT_ACTION_ABORT || c.cfg.Store == nil || !changesSome(caller.anywhere()) {
		return false
	}
	_ = c.cfg.Store.ReadIndex(c.ctx) // the rollout may have begun a moment ago; without a leader, the abort fails anyway
	st := c.cfg.Store.State()
	g, found := st.Group(req.GetGroup())
	if !found || !changesSome(caller.in(g.Meta())) {
		return false
	}
	r, id := g.Rollout(), req.GetId()
	switch {
	case r != nil && (id == 0 || id == r.GetId()):
		id = r.GetId()
		forbidden := func(change state.Change) bool { return !mayMake(caller.in(g.Meta()), change) }
		if !IsRolloutAuthor(st, r, caller.Name, c.cfg.Now()) || slices.ContainsFunc(g.Staged(), forbidden) {
			return false
		}
	case id == 0:
		id = g.Revision()
	}
	// No later rollout gets such an id. If none runs under it, the leader says so, or repeats its response to a retry.
	if id == 0 || id > g.Revision() {
		return false
	}
	req.Group, req.Id = g.ID(), id
	return true
}

// changesSome reports whether a grant allows writing or deleting some kind of object.
func changesSome(g *musterv1.Grant) bool {
	_, all := permits(g, Action{Write, KindAny})
	return all || slices.ContainsFunc(g.GetRules(), func(r *musterv1.Rule) bool { return r.GetVerb() == Write || r.GetVerb() == Delete })
}

// mayMake reports whether a grant allows a change. Routes are also deleted with their service.
func mayMake(g *musterv1.Grant, c state.Change) bool {
	may := func(verb string, kind musterv1.Kind) bool {
		_, allowed := permits(g, Action{verb, resource.KindName(kind)})
		return allowed
	}
	if c.After != nil {
		return may(Write, c.Key.Kind)
	}
	if may(Delete, c.Key.Kind) {
		return true
	}
	return c.Before != nil && c.Before.Resource.GetRoute().GetServiceId()+c.Before.Resource.GetStreamRoute().GetServiceId() != "" &&
		may(Delete, musterv1.Kind_KIND_SERVICE)
}
