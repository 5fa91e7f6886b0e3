package compile_test

import (
	"slices"
	"strconv"
	"strings"
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/wire"
)

// inline returns serverless-pre-function with a phase, a priority and the body of its function.
func inline(phase string, priority int, body string) string {
	return `serverless-pre-function: {phase: ` + phase + `, _meta: {priority: ` + strconv.Itoa(priority) + `}, functions: ['return function() ` + body + ` end']}`
}

// loaded returns a custom plugin as the leader stores it.
func loaded(name, owner string, module *musterv1.LuaModule) *musterv1.Resource {
	p := &musterv1.CustomPlugin{Id: name, Source: "-- " + module.GetDigest(), Module: module}
	if owner != "" {
		p.Labels = map[string]string{"muster/owner": owner}
	}
	return &musterv1.Resource{Kind: &musterv1.Resource_CustomPlugin{CustomPlugin: p}}
}

func mentions(problems resource.Problems, text string) bool {
	return slices.ContainsFunc(problems, func(p resource.Problem) bool { return strings.Contains(p.Message, text) })
}

// The expected orders are those of the priorities in APISIX's config.yaml.example.
func TestNext_ComparesTheOrderOfCodeWithAPISIX(t *testing.T) {
	const (
		limit    = `limit-count: {count: 1, time_window: 1}`
		restrict = `ip-restriction: {whitelist: [10.0.0.1]}`
		setRole  = `ngx.req.set_header("X-Role", "a")`
		setBan   = `ctx.banned = true`
		readBan  = `if ctx.banned then return 403 end`
	)
	post := func(namespace, body string) string {
		return `serverless-post-function: {state_namespace: "` + namespace + `", functions: ['return function(conf, ctx) ` + body + ` end']}`
	}
	global := func(plugins string) string { return `global_rules: {` + plugins + `}` }
	consumer := `consumers: [{username: ann, plugins: {` + limit + `}}]`
	for name, c := range map[string]struct{ first, second, refused, warned string }{
		"the default, after global guards": {first: global(restrict + "," + limit), second: withPlugins(inline("access", 10000, "") + ", key-auth: {}, proxy-rewrite: {headers: {set: {a: b}}}")},
		"before authentication":            {second: withPlugins(inline("rewrite", 10000, "") + ", key-auth: {}, " + restrict)},
		"late, before a local limit":       {second: withPlugins(inline("access", 10, "") + "," + limit), refused: "would run before limit-count"},
		"late, after a shared limit":       {second: withPlugins(inline("access", 10, "") + `, limit-count: {count: 1, time_window: 1, policy: group}`)},
		"above a local limit":              {second: withPlugins(inline("access", 1500, "") + "," + limit)},
		"above a shared limit":             {second: withPlugins(inline("access", 1500, "") + `, limit-count: {count: 1, time_window: 1, policy: group}`), warned: "runs after limit-count"},
		"a consumer's limit first":         {first: consumer, second: withPlugins(inline("access", 10, "") + ", key-auth: {}"), refused: "limit-count of consumer/ann"},
		"a consumer's limit later":         {first: withPlugins(inline("access", 10, "") + ", key-auth: {}"), second: consumer, refused: "limit-count of consumer/ann"},
		"no consumers on the route":        {first: consumer, second: withPlugins(inline("access", 10, ""))},
		"below request-validation":         {second: withPlugins(inline("rewrite", 2700, "") + `, request-validation: {header_schema: {}}`), refused: "before request-validation"},
		"above cors":                       {second: withPlugins(inline("rewrite", 10000, "") + ", cors: {}"), warned: "runs after cors"},
		"below proxy-rewrite":              {second: withPlugins(inline("rewrite", 10, "") + ", proxy-rewrite: {headers: {set: {a: b}}}"), warned: "runs before proxy-rewrite"},
		"below response-rewrite":           {second: withPlugins(inline("header_filter", 10, "") + ", response-rewrite: {status_code: 200}"), warned: "runs before response-rewrite"},
		"beside an abort":                  {second: withPlugins(inline("log", 10, "") + ", fault-injection: {abort: {http_status: 418}}"), warned: "does not run for the responses"},
		"a limit in another global rule":   {first: global(inline("access", 10, "")), second: global(limit), refused: "would run before limit-count"},
		"global code on the response":      {first: withPlugins("response-rewrite: {status_code: 200}"), second: global(inline("header_filter", 10, "")), warned: "sees the response after"},
		"a split by its header":            {second: withPlugins(inline("access", 10000, setRole) + "," + splitByRole), refused: "as the client sent it"},
		"a split by another header":        {second: withPlugins(inline("access", 10000, strings.Replace(setRole, "Role", "User", 1)) + "," + splitByRole)},
		"a split by any header":            {second: withPlugins(inline("access", 10000, `ngx.req.set_header(ngx.var.arg_a, "a")`) + "," + splitByRole), refused: "as the client sent it"},
		"a split before the code":          {second: withPlugins(inline("access", 10, setRole) + "," + splitByRole)},
		"a split after global code":        {first: withPlugins(splitByRole), second: global(inline("access", 10, setRole)), refused: "as the client sent it"},
		"ctx from new global code":         {first: withPlugins(inline("access", 10, readBan)), second: global(inline("access", 10, setBan)), warned: "does not share ctx.banned"},
		"ctx for global code":              {first: global(inline("log", 10, readBan)), second: withPlugins(inline("access", 10, setBan)), warned: "does not share ctx.banned"},
		"other fields of ctx":              {first: global(inline("access", 10, setBan)), second: withPlugins(inline("access", 10, "return ctx.status"))},
		"ctx in one namespace":             {second: withPlugins(inline("access", 10, setBan) + "," + post("", readBan))},
		"ctx in two namespaces":            {second: withPlugins(inline("access", 10, setBan) + "," + post("shop", readBan)), warned: "does not share ctx.banned"},
		"two new paths":                    {second: withPlugins(inline("access", 10000, `ngx.req.set_uri("/b")`) + ", proxy-rewrite: {uri: /c}"), refused: "code that sets the path"},
		"a global path":                    {second: global(inline("access", 10, `ngx.req.set_uri("/b")`)), refused: "cannot change the path"},
		"a global body":                    {second: global(inline("access", 10, `ngx.req.get_body_data()`)), refused: "cannot read bodies"},
		"on a consumer":                    {second: `consumers: [{username: ann, plugins: {` + inline("access", 10, "") + `}}]`, refused: "cannot be used on a consumer"},
	} {
		t.Run(name, func(t *testing.T) {
			s, compiled := newStore(t), compile.Empty()
			var problems resource.Problems
			if c.first != "" {
				if compiled, problems = nextWith(s, compiled, c.first); len(problems) > 0 {
					t.Fatal(problems)
				}
			}
			compiled, problems = nextWith(s, compiled, c.second)
			if len(problems) > 0 != (c.refused != "") || (c.refused != "" && !mentions(problems, c.refused)) {
				t.Fatalf("problems %v, want %q", problems, c.refused)
			}
			warnings := slices.DeleteFunc(compiled.Warnings(), func(p resource.Problem) bool { return !strings.Contains(p.Path, "serverless") })
			if c.refused == "" && (len(warnings) > 0 != (c.warned != "") || (c.warned != "" && !mentions(warnings, c.warned))) {
				t.Errorf("warnings %v, want %q", warnings, c.warned)
			}
			if full, _, _ := compile.Full(s.group().View()); full.Report(0).GetTotal() != compiled.Report(0).GetTotal() {
				t.Errorf("compiled at once: %v; in steps: %v", full.Report(5), compiled.Report(5))
			}
		})
	}
}

