package compile_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/overlap"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
)

// tiesOf returns the ties that a group gets when its objects are replaced by each text in turn, for the last one.
func tiesOf(t *testing.T, texts ...string) resource.Problems {
	t.Helper()
	s, compiled := newStore(t), compile.Empty()
	for _, text := range texts {
		file, problems := resource.DecodeFile("routes.yaml", []byte(text))
		if len(problems) > 0 {
			t.Fatal(problems)
		}
		kept := map[resource.Key]bool{}
		for _, r := range file.Resources {
			kept[resource.KeyOf(r)] = true
		}
		var deleted []resource.Key
		for e := range s.group().View().Entries() {
			if !kept[e.Key] {
				deleted = append(deleted, e.Key)
			}
		}
		if compiled, _, problems = compiled.Next(s.commit(file.Resources, deleted...)); len(problems) > 0 {
			t.Fatal(problems)
		}
	}
	return slices.DeleteFunc(slices.Clone(compiled.Warnings()), func(p resource.Problem) bool { return !overlap.IsTie(p) })
}

const tieObjects = `upstreams: [{id: u, nodes: []}]
listeners: [{id: internal, port: 1}, {id: other, port: 2}]
`

func tieRoutes(routes ...string) string {
	return "routes:\n- {upstream_id: u, " + strings.Join(routes, "}\n- {upstream_id: u, ") + "}\n"
}

func TestTies_CompareAllBitsOfAPriority(t *testing.T) {
	for priority, want := range map[string]int{"9007199254740992": 1, "9007199254740993": 0, "2147483647": 0} {
		if got := tiesOf(t, tieObjects+tieRoutes("id: a, uris: [/a], priority: 9007199254740992", "id: b, uris: [/a], priority: "+priority)); min(len(got), 1) != want {
			t.Errorf("priority %s: %v", priority, got)
		}
	}
}

