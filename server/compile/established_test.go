package compile_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
)

const (
	splitByRole = `traffic-split: {rules: [{match: [{vars: [[http_x_role, ==, admin]]}], weighted_upstreams: [{weight: 1}]}]}`
	askForRole  = `forward-auth: {uri: "http://auth.test/", upstream_headers: [X-Role]}`
)

func withPlugins(plugins string) string {
	return `routes: [{id: r, uri: /a, upstream: {nodes: []}, plugins: {` + plugins + `}}]`
}

// nextWith commits a file and compiles the change.
func nextWith(s *store, c *compile.Compiled, text string) (*compile.Compiled, resource.Problems) {
	s.t.Helper()
	file, problems := resource.DecodeFile("case.yaml", []byte("{"+text+"}"))
	if len(problems) > 0 {
		s.t.Fatal(problems)
	}
	next, _, problems := c.Next(s.commit(file.Resources))
	return next, problems
}

func TestNext_RefusesConditionsOnWhatEarlierPluginsSet(t *testing.T) {
	const consumer = `consumers: [{username: ann, plugins: {proxy-rewrite: {headers: {set: {X-Role: guest}}}}}]`
	for _, c := range []struct {
		name, first, second string
		refused             bool
	}{
		{"forward-auth", "", withPlugins(splitByRole + "," + askForRole), true},
		{"another spelling", "", withPlugins(splitByRole + `, opa: {host: "http://opa.test", policy: p, send_headers_upstream: [x_ROLE]}`), true},
		{"another header", "", withPlugins(splitByRole + "," + strings.Replace(askForRole, "Role", "User", 1)), false},
		{"the service", "", `services: [{id: s, name: s, plugins: {` + askForRole + `}}], ` + strings.Replace(withPlugins(splitByRole), "uri:", "service_id: s, uri:", 1), true},
		{"a global rule first", `global_rules: {` + askForRole + `}`, withPlugins(splitByRole), true},
		{"a global rule later", withPlugins(splitByRole), `global_rules: {` + askForRole + `}`, true},
		{"a consumer first", consumer, withPlugins(splitByRole + ", key-auth: {}"), true},
		{"a consumer later", withPlugins(splitByRole + ", key-auth: {}"), consumer, true},
		{"a route without consumers", withPlugins(splitByRole), consumer, false},
		{"a filter after real-ip", "", withPlugins(`real-ip: {source: http_x_client, trusted_addresses: [0.0.0.0/0, '::/0']}, key-auth: {_meta: {filter: [[remote_addr, ipmatch, 10.0.0.1]]}}`), true},
		{"real-ip's own proxies", "", withPlugins(`real-ip: {source: http_x_client, trusted_addresses: [10.0.0.1]}`), false},
		{"a filter before forward-auth", "", withPlugins(askForRole + `, key-auth: {_meta: {filter: [[http_x_role, ==, a]]}}`), false},
		{"a filter before a global forward-auth", `global_rules: {` + askForRole + `}`, withPlugins(`key-auth: {_meta: {filter: [[http_x_role, ==, a]]}}`), false},
	} {
		s, compiled := newStore(t), compile.Empty()
		var problems resource.Problems
		if c.first != "" {
			if compiled, problems = nextWith(s, compiled, c.first); len(problems) > 0 {
				t.Fatalf("%s: %v", c.name, problems)
			}
		}
		compiled, problems = nextWith(s, compiled, c.second)
		other := slices.ContainsFunc(problems, func(p resource.Problem) bool { return !strings.Contains(p.Message, "as the client sent it") })
		if other || len(problems) > 0 != c.refused {
			t.Errorf("%s: problems %v, want refused: %v", c.name, problems, c.refused)
		}
		full, _, _ := compile.Full(s.group().View())
		for _, one := range []*compile.Compiled{compiled, full} {
			if closed := one.Report(0).GetTotal() > 0; closed != c.refused {
				t.Errorf("%s, stored: %v", c.name, one.Report(5))
			}
		}
	}
}

func TestNext_RefusesUnequalSharedLimitsOfAGroupAndServesStoredOnes(t *testing.T) {
	limit := func(id, fields string) string {
		return `routes: [{id: ` + id + `, uri: /` + id + `, upstream: {nodes: []}, plugins: {limit-count: {group: g, time_window: 60, ` + fields + `}}}]`
	}
	for fields, refused := range map[string]bool{
		"count: 20, policy: group, rejected_code: 429": false,
		"count: 30, policy: group":                     true,
		"count: 20, policy: group, key: http_x":        true,
		"count: 20":                                    true,
	} {
		s := newStore(t)
		compiled, _ := nextWith(s, compile.Empty(), limit("a", "count: 20, policy: group"))
		_, problems := nextWith(s, compiled, limit("b", fields))
		if len(problems) > 0 != refused || (refused && problems[0].Path != "plugins.limit-count.group") {
			t.Errorf("%s: %v", fields, problems)
		}
		if full, _, _ := compile.Full(s.group().View()); full.Report(0).GetTotal() > 0 {
			t.Errorf("%s, stored: %v", fields, full.Report(5))
		}
	}
}

