package compile_test

import (
	"bytes"
	"strings"
	"testing"

	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
)

func TestGlobalRules_IPRestrictionsOfDifferentOwnersCombine(t *testing.T) {
	const allow, deny = "plugins: {ip-restriction: {whitelist: [10.0.0.1]}}", "plugins: {ip-restriction: {blacklist: [10.0.0.66]}}"
	const platform, team = "labels: {muster/owner: platform}, ", "labels: {muster/owner: team}, "
	for _, c := range []struct{ a, b, c, hint string }{
		{a: allow, b: platform + deny},
		{a: platform + deny, b: allow, c: team + deny},
		{a: allow, b: deny, hint: "one global rule only"},
		{a: allow, b: platform + deny, c: platform + allow, hint: "one global rule only"},
		{a: "plugins: {cors: {}}", b: platform + "plugins: {cors: {}}", hint: "move one of the two plugins to services"},
	} {
		text := "global_rules:\n- {id: a, " + c.a + "}\n- {id: b, " + c.b + "}\n"
		policies := []string{"403:ip-restriction{", "403:ip-restriction/b{"}
		if c.c != "" {
			text, policies = text+"- {id: c, "+c.c+"}", append(policies, "403:ip-restriction/c{")
		}
		file, problems := resource.DecodeFile("case.yaml", []byte(text))
		if len(problems) > 0 {
			t.Fatal(problems)
		}
		view, _ := newStore(t).commit(file.Resources)
		_, delta, problems := compile.Full(view)
		if len(problems) != min(len(c.hint), 1) || (c.hint != "" && !strings.Contains(problems[0].Hint, c.hint)) {
			t.Errorf("%s\ngot %v, want %s", text, problems, c.hint)
		}
		var routes []byte
		for _, r := range delta.Upsert {
			if r.Name == compile.RouteConfig {
				routes = r.Body
			}
		}
		for _, name := range policies {
			if n := bytes.Count(routes, []byte(name)); c.hint == "" && n != 1 {
				t.Errorf("%s\nhas %d policies named %s", text, n, name)
			}
		}
	}
}

func TestTies_DoNotDependOnAnOwnersBan(t *testing.T) {
	const list = "plugins: {ip-restriction: {blacklist: [10.0.0.66]}}"
	const routes = "routes: [{id: guarded, uri: /a, upstream: {nodes: []}, " + list + "}, {id: open, uri: /a, methods: [GET], upstream: {nodes: []}}]"
	ban := "global_rules: [{id: ban, labels: {muster/owner: platform}, " + list + "}]"
	if ties := tiesOf(t, routes+"\n"+ban, routes+"\n"+strings.Replace(ban, "66", "67", 1)); len(ties) > 0 {
		t.Errorf("a change of the ban has the ties %v", ties)
	}
}
