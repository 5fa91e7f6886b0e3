package compile

import (
	"fmt"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
)

// Overrides lists the settings of a view's global rules that give way to those of other rules.
func Overrides(v state.View) (all []plugin.Override) {
	for _, rule := range pluginsOfGroup(plugin.Set(), v).CompileGlobalRules(rulesOf(v)) {
		all = append(all, rule.Overrides...)
	}
	return all
}

// rulesOf lists the global rules of a view, by id.
func rulesOf(v state.View) (rules []plugin.Rule) {
	for e := range v.All(musterv1.Kind_KIND_GLOBAL_RULE) {
		configs := plugin.Of(e.Key, resource.WhereGlobalRule, e.Served().GetGlobalRule().GetPlugins())
		rules = append(rules, plugin.Rule{Key: e.Key, Owner: e.Owner(), Configs: configs})
	}
	return rules
}

// warnOfOverrides tells the writer of either rule which value holds.
func (t *txn) warnOfOverrides(overrides []plugin.Override) {
	for _, o := range overrides {
		w := resource.Problem{Code: resource.CodeConflict, Warning: true}
		if _, changed := t.changed[o.Loser.Rule]; changed {
			w.Object, w.Path = o.Loser.Rule, o.Loser.Path
			w.Message = fmt.Sprintf("is overridden: %s of owner %q decides %s", o.Winner.Rule, o.Winner.Owner, o.Subject)
			w.Hint = "agree on one value with that owner"
		} else {
			w.Object, w.Path = o.Winner.Rule, o.Winner.Path
			w.Message = fmt.Sprintf("overrides %s of %s, which no longer decides %s", o.Loser.Path, o.Loser.Rule, o.Subject)
			w.Hint = "tell the writers of that rule"
		}
		t.warn(w.Object, resource.Problems{w})
	}
}