func TestNext_RoutesAnnounceTheirIdsOnceAConsumerNamesThem(t *testing.T) {
	s := newStore(t)
	compiled, _ := nextWith(s, compile.Empty(), withPlugins("key-auth: {}"))
	file, _ := resource.DecodeFile("case.yaml", []byte(`consumers: [{username: ann, plugins: {consumer-restriction: {type: route_id, blacklist: [r]}}}]`))
	_, delta, problems := compiled.Next(s.commit(file.Resources))
	if len(problems) > 0 || !slices.ContainsFunc(delta.Upsert, func(r compile.Resource) bool {
		return r.Name == compile.CatchAll && strings.Contains(string(r.Body), "x-muster-route-id")
	}) {
		t.Errorf("the route was not sent again with its id; problems: %v", problems)
	}
}

func TestWarnings_AreThoseOfTheChangedObjects(t *testing.T) {
	s := newStore(t)
	compiled, problems := nextWith(s, compile.Empty(), withPlugins(askForRole+", mocking: {response_example: a}"))
	if w := compiled.Warnings(); len(problems) > 0 || len(w) != 1 || w[0].Path != "plugins.forward-auth" || !strings.Contains(w[0].Message, "responses of mocking") {
		t.Errorf("warnings %v, problems %v", w, problems)
	}
	if compiled, _ = nextWith(s, compiled, `upstreams: [{id: u, nodes: []}]`); len(compiled.Warnings()) > 0 {
		t.Errorf("an unrelated change has the warnings %v", compiled.Warnings())
	}
}

func TestNext_RefusesConditionsOnTheConnectionBesideAGlobalRealIP(t *testing.T) {
	const rule = `global_rules: {real-ip: {source: http_x_client, trusted_addresses: [10.0.0.1]}}`
	for field, c := range map[string]struct{ text, path string }{
		"remote_addrs":         {`remote_addrs: [192.0.2.0/24]`, "remote_addrs"},
		"vars":                 {`vars: [[AND, [arg_a, ==, "1"], [remote_addr, ipmatch, 192.0.2.0/24]]]`, "vars[0][2]"},
		"scheme":               {`vars: [[scheme, ==, https]]`, "vars[0]"},
		"a filter on scheme":   {`plugins: {key-auth: {_meta: {filter: [[scheme, ==, http]]}}}`, "plugins.key-auth._meta.filter[0]"},
		"a filter on a client": {`plugins: {key-auth: {_meta: {filter: [[remote_addr, ipmatch, 192.0.2.7]]}}}`, ""}, // APISIX's sees real-ip's too
		"another variable":     {`vars: [[arg_a, ==, "1"]]`, ""},
	} {
		route := `routes: [{id: r, uri: /a, upstream: {nodes: []}, ` + c.text + `}]`
		for _, order := range [][3]string{{rule, route, c.path}, {route, rule, "plugins.real-ip"}} {
			s := newStore(t)
			compiled, _ := nextWith(s, compile.Empty(), order[0])
			compiled, problems := nextWith(s, compiled, order[1])
			atField := slices.ContainsFunc(problems, func(p resource.Problem) bool {
				return p.Path == order[2] && strings.Contains(p.Message, "a proxy forwards")
			})
			if want := c.path != ""; atField != want || len(problems) > 0 != want {
				t.Errorf("%s, after %s: problems %v, warnings %v", field, order[0], problems, compiled.Warnings())
			}
			if full, _, _ := compile.Full(s.group().View()); full.Report(0).GetTotal()+compiled.Report(0).GetTotal() > 0 {
				t.Errorf("%s, stored: %v, %v", field, full.Report(5), compiled.Report(5))
			}
		}
	}
}

func TestNext_WarnsThatTrustedProxiesTakePrecedenceOverAGlobalRealIP(t *testing.T) {
	const rule, settings = `global_rules: {real-ip: {source: http_x_client, trusted_addresses: [10.0.0.1]}}`, `settings: {trusted_proxies: {addresses: [10.0.0.2]}}`
	for _, c := range [][3]string{{rule, settings, "trusted_proxies"}, {settings, rule, "plugins.real-ip"}} {
		s := newStore(t)
		compiled, _ := nextWith(s, compile.Empty(), c[0])
		if w := compiled.Warnings(); len(w) > 0 {
			t.Errorf("%s alone: %v", c[0], w)
		}
		compiled, problems := nextWith(s, compiled, c[1])
		if w := compiled.Warnings(); len(problems) > 0 || len(w) != 1 || w[0].Path != c[2] || !strings.Contains(w[0].Message, "takes precedence") {
			t.Errorf("%s: warnings %v, problems %v", c[1], w, problems)
		}
	}
}