func TestTies_AreFoundUnlessSomethingSeparatesTheRoutes(t *testing.T) {
	const services = `services:
- {id: shop, hosts: [shop.test]}
- {id: below, path_prefix: /v1/}
- {id: inner, listener_ids: [internal]}
`
	for _, c := range []struct{ name, a, b, winner string }{
		{"equal", `uri: /a/*`, `uri: /a/*`, "a"},
		{"one of several paths", `uris: [/x, /a]`, `uris: [/a, /y]`, "a"},
		{"one of several methods", `uri: /a, methods: [GET, PUT]`, `uri: /a, methods: [PUT]`, "a"},
		{"spellings of a host", `uri: /a, hosts: [x.test, A.test]`, `uri: /a, host: a.test.`, "a"},
		{"any host", `uri: /a, host: "*"`, `uri: /a, hosts: [a.test, "*"]`, "a"},
		{"the service's host", `uri: /a, service_id: shop`, `uri: /a, host: shop.test`, "a"},
		{"the service's prefix", `uri: /a, service_id: below`, `uri: /v1/a`, "a"},
		{"the service's listener", `uri: /a, service_id: inner`, `uri: /a, listener_ids: [internal, other]`, "a"},
		{"names of parameters", `uri: "/u/:id/keys"`, `uri: "/u/:user/keys"`, "b"},
		{"a named rest", `uri: /u/*rest`, `uri: /u/*`, "a"},
		{"percent-encoding", `uri: /caf%C3%A9`, `uri: /café`, "a"},
		{"default priority", `uri: /a, priority: 0`, `uri: /a, status: 1`, "a"},
		{"order of conditions", `uri: /a, vars: [[arg_a, "==", 1], [http_X-B, in, [x, z]]]`, `uri: /a, vars: [[http_x_b, in, [z, x]], [arg_a, "==", "1"]]`, "a"},
		{"order of addresses", `uri: /a, remote_addrs: [10.0.0.1, 10.0.0.2]`, `uri: /a, remote_addrs: [10.0.0.2, 10.0.0.1]`, "a"},
		{"methods and none", `uri: /a`, `uri: /a, methods: [GET]`, "b"},
		{"addresses and none", `uri: /a`, `uri: /a, remote_addr: 10.0.0.1`, "b"},
		{"nested addresses", `uri: /a, remote_addr: 10.0.0.0/8`, `uri: /a, remote_addr: 10.0.0.1`, "a"},
		{"a listener and none", `uri: /a`, `uri: /a, service_id: inner`, "b"},
		{"other variables", `uri: /a, vars: [[arg_a, "==", "1"]]`, `uri: /a, vars: [[arg_b, "==", "2"]]`, "a"},
		{"spellings of a number", `uri: /a, vars: [[arg_a, "==", 2]]`, `uri: /a, vars: [[arg_a, "==", "02"]]`, "a"},
		{"patterns", `uri: /a, vars: [[arg_a, "~~", "^x"]]`, `uri: /a, vars: [[arg_a, "~~", "z$"]]`, "a"},
		{"two negations", `uri: /a, vars: [[arg_a, "~=", "1"]]`, `uri: /a, vars: [[arg_a, "~=", "2"]]`, "a"},
		{"alternatives", `uri: /a, vars: [[arg_a, "==", "1"]]`, `uri: /a, vars: [OR, [arg_a, "==", "2"], [arg_b, "==", "1"]]`, "b"},

		{"priority", `uri: /a, priority: 1`, `uri: /a`, ""},
		{"exact and prefix", `uri: /a`, `uri: /a*`, ""},
		{"case of the path", `uri: /a`, `uri: /A`, ""},
		{"an encoded star", `uri: /a%2A`, `uri: /a*`, ""},
		{"a parameter and a rest", `uri: "/u/:id"`, `uri: /u/*`, ""},
		{"other methods", `uri: /a, methods: [GET]`, `uri: /a, methods: [PUT]`, ""},
		{"a method in a condition", `uri: /a, methods: [GET]`, `uri: /a, vars: [[request_method, "==", PUT]]`, ""},
		{"other listeners", `uri: /a, service_id: inner`, `uri: /a, listener_ids: [other]`, ""},
		{"other addresses", `uri: /a, remote_addr: 10.0.0.0/8`, `uri: /a, remote_addr: 192.0.2.1`, ""},
		{"a wider host", `uri: /a, host: "*.a.test"`, `uri: /a, host: x.a.test`, ""},
		{"any host and none", `uri: /a, host: "*"`, `uri: /a`, ""},
		{"own hosts replace the service's", `uri: /a, service_id: shop, host: x.test`, `uri: /a, service_id: shop`, ""},
		{"other values", `uri: /a, vars: [[http_X-A, "==", "1"]]`, `uri: /a, vars: [[arg_b, "==", "1"], [http_x_a, in, ["2", "3"]]]`, ""},
		{"negation", `uri: /a, vars: [[arg_a, "==", "1"]]`, `uri: /a, vars: [[arg_a, "!", "==", "1"]]`, ""},
		{"inequality", `uri: /a, vars: [[arg_a, "==", "1"]]`, `uri: /a, vars: [[arg_a, "~=", "1"]]`, ""},
		{"other logic", `uri: /a, vars: [OR, [arg_a, "==", "1"], [arg_b, "==", "1"]]`, `uri: /a, vars: ["!OR", [arg_a, "==", "1"], [arg_b, "==", "1"]]`, ""},
		{"disabled", `uri: /a, status: 0`, `uri: /a`, ""},
		{"a path twice in one route", `uris: ["/:a", "/:b"]`, `uri: /b`, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			ties := tiesOf(t, tieObjects+services+tieRoutes("id: b, "+c.b, "id: a, "+c.a))
			if len(ties) != min(1, len(c.winner)) || (c.winner != "" && !strings.Contains(ties[0].Message, "route/"+c.winner+" gets them")) {
				t.Errorf("got %v, want the winner %q", ties, c.winner)
			}
		})
	}
}

