package impact_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// describe stands in for the leader. A source is words: its phases, +NAME for a library, and a version such as v2.
func describe(p *musterv1.CustomPlugin) {
	if p == nil {
		return
	}
	p.Module = &musterv1.LuaModule{Digest: p.GetSource()}
	for word := range strings.FieldsSeq(p.GetSource()) {
		if library, ok := strings.CutPrefix(word, "+"); ok {
			p.Module.Requires = append(p.Module.Requires, library)
		} else if word[0] != 'v' {
			p.Module.Phases = append(p.Module.Phases, word)
		}
	}
}

const withCode = `
custom_plugins: [{id: roles, source: access log +base}, {id: base, source: v1 +roles}, {id: stamp, source: rewrite}, {id: unused, source: access}],
global_rules: [{id: g, plugins: {stamp: {}}}], services: [{id: s, plugins: {roles: {}}}],
routes: [
  {id: a, uri: /a/*, service_id: s}, {id: b, uri: /b, plugins: {roles: {}}}, {id: plain, uri: /plain, plugins: {skywalking: {}}},
  {id: inline, uri: /inline, plugins: {serverless-pre-function: {functions: [f, g]}}}
]`

func inline(config string) string {
	return `routes: [{id: inline, uri: /inline, plugins: {serverless-pre-function: {` + config + `}}}]`
}

func TestEvidence_Code(t *testing.T) {
	const outcomes, users = " MEASURED: the outcomes of its requests, the status of ", "[b s/a] guarded [b s/a] wide false"
	for _, c := range []struct{ change, class, traffic string }{
		{`custom_plugins: [{id: roles, source: access log v2 +base}]`, "custom_plugin/roles" + outcomes + "roles", users},
		{`custom_plugins: [{id: base, source: v2}]`, "custom_plugin/base" + outcomes + "roles", users},
		{`custom_plugins: [{id: stamp, source: rewrite v2}]`, "custom_plugin/stamp MEASURED: the outcomes of all requests, the status of stamp", "[] guarded [] wide true"},
		{`custom_plugins: [{id: unused, source: log}]`, "custom_plugin/unused MEASURED: it takes no requests from others, so it waits for none", "[] guarded [] wide false"},
		{`routes: [{id: b, uri: /b, plugins: {roles: {admin: true}}}]`, "route/b" + outcomes + "roles", "[b] guarded [b] wide false"},
		{inline(`functions: [f, h]`), "route/inline" + outcomes + "serverless-pre-function", "[inline] guarded [inline] wide false"},
		{`custom_plugins: [{id: roles, source: log}]`, "custom_plugin/roles UNMEASURED: it no longer restricts its users, such as route/b, in the phase access", users},
		{`routes: [{id: open, uri: /a/open}]`, "route/open UNMEASURED: no request shows whether roles is missed", "[open] guarded [open] wide false"},
	} {
		traffic, e := change(t, withCode, c.change).Evidence(nil)
		got := fmt.Sprint(traffic.Changed, " guarded ", slices.Sorted(maps.Keys(traffic.Guarded)), " wide ", traffic.Wide)
		if classes(e) != c.class || got != c.traffic {
			t.Errorf("%s:\n got %s, %s\nwant %s, %s", c.change, classes(e), got, c.class, c.traffic)
		}
	}
}

func TestLostGuards_RemovedCode(t *testing.T) {
	const lost = " is no longer restricted by "
	for text, want := range map[string]string{
		`routes: [{id: b, uri: /b}]`: "route/b" + lost + "roles",
		`routes: [{id: b, uri: /b, plugins: {roles: {_meta: {disable: true}}}}]`:    "route/b" + lost + "roles",
		`routes: [{id: b, uri: /b}], global_rules: [{id: h, plugins: {roles: {}}}]`: "",
		`services: [{id: s}]`:                         "route/a" + lost + "roles",
		`-global_rule/g -custom_plugin/stamp `:        "global_rule/g no longer restricts all routes by stamp",
		`routes: [{id: inline, uri: /inline}]`:        "route/inline" + lost + "serverless-pre-function",
		inline(`functions: [f]`):                      "route/inline" + lost + "a function of serverless-pre-function in the phase access",
		inline(`functions: [f, g], phase: log`):       "route/inline" + lost + "a function of serverless-pre-function in the phase access",
		inline(`functions: [f, g, h], phase: access`): "",
		`custom_plugins: [{id: stamp, source: log}]`:  "custom_plugin/stamp no longer restricts its users, such as global_rule/g, in the phase rewrite",
		`custom_plugins: [{id: unused, source: log}]`: "",
		`routes: [{id: plain, uri: /plain}]`:          "",
	} {
		var got []string
		for _, p := range change(t, withCode, text).LostGuards() {
			got = append(got, p.Object.String()+" "+p.Message)
		}
		if strings.Join(got, "; ") != want {
			t.Errorf("%s:\n got %q\nwant %s", text, got, want)
		}
	}
}
