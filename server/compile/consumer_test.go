package compile_test

import (
	"slices"
	"testing"

	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
)

// inBothOrders applies two files one after the other, and the other way round. It reports
// what became of the second, and whether the group then has an object that is not served.
func inBothOrders(t *testing.T, a, b string, check func(second string, problems resource.Problems, closed bool)) {
	t.Helper()
	for _, files := range [][2]string{{a, b}, {b, a}} {
		s := newStore(t)
		compiled, problems := nextWith(s, compile.Empty(), files[0])
		if len(problems) > 0 {
			t.Fatalf("%s: %v", files[0], problems)
		}
		compiled, problems = nextWith(s, compiled, files[1])
		full, _, _ := compile.Full(s.group().View())
		if got, want := compiled.Report(0).GetTotal(), full.Report(0).GetTotal(); got != want {
			t.Errorf("%s after %s: %d faults, but %d from scratch", files[1], files[0], got, want)
		}
		check(files[1], problems, full.Report(0).GetTotal() > 0)
	}
}

func TestNext_RefusesASecondAuthenticationFromAnyObject(t *testing.T) {
	const route = `routes: [{id: r, uri: /a, service_id: s, upstream: {nodes: []}, `
	service := func(plugins string) string { return `services: [{id: s, name: s, plugins: {` + plugins + `}}]` }
	for _, other := range []string{`basic-auth: {}`, `jwt-auth: {}`, `multi-auth: {auth_plugins: [{basic-auth: {}}, {jwt-auth: {}}]}`} {
		for name, files := range map[string][2]string{
			"one route":    {service(""), route + `plugins: {key-auth: {}, ` + other + `}}]`},
			"route last":   {service(other), route + `plugins: {key-auth: {}}}]`},
			"service last": {service("") + "," + route + `plugins: {key-auth: {}}}]`, service(other)},
			"joined":       {service(other) + `, plugin_configs: [{id: p, plugins: {key-auth: {}}}]`, route + `plugin_config_id: p}]`},
		} {
			s := newStore(t)
			compiled, early := nextWith(s, compile.Empty(), files[0])
			compiled, problems := nextWith(s, compiled, files[1])
			if len(early) > 0 || len(problems) == 0 {
				t.Errorf("%s, %s: problems %v, then %v", other, name, early, problems)
			}
			if closed := compiled.Report(0).GetTotal() > 0; name != "one route" && !closed {
				t.Errorf("%s, %s, stored: %v", other, name, compiled.Report(5))
			}
		}
	}
}

func TestNext_RefusesAConsumersGuardOnARewriteThatAPISIXSkips(t *testing.T) {
	const rewrite, guard = `proxy-rewrite: {headers: {set: {User-Agent: app}}}`, `ua-restriction: {allowlist: [app]}`
	member := func(own, ofGroup string) string {
		return `consumer_groups: [{id: gold, plugins: {` + ofGroup + `}}], consumers: [{username: ann, group_id: gold, plugins: {` + own + `}}]`
	}
	rewriting := withPlugins(`key-auth: {}, proxy-rewrite: {uri: /b}`)
	for _, c := range []struct {
		consumer, route string
		refused         bool
	}{
		{member(rewrite+","+guard, ""), rewriting, true},
		{member(rewrite, guard), rewriting, true},
		{member(guard, rewrite), rewriting, true},
		{member(rewrite, `limit-count: {count: 1, time_window: 1, key: http_user_agent}`), rewriting, true},
		{member(rewrite, `referer-restriction: {whitelist: [a.test]}`), rewriting, false},
		{member(rewrite, guard), withPlugins(`key-auth: {}`), false},
	} {
		inBothOrders(t, c.consumer, c.route, func(second string, problems resource.Problems, closed bool) {
			if len(problems) > 0 != c.refused || closed != c.refused {
				t.Errorf("%+v, with %s last: problems %v, closed: %v", c, second, problems, closed)
			}
		})
	}
	_, problems := nextWith(newStore(t), compile.Empty(), member(rewrite+","+guard, rewrite))
	if got := places(problems); !slices.Equal(got, []string{"consumer/ann plugins.proxy-rewrite"}) {
		t.Errorf("with proxy-rewrite on the group too: %v", problems)
	}
}