func TestTies_AreBypassesOnlyIfTheChangeOpensRequests(t *testing.T) {
	const (
		key     = `, plugins: {key-auth: {}}`
		loser   = `id: l, uri: /a` + key
		winner  = `id: w, uri: /a, methods: [GET, PUT]`
		both    = `id: w, uri: /a, methods: [GET, PUT], `
		closing = `plugins: {mocking: {response_status: 503, response_example: "closed: why"}}`
	)
	r := tieRoutes
	stored := r(loser, winner)
	service := func(fields string) string {
		return r(loser+`, host: a.test`, both+`service_id: s`) + "services: [{id: s, " + fields + "}]\n"
	}
	config := func(plugins string) string {
		return r(loser, both+`plugin_config_id: p`) + "plugin_configs: [{id: p, plugins: {" + plugins + "}}]\n"
	}
	for _, c := range []struct {
		name, before, after string
		bypass              bool
	}{
		{"both are new", "", stored, true},
		{"a new winner", r(loser), stored, true},
		{"an enabled winner", r(loser, both+`status: 0`), stored, true},
		{"a winner that was closed", r(loser, both+closing), stored, true},
		{"a further method", stored, r(loser, `id: w, uri: /a, methods: [GET, PUT, POST]`), true},
		{"a dropped condition", r(loser, both+`vars: [[arg_a, "~~", x]]`), stored, true},
		{"a wider range", r(loser, both+`remote_addr: 10.0.0.0/16`), r(loser, both+`remote_addr: 10.0.0.0/8`), true},
		{"a further path", r(`id: l, uris: [/a, /b]`+key, winner), r(`id: l, uris: [/a, /b]`+key, `id: w, uris: [/a, /b], methods: [GET]`), true},
		{"a removed guard", r(loser, winner+key), stored, true},
		{"a disabled guard", r(loser, winner+key), r(loser, both+`plugins: {key-auth: {_meta: {disable: true}}}`), true},
		{"a guard with a filter", r(loser, winner+key), r(loser, both+`plugins: {key-auth: {_meta: {filter: [[arg_a, "==", x]]}}}`), true},
		{"an anonymous consumer", r(loser, winner+key), r(loser, both+`plugins: {key-auth: {anonymous_consumer: guest}}`), true},
		{"the loser's priority", r(loser+`, priority: 1`, winner), stored, true},
		{"the winner's priority", r(loser, both+`priority: -1`), stored, true},
		{"a condition that makes it win", r(loser, `id: w, uri: /a`), stored, true},
		{"a renamed winner", r(loser, `id: w, uri: /a`), r(loser, `id: a, uri: /a`), true},
		{"a renamed loser", r(loser, `id: w, uri: /a`), r(`id: z, uri: /a`+key, `id: w, uri: /a`), true},
		{"a service's host", service(`hosts: [b.test]`), service(`hosts: [b.test, a.test]`), true},
		{"a service's prefix", service(`hosts: [a.test], path_prefix: /v1`), service(`hosts: [a.test]`), true},
		{"a service's listener", service(`hosts: [a.test], listener_ids: [internal]`), service(`hosts: [a.test]`), true},
		{"a service's guard", service(`hosts: [a.test]` + key), service(`hosts: [a.test]`), true},
		{"a plugin config's guard", config(`key-auth: {}`), config(`cors: {}`), true},
		{"a global rule's guard", stored + "global_rules: {key-auth: {}}", stored, true},

		{"a new loser", r(winner), stored, false},
		{"an added guard", r(`id: l, uri: /a`, winner), stored, false},
		{"a guard for the winner", stored, r(loser, winner+key), false},
		{"a new winner with the guard", r(loser), r(loser, winner+key), false},
		{"a new winner under a global rule", "", stored + "global_rules: {key-auth: {}}", false},
		{"a closed winner", r(loser), r(loser, both+closing), false},
		{"another field", stored, r(loser, both+`desc: x`), false},
		{"another field of the service", service(`hosts: [a.test]`), service(`hosts: [a.test], desc: x`), false},
		{"fewer methods", stored, r(loser, `id: w, uri: /a, methods: [GET]`), false},
		{"a further condition", stored, r(loser, both+`vars: [[arg_a, "~~", x]]`), false},
		{"a narrower range", r(loser, both+`remote_addr: 10.0.0.0/8`), r(loser, both+`remote_addr: 10.0.0.0/16`), false},
		{"a method that the loser lacks", r(loser+`, methods: [GET]`, `id: a, uri: /a, methods: [GET]`), r(loser+`, methods: [GET]`, `id: a, uri: /a, methods: [GET, PUT]`), false},
		{"a rename that keeps the order", stored, r(loser, `id: v, uri: /a, methods: [GET, PUT]`), false},
		{"a winner that had a higher priority", r(loser, both+`priority: 1`), stored, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			ties := tiesOf(t, tieObjects+c.before, tieObjects+c.after)
			if len(ties) != 1 || overlap.IsBypass(ties[0]) != c.bypass {
				t.Errorf("got %v, want one tie; a bypass: %t", ties, c.bypass)
			}
		})
	}
	if ties := tiesOf(t, tieObjects+stored, tieObjects+r(loser, winner, `id: x, uri: /a, priority: 1`)); len(ties) > 0 {
		t.Errorf("an unrelated write: %v", ties)
	}
}

