package compile_test

import (
	"testing"

	"github.com/musterhq/muster/server/compile"
)

func TestNext_WarnsOfAGlobalRuleThatReadsItsRoute(t *testing.T) {
	for file, want := range map[string]bool{
		`global_rules: {` + inline("log", 1, "return ctx.curr_req_matched._path") + `}`:     true,
		`global_rules: {` + inline("log", 1, "return ctx.matched_route.value.labels") + `}`: true,
		`global_rules: {` + inline("log", 1, "return ctx.matched_route.value.id") + `}`:     false,
		withPlugins(inline("log", 1, "return ctx.curr_req_matched._path")):                  false,
	} {
		compiled, problems := nextWith(newStore(t), compile.Empty(), file)
		if len(problems) > 0 || mentions(compiled.Warnings(), "line 1 of functions[0] fails") != want {
			t.Errorf("%s: %v, %v", file, problems, compiled.Warnings())
		}
	}
}

func TestNext_WarnsOfTheOldPath(t *testing.T) {
	const read, rewrite = "return ngx.var.uri", "proxy-rewrite: {uri: /b}"
	service := func(plugins string) string {
		return `services: [{id: s, name: s, upstream: {nodes: {"10.0.0.1:80": 1}}, plugins: {` + plugins + `}}]`
	}
	global := func(phase string) string { return `global_rules: {` + inline(phase, 1, read) + `}` }
	for name, c := range map[string]struct {
		first, second string
		warned        bool
	}{
		"in access":        {"", withPlugins(inline("access", 10000, read) + "," + rewrite), false},
		"a pattern":        {"", withPlugins(inline("log", 1, "return ngx.var.upstream_uri") + ", proxy-rewrite: {regex_uri: [a, /b]}"), false},
		"before it":        {"", withPlugins(inline("rewrite", 10000, read) + "," + rewrite), false},
		"only headers":     {"", withPlugins(inline("access", 1, read) + ", proxy-rewrite: {host: a.test}"), false},
		"the cached value": {"", withPlugins(inline("access", 1, "return ctx.var.uri") + "," + rewrite), false},
		"a service's":      {service("") + `, routes: [{id: r, uri: /a, service_id: s, plugins: {` + inline("access", 1, read) + `}}]`, service(rewrite), false},
		"new global code":  {withPlugins(rewrite), global("access"), true},
		"old global code":  {global("log"), withPlugins(rewrite), true},
		"early global one": {global("rewrite"), withPlugins(rewrite), false},
	} {
		s, compiled := newStore(t), compile.Empty()
		if c.first != "" {
			compiled, _ = nextWith(s, compiled, c.first)
		}
		compiled, problems := nextWith(s, compiled, c.second)
		if len(problems) > 0 || mentions(compiled.Warnings(), "the path that proxy-rewrite has set") != c.warned {
			t.Errorf("%s: %v, %v", name, problems, compiled.Warnings())
		}
	}
}