func TestNext_RefusesARoutesGuardOnARewriteOfBothConsumerAndGroup(t *testing.T) {
	const rewrite, guard = `proxy-rewrite: {headers: {set: {User-Agent: app}}}`, `ua-restriction: {allowlist: [app]}`
	const ann = `consumers: [{username: ann, group_id: gold, plugins: {` + rewrite + `}}]`
	const alone, both = ann + `, consumer_groups: [{id: gold, plugins: {}}]`, ann + `, consumer_groups: [{id: gold, plugins: {` + rewrite + `}}]`
	for _, c := range []struct {
		a, b    string
		refused bool
	}{
		{both, withPlugins(`key-auth: {}, ` + guard), true},
		{both + "," + withPlugins(`key-auth: {}`), `global_rules: {` + guard + `}`, true},
		{both + "," + withPlugins(guard), `global_rules: {key-auth: {}}`, true},
		{ann + `, consumer_groups: [{id: gold, plugins: {proxy-rewrite: {headers: {set: {a: b}}, _meta: {disable: true}}}}]`, withPlugins(`key-auth: {}, ` + guard), true},
		{both, withPlugins(guard), false},
		{both, withPlugins(`key-auth: {}, referer-restriction: {whitelist: [a.test]}`), false},
		{alone, withPlugins(`key-auth: {}, ` + guard), false},
	} {
		inBothOrders(t, c.a, c.b, func(second string, problems resource.Problems, closed bool) {
			if len(problems) > 0 != c.refused || closed != c.refused {
				t.Errorf("%+v, with %s last: problems %v, closed: %v", c, second, problems, closed)
			}
		})
	}
}

func TestNext_RefusesAServiceThatRenamesTheConsumer(t *testing.T) {
	const route = `routes: [{id: r, uri: /a, service_id: s, upstream: {nodes: []}}]`
	for _, names := range []string{
		`forward-auth: {uri: "http://auth.test/", upstream_headers: [X-Consumer-Username]}`,
		`auth-request: {uri: "http://auth.test/", upstream_headers: [x_consumer_username]}`,
		`opa: {host: "http://opa.test", policy: p, send_headers_upstream: [x-consumer-username]}`,
	} {
		refused := func(second string, problems resource.Problems, closed bool) {
			if len(problems) == 0 || !closed {
				t.Errorf("%s, with %s last: problems %v, closed: %v", names, second, problems, closed)
			}
		}
		inBothOrders(t, withPlugins(names), `global_rules: {key-auth: {}}`, refused)
		for _, file := range []string{
			withPlugins(names + `, jwt-auth: {}`), withPlugins(names + `, consumer-restriction: {whitelist: [ann]}`),
			`services: [{id: s, name: s, plugins: {hmac-auth: {}, ` + names + `}}], ` + route, `global_rules: {` + names + `}`,
		} {
			if _, problems := nextWith(newStore(t), compile.Empty(), file); len(problems) == 0 {
				t.Errorf("%s is accepted", file)
			}
		}
		if compiled, problems := nextWith(newStore(t), compile.Empty(), withPlugins(names)); len(problems) > 0 || len(compiled.Warnings()) != 1 {
			t.Errorf("%s alone: problems %v, warnings %v", names, problems, compiled.Warnings())
		}
	}
}

func TestWarnings_OfAConsumersPlugins(t *testing.T) {
	for plugins, want := range map[string][]string{
		`limit-count: {count: 1, time_window: 1, _meta: {disable: true}}`: {"consumer/ann plugins.limit-count._meta.disable"},
		`ip-restriction: {whitelist: [10.0.0.1], _meta: {disable: true}}`: {"consumer/ann plugins.ip-restriction._meta.disable"},
		`key-auth: {key: k, _meta: {disable: true}}`:                      {"consumer/ann plugins.key-auth._meta.disable"},
		`consumer-restriction: {type: service_id, blacklist: [s]}`:        nil,
		`consumer-restriction: {type: service_id, whitelist: [s]}`:        nil,
	} {
		compiled, problems := nextWith(newStore(t), compile.Empty(), `consumers: [{username: ann, plugins: {`+plugins+`}}]`)
		if got := places(compiled.Warnings()); len(problems) > 0 || !slices.Equal(got, want) {
			t.Errorf("%s: warnings %q and problems %v, want %q", plugins, got, problems, want)
		}
	}
}