func TestTies_AmongManyRoutes(t *testing.T) {
	many := func(format, more string) string {
		routes := []string{`id: guarded, uri: /a, vars: [[http_t, "==", none]], remote_addr: 192.0.2.1, plugins: {key-auth: {}}`}
		for i := range 1500 {
			routes = append(routes, fmt.Sprintf("id: r%04d, uri: /a, "+format+more, i, i/250, i%250))
		}
		return tieObjects + tieRoutes(routes...)
	}
	const tenants, addresses = `vars: [[http_t, "==", t%d-%d]]`, `remote_addr: 10.0.%d.%d`
	if ties := tiesOf(t, many(tenants, "")); len(ties) > 0 {
		t.Errorf("routes that a header separates: %v", ties[0])
	}
	if !slices.ContainsFunc(tiesOf(t, many(addresses, "")), overlap.IsBypass) {
		t.Error("more new routes than can be compared were accepted")
	}
	if slices.ContainsFunc(tiesOf(t, many(addresses, ""), many(addresses, ", desc: x")), overlap.IsBypass) {
		t.Error("routes that keep their requests were refused")
	}
}

func TestFull_WarnsOfARouteForAnyHostThatLacksAGuard(t *testing.T) {
	for route, warned := range map[string]bool{
		`uris: [/a], hosts: ["*"]`:                          true,
		`uris: [/a], hosts: ["*"], priority: -1`:            true,
		`uris: [/a], hosts: ["*"], plugins: {key-auth: {}}`: false,
		`uris: [/a], hosts: ["*"], methods: [POST]`:         false,
		`uris: [/b], hosts: ["*"]`:                          false,
		`uris: [/a], hosts: [a.test]`:                       false,
	} {
		view, _ := newStore(t).commit(stored(t, `routes: [{id: k, uris: [/a], methods: [GET], upstream: {nodes: []}, plugins: {key-auth: {}}}, {id: o, upstream: {nodes: []}, `+route+`}]`))
		compiled, _, _ := compile.Full(view)
		if got := compiled.Warnings(); (len(got) == 1 && strings.Contains(got[0].Message, "without key-auth")) != warned || len(got) > 1 {
			t.Errorf("%s: got %v", route, got)
		}
	}
}

// In APISIX the most specific host comes before the longest path.
func TestNext_WarnsOfAWiderPathForAHostThatLacksAGuard(t *testing.T) {
	const admin, key = `id: admin, priority: 100, `, `, plugins: {key-auth: {}}`
	for _, c := range []struct {
		guarded string
		others  []string
		warned  bool
	}{
		{`uri: /admin/*`, []string{`host: "*", uri: /*`}, true},
		{`uri: /admin/*`, []string{`host: a.test, uri: /*`}, true},
		{`uri: /admin/users`, []string{`host: "*.test", uri: /adm*`}, true},
		{`uri: /admin/users`, []string{`host: a.test, uri: "/:area/users"`}, true},
		{`uri: /admin/*, host: "*.test"`, []string{`host: a.test, uri: /*`}, true},
		{`uri: /admin/*, host: "*.test"`, []string{`host: "*.a.test", uri: /*`}, true},
		{`uri: /admin/*`, []string{`host: a.test, uri: /*`, `host: a.test, uri: /admin/*, methods: [GET]` + key}, true},

		{`uri: /admin/*`, []string{`host: a.test, uri: /*` + key}, false},
		{`uri: /admin/*`, []string{`host: a.test, uri: /*`, `host: a.test, uri: /admin/*` + key}, false},
		{`uri: /admin/*, hosts: [a.test, "*"], methods: [GET]`, []string{`host: a.test, uri: /*`}, false},
		{`uri: /admin/*`, []string{`host: a.test, uri: /admin/health`}, false},
		{`uri: /admin/*`, []string{`host: a.test, uri: /*, plugins: {mocking: {response_status: 404, response_example: none}}`}, false},
		{`uri: /admin/*, methods: [POST]`, []string{`host: a.test, uri: /*, methods: [GET]`}, false},
		{`uri: /admin/users`, []string{`host: a.test, uri: "/:area"`}, false},
		{`uri: /admin/users`, []string{`host: a.test, uri: "/:area/keys/*"`}, false},
		{`uri: /admin/*, host: "*.test"`, []string{`host: a.example, uri: /*`}, false},
		{`uri: /admin/*, host: a.test`, []string{`host: "*", uri: /*`}, false},
	} {
		guarded, others := []string{admin + c.guarded + key}, slices.Clone(c.others)
		for i := range others {
			others[i] = fmt.Sprintf("id: o%d, %s", i, others[i])
		}
		for _, order := range [][2][]string{{guarded, others}, {others, guarded}} {
			s := newStore(t)
			view, _ := s.commit(stored(t, tieObjects+tieRoutes(order[0]...)))
			compiled, _, _ := compile.Full(view)
			compiled, _, _ = compiled.Next(s.commit(stored(t, tieRoutes(order[1]...))))
			got := compiled.Warnings()
			if warned := len(got) == 1 && strings.Contains(got[0].Message, "gets requests of route/admin without key-auth"); warned != c.warned || (!warned && len(got) > 0) {
				t.Errorf("%q after %q: got %v", order[1], order[0], got)
			}
		}
	}
}

