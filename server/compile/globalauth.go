package compile

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
)

const authPairHint = "remove one; to accept either credential, use multi-auth on services or routes"

// authPair is two plugins of different global rules that authenticate. One filter checks credentials, so only one is enforced.
type authPair struct{ lost, enforced plugin.Configured }

func authPairs(v state.View) (pairs []authPair) {
	var configs []plugin.Configured
	for e := range v.All(musterv1.Kind_KIND_GLOBAL_RULE) {
		configs = append(configs, plugin.Of(e.Key, resource.WhereGlobalRule, e.Served().GetGlobalRule().GetPlugins())...)
	}
	competing := plugin.Set().CompetingAuthentication(configs)
	for _, c := range competing {
		// Two in one rule, and one plugin in two rules, have problems of their own.
		if last := competing[len(competing)-1]; c.Origin != last.Origin && c.Name != last.Name {
			pairs = append(pairs, authPair{c, last})
		}
	}
	return pairs
}

// UnenforcedRules returns a problem for each global rule whose authentication is replaced by that of another rule.
// Releases before 0.7 stored such rules. A revision that has them is withheld.
func UnenforcedRules(v state.View) (problems resource.Problems) {
	for _, p := range authPairs(v) {
		problems = append(problems, p.unenforced())
	}
	return problems
}

func (p authPair) unenforced() resource.Problem {
	return resource.Problem{
		Object: p.lost.Origin, Path: "plugins." + p.lost.Name, Code: resource.CodeConflict, Hint: authPairHint,
		Message: fmt.Sprintf("is not enforced, because %s of %s authenticates the same requests", p.enforced.Name, p.enforced.Origin),
	}
}

// refuseAuthPairs withholds a revision with a pair, and refuses changes that add or alter one of its plugins.
// The rest of a stored pair's rules can still change.
func (t *txn) refuseAuthPairs(changes []state.Change) {
	if !t.ruleSet {
		return
	}
	for _, p := range authPairs(t.view) {
		t.fail(p.lost.Origin, withholds, resource.Problems{p.unenforced()})
		switch {
		case writesPlugin(changes, p.enforced):
			t.problem(p.enforced.Origin, secondAuthentication(p.enforced, p.lost))
		case writesPlugin(changes, p.lost):
			t.problem(p.lost.Origin, secondAuthentication(p.lost, p.enforced))
		}
	}
}

// writesPlugin reports whether changes add or alter a plugin that a global rule has after them.
func writesPlugin(changes []state.Change, c plugin.Configured) bool {
	stored := func(e *state.Entry) proto.Message { return e.Resource.GetGlobalRule().GetPlugins()[c.Name] }
	return slices.ContainsFunc(changes, func(change state.Change) bool {
		if change.Key != c.Origin || change.After == nil {
			return false
		}
		return change.Before == nil || !proto.Equal(stored(change.Before), stored(change.After))
	})
}

// secondAuthentication is a warning, so that it refuses only this write, and is no fault of the written rule.
func secondAuthentication(written, other plugin.Configured) resource.Problem {
	return resource.Problem{
		Path: "plugins." + written.Name, Code: resource.CodeConflict, Warning: true, Hint: authPairHint,
		Message: fmt.Sprintf("%s of %s authenticates the same requests, and only one of the two would be enforced", other.Name, other.Origin),
	}
}
