package compile

import (
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
)

// deletedSecrets returns a problem for each secret that an object needs and that was deleted at its manager.
func (w *worker) deletedSecrets(key resource.Key) (problems resource.Problems) {
	if e, found := w.view.Get(key); found {
		for _, ref := range w.view.DeletedSecrets(e) {
			problems = append(problems, resource.Problem{Object: key, Code: resource.CodeReference, Message: "the secret " + ref + " was deleted at its manager"})
		}
	}
	return problems
}

// closeRoutesOfRules closes all routes while a global rule lacks a deleted secret. Withholding the
// revision, as for other faults of a rule, would keep the secret in use.
func (t *txn) closeRoutesOfRules() {
	for e := range t.view.All(musterv1.Kind_KIND_GLOBAL_RULE) {
		configs := plugin.Of(e.Key, resource.WhereGlobalRule, e.Served().GetGlobalRule().GetPlugins())
		if causes := append(t.deletedSecrets(e.Key), t.ofLibraries(configs, t.deletedSecrets)...); t.fail(e.Key, closesDependents, causes) {
			t.closedByRules = append(t.closedByRules, causes...)
		} else {
			t.fail(e.Key, withholds, t.ofLibraries(configs, t.obstacles))
		}
	}
	if len(t.closedByRules) > 0 {
		for e := range t.view.All(musterv1.Kind_KIND_ROUTE) {
			t.todo[e.Key.ID] = struct{}{}
		}
	}
}