func TestHosts_ANewWayToGuardedNodesIsABypass(t *testing.T) {
	const key, nodes = ", plugins: {key-auth: {}}", `upstream: {nodes: {"10.0.0.1:80": 1}}`
	const open, admin = "{id: all, host: a.test, uri: /*, ", "{id: admin, uri: /admin/*, " + nodes
	const guarded = admin + key + "}, "
	for name, c := range map[string]struct {
		before, after string
		bypass        bool
	}{
		"a new route":              {guarded, guarded + open + nodes + "}", true},
		"both are new":             {"", guarded + open + nodes + "}", true},
		"one node in common":       {guarded, guarded + open + `upstream: {nodes: {"10.0.0.2:80": 1, "10.0.0.1:80": 1}}}`, true},
		"a lost guard":             {guarded + open + nodes + key + "}", guarded + open + nodes + "}", true},
		"new nodes":                {guarded + open + "upstream: {nodes: []}}", guarded + open + nodes + "}", true},
		"other nodes":              {guarded, guarded + open + `upstream: {nodes: {"10.0.0.1:81": 1}}}`, false},
		"a higher priority":        {guarded, guarded + open + nodes + ", priority: 1}", false},
		"a condition on the path":  {guarded, guarded + open + nodes + `, vars: [[uri, "~~", "^/api/"]]}`, false},
		"a new guard":              {admin + "}, " + open + nodes + "}", guarded + open + nodes + "}", false},
		"new nodes beside an edit": {guarded + open + "upstream: {nodes: []}}", admin + key + ", desc: x}, " + open + nodes + "}", true},
		"both move":                {guarded + open + nodes + "}", strings.ReplaceAll(guarded+open+nodes+"}", ":80", ":81"), false},
		"a harmless edit":          {guarded + open + nodes + "}", guarded + open + nodes + ", desc: x}", false},
	} {
		ties := tiesOf(t, "routes: ["+c.before+"]", "routes: ["+c.after+"]")
		if slices.ContainsFunc(ties, overlap.IsBypass) != c.bypass {
			t.Errorf("%s: got %v", name, ties)
		}
	}
}

func TestHosts_ASharedUpstreamThatMovesToGuardedNodesIsABypass(t *testing.T) {
	const guarded = `{id: admin, uri: /admin/*, upstream: {nodes: {"10.0.0.1:80": 1}}, plugins: {key-auth: {}}}`
	for _, open := range []string{"upstream_id: u", "service_id: s"} {
		for nodes, bypass := range map[string]bool{`{"10.0.0.1:80": 1}`: true, `{"10.0.0.1:80": 1, "10.0.0.2:80": 1}`: true, `{"10.0.0.3:80": 1}`: false} {
			st := newStore(t)
			view, _ := st.commitYAML(`upstreams: [{id: u, nodes: {"10.0.0.2:80": 1}}]
services: [{id: s, upstream_id: u}]
routes: [` + guarded + `, {id: all, host: a.test, uri: /*, ` + open + `}]`)
			compiled, _, _ := compile.Full(view)
			compiled, _, _ = compiled.Next(st.commitYAML("upstreams: [{id: u, nodes: " + nodes + "}]"))
			if slices.ContainsFunc(compiled.Warnings(), overlap.IsBypass) != bypass {
				t.Errorf("%s, %s: got %v", open, nodes, compiled.Warnings())
			}
		}
	}
}