func TestNext_ClosesTheUsersOfUnusableCode(t *testing.T) {
	access := &musterv1.LuaModule{Digest: "1", Phases: []string{"access"}}
	for want, plugin := range map[string]*musterv1.Resource{
		"unknown plugin":      loaded("other", "", access),
		"has not been loaded": loaded("own", "", nil),
		"has another owner":   loaded("own", "platform", access),
		"is a library":        loaded("own", "", &musterv1.LuaModule{Digest: "1"}),
	} {
		s := newStore(t)
		compiled, _, _ := compile.Empty().Next(s.commit([]*musterv1.Resource{plugin}))
		compiled, problems := nextWith(s, compiled, withPlugins("own: {}"))
		if faults := compiled.Report(1).GetFaults(); !mentions(problems, want) || len(faults) != 1 || faults[0].GetEffect() != "responds with 503" {
			t.Errorf("%s: problems %v, faults %v", want, problems, faults)
		}
	}
}

func TestFull_KeepsTheInlineCodeOfAServiceOnce(t *testing.T) {
	sizeWith := func(body string) uint64 {
		s := newStore(t)
		var routes []string
		for i := range 200 {
			routes = append(routes, "{uri: /"+strconv.Itoa(i)+"}")
		}
		compiled, problems := nextWith(s, compile.Empty(), `services: [{name: s, plugins: {`+inline("access", 1, body)+`}, routes: [`+strings.Join(routes, ",")+`]}]`)
		if len(problems) > 0 {
			t.Fatal(problems)
		}
		return compiled.Size()
	}
	const source = 60_000
	if growth := sizeWith(strings.Repeat("a() ", source/4)) - sizeWith(""); growth > 10*source {
		t.Errorf("a source of %d bytes adds %d bytes to 200 routes", source, growth)
	}
}

func TestNext_SendsOnlySecretsForChangedCode(t *testing.T) {
	s := newStore(t)
	compiled, _, _ := compile.Empty().Next(s.commit([]*musterv1.Resource{
		loaded("own", "", &musterv1.LuaModule{Digest: "1", Phases: []string{"access"}, Requires: []string{"foreign", "lib"}}),
		loaded("lib", "", &musterv1.LuaModule{Digest: "old"}), loaded("foreign", "platform", &musterv1.LuaModule{Digest: "foreign"}),
	}))
	compiled, problems := nextWith(s, compiled, `services: [{id: s, name: s, upstream: {nodes: []}, plugins: {own: {}}, routes: [{id: a, uri: /a}, {id: b, uri: /b}]}]`)
	if len(problems) > 0 {
		t.Fatal(problems)
	}
	_, delta, problems := compiled.Next(s.commit([]*musterv1.Resource{loaded("lib", "", &musterv1.LuaModule{Digest: "new"})}))
	if len(problems) > 0 || len(delta.Upsert) != 2 || len(delta.Remove) != 1 || delta.Remove[0].Name != wire.ExtensionSecrets+"lua-code/lib@old" {
		t.Fatalf("problems %v, changes %v, removals %v", problems, byKey(delta), delta.Remove)
	}
	source, program := delta.Upsert[0], string(delta.Upsert[1].Body)
	if source.Name != wire.ExtensionSecrets+"lua-code/lib@new" || !strings.Contains(program, "lib@new") || strings.Contains(program, "foreign") {
		t.Errorf("the source %s precedes the program %s", source.Name, program)
	}
}
