package compile_test

import (
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/level"
	"github.com/musterhq/muster/server/compile"
)

func codeEffectExamples() []effectExample {
	const field = "route/r plugins.serverless-pre-function.functions[0]"
	route := func(plugins string) string {
		return `routes: [{id: r, uri: /a, upstream: {nodes: {"10.0.0.1:80": 1}}, plugins: {` + plugins + `}}]`
	}
	mask := route(inline("body_filter", 1, `ngx.arg[1] = ngx.arg[1]:upper()`))
	const plugin = "route/r plugins.serverless-pre-function"
	return []effectExample{
		{level.BodyFilterParts, mask, field, "ngx.arg[1]:", `require("apisix.core").response.hold_body_chunk(ctx):`},
		{level.BodyFilterParts, strings.Replace(mask, "priority: 1", "disable: true", 1), field, "body_filter", "log"},
		{level.FilteredEmptyBodies, mask, field, "body_filter", "log"},
		{level.LuaCaches, route(inline("access", 1, `require("apisix.core").lrucache.new()`)), field, "lrucache", "table"},
		{level.MoreLuaAPI, route(inline("access", 1, `print(ngx.var.uri)`) + ", proxy-rewrite: {uri: /b}"), plugin, "ngx.var", "ctx.var"},
		{level.MoreLuaAPI, route(inline("access", 1, `print(ctx.curr_req_matched)`)), plugin, "curr_req_matched", "route_id"},
		{level.MoreLuaAPI, route(inline("access", 1, `print(ctx.jwt_auth_payload)`)), plugin, "jwt_auth_payload", "route_id"},
	}
}

func TestNext_WarnsOfAGlobalRuleThatReadsItsRoute(t *testing.T) {
	for file, want := range map[string]bool{
		`global_rules: {` + inline("log", 1, "return ctx.curr_req_matched._path") + `}`:     true,
		`global_rules: {` + inline("log", 1, "return ctx.matched_route.value.labels") + `}`: true,
		`global_rules: {` + inline("log", 1, "return ctx.matched_route.value.id") + `}`:     false,
		withPlugins(inline("log", 1, "return ctx.curr_req_matched._path")):                  false,
	} {
		compiled, problems := nextWith(storeOfLevel(t, uint32(level.Newest)), compile.Empty(), file)
		if len(problems) > 0 || mentions(compiled.Warnings(), "line 1 of functions[0] fails") != want {
			t.Errorf("%s: %v, %v", file, problems, compiled.Warnings())
		}
	}
}

func TestNext_WarnsOfCompressedBodies(t *testing.T) {
	filter := inline("body_filter", 1, "")
	for _, file := range []string{`global_rules: {gzip: {}, ` + filter + `}`, `global_rules: {` + filter + `}, ` + withPlugins("brotli: {}")} {
		for _, at := range []level.Level{level.LuaCode.Level(), level.OuterCompression.Level()} {
			compiled, problems := nextWith(storeOfLevel(t, uint32(at)), compile.Empty(), file)
			if len(problems) > 0 || mentions(compiled.Warnings(), "the output of") == at.Has(level.OuterCompression) {
				t.Errorf("%s at level %s: %v, %v", file, at, problems, compiled.Warnings())
			}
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
		"in access":        {"", withPlugins(inline("access", 10000, read) + "," + rewrite), true},
		"a pattern":        {"", withPlugins(inline("log", 1, "return ngx.var.upstream_uri") + ", proxy-rewrite: {regex_uri: [a, /b]}"), true},
		"before it":        {"", withPlugins(inline("rewrite", 10000, read) + "," + rewrite), false},
		"only headers":     {"", withPlugins(inline("access", 1, read) + ", proxy-rewrite: {host: a.test}"), false},
		"the cached value": {"", withPlugins(inline("access", 1, "return ctx.var.uri") + "," + rewrite), false},
		"a service's":      {service("") + `, routes: [{id: r, uri: /a, service_id: s, plugins: {` + inline("access", 1, read) + `}}]`, service(rewrite), true},
		"new global code":  {withPlugins(rewrite), global("access"), true},
		"old global code":  {global("log"), withPlugins(rewrite), true},
		"early global one": {global("rewrite"), withPlugins(rewrite), false},
	} {
		for _, at := range []level.Level{level.LuaCode.Level(), level.MoreLuaAPI.Level()} {
			s, compiled := storeOfLevel(t, uint32(at)), compile.Empty()
			if c.first != "" {
				compiled, _ = nextWith(s, compiled, c.first)
			}
			compiled, problems := nextWith(s, compiled, c.second)
			if want := c.warned && (!at.Has(level.MoreLuaAPI) || strings.Contains(name, "global")); len(problems) > 0 || mentions(compiled.Warnings(), "the path that proxy-rewrite has set") != want {
				t.Errorf("%s at level %s: %v, %v", name, at, problems, compiled.Warnings())
			}
		}
	}
}
