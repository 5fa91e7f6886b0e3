package compile_test

import (
	"strings"
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
)

func TestNext_TwoGlobalAuthenticationsWithholdUntilOneIsRemoved(t *testing.T) {
	put := func(file string) func(*store) (state.View, []state.Change) {
		return func(s *store) (state.View, []state.Change) { return s.commitYAML(file) }
	}
	remove := func(id string) func(*store) (state.View, []state.Change) {
		return func(s *store) (state.View, []state.Change) {
			return s.commit(nil, resource.Key{Kind: musterv1.Kind_KIND_GLOBAL_RULE, ID: id})
		}
	}
	for name, c := range map[string]struct {
		write             func(*store) (state.View, []state.Change)
		refused, withheld bool
	}{
		"another object":                  {put(withPlugins("")), false, true},
		"another plugin of the rule":      {put(ruleOf("a", "", "key-auth: {}, prometheus: {}")), false, true},
		"the lost plugin changes":         {put(ruleOf("a", "", "key-auth: {header: x-key}")), true, true},
		"the enforced plugin changes":     {put(ruleOf("b", "", "basic-auth: {realm: b}")), true, true},
		"the lost plugin is removed":      {put(ruleOf("a", "", "prometheus: {}")), false, false},
		"the enforced plugin is disabled": {put(ruleOf("b", "", "basic-auth: {_meta: {disable: true}}")), false, false},
		"the lost rule is deleted":        {remove("a"), false, false},
		"the enforced rule is deleted":    {remove("b"), false, false},
	} {
		t.Run(name, func(t *testing.T) {
			s := newStore(t)
			s.commitYAML(ruleOf("a", "", "key-auth: {}"))
			view, _ := s.commitYAML(ruleOf("b", "", "basic-auth: {}"))
			compiled, _, _ := compile.Full(view)
			if why := compiled.Report(0).GetWithheld(); !strings.Contains(why, "without global_rule/a") || !strings.Contains(why, "basic-auth of global_rule/b") {
				t.Fatalf("the stored pair is withheld for %q", why)
			}
			view, changes := c.write(s)
			next, _, problems := compiled.Next(view, changes)
			if (len(problems) > 0) != c.refused {
				t.Errorf("the write has the problems %v", problems)
			}
			full, _, _ := compile.Full(view)
			for _, one := range []*compile.Compiled{next, full} {
				if report := one.Report(5); (report.GetWithheld() != "") != c.withheld {
					t.Errorf("the report is %v", report)
				}
			}
		})
	}
}
