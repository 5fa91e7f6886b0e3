package compile_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
)

func TestWarnings_OfARoutesUpstream(t *testing.T) {
	const backup = `nodes: [{host: 10.0.0.1, port: 80}, {host: 10.0.0.2, port: 80, priority: -1}]`
	const twoBackups = `nodes: [{host: 10.0.0.1, port: 80}, {host: 10.0.0.2, port: 80, priority: -1}, {host: 10.0.0.3, port: 80, priority: -1}]`
	for _, c := range []struct {
		route, want string
	}{
		{`upstream: {` + backup + `}`, ""},
		{`upstream: {type: chash, ` + backup + `}`, "upstream.nodes: with type chash"},
		{`upstream: {type: chash, checks: {active: {}}, ` + backup + `}`, ""},
		{`upstream: {` + backup + `}, plugins: {api-breaker: {break_response_code: 502}}`, "upstream.nodes: api-breaker"},
		{`upstream: {nodes: [], checks: {active: {}, passive: {}}}, plugins: {api-breaker: {break_response_code: 502}}`, "upstream.checks.passive: has no effect"},
		{`upstream: {retries: 1, ` + backup + `}`, ""},
		{`upstream: {` + twoBackups + `}`, ""},
		{`upstream: {retries: 2, ` + twoBackups + `}`, "upstream.retries: is too low"},
		{`upstream: {retries: 3, ` + twoBackups + `}`, ""},
		{`upstream: {nodes: {"10.0.0.1:80": 1000000, "10.0.0.2:80": 1}}`, "upstream.nodes: the weights differ"},
		{`upstream: {nodes: {"10.0.0.1:80": 5000, "10.0.0.2:80": 1}}`, ""},
		{
			`upstream: {nodes: []}, plugins: {traffic-split: {rules: [{weighted_upstreams: [{upstream: {type: chash, key: remote_addr, ` + backup + `}}]}]}}`,
			"plugins.traffic-split.rules[0].weighted_upstreams[0].upstream.nodes: with type chash",
		},
		{`methods: [GET, OPTIONS], upstream: {nodes: []}, plugins: {cors: {allow_origins: "https://a.test"}}`, "methods: OPTIONS requests that are not preflights"},
		{`methods: [GET], upstream: {nodes: []}, plugins: {cors: {allow_origins: "https://a.test"}}`, ""},
		{`upstream: {type: chash, key: host, nodes: []}`, "upstream.key: Envoy hashes"},
		{`upstream: {nodes: [], timeout: {read: 5}}`, "upstream.timeout.read: the send timeout of 1m0s"},
		{`timeout: {read: 5}, upstream: {nodes: [], timeout: {send: 6}}`, "timeout.read: the send timeout of 6s"},
		{`timeout: {read: 5}, upstream: {nodes: [], timeout: {send: 5}}`, ""},
		{`upstream: {scheme: grpc, nodes: []}, plugins: {client-control: {max_body_size: 1}}`, "upstream.scheme: client-control"},
	} {
		s := newStore(t)
		view, _ := s.commit(stored(t, `routes: [{id: r, uris: [/r], `+c.route+`}]`))
		compiled, _, problems := compile.Full(view)
		got := ""
		for _, w := range compiled.Warnings() {
			got += w.Path + ": " + w.Message
		}
		if len(problems) > 0 || !strings.HasPrefix(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%s: got %q and %v, want %q", c.route, got, problems, c.want)
		}
	}
}

func TestWarnings_OfUpgradesThatARouteDoesNotTake(t *testing.T) {
	const refused, ignored = ": matches WebSocket handshakes, which get 403 without", ": upgrades to other protocols"
	for _, c := range []struct{ route, want string }{
		{`service_id: plain, vars: [[http_upgrade, "==", websocket]]`, "vars[0]" + refused},
		{`service_id: plain, vars: [[arg_a, "==", b], [http_Upgrade, "~*", "^WEBSOCKET$"]]`, "vars[1]" + refused},
		{`service_id: plain, vars: [[OR, [arg_a, "==", b], [http_upgrade, in, [WebSocket]]]]`, "vars[0][2]" + refused},
		{`service_id: plain, vars: [[http_upgrade, "!", "~=", websocket]]`, "vars[0]" + refused},
		{`service_id: plain, vars: [[http_upgrade, "~=", websocket]]`, ""},
		{`service_id: plain, vars: [[http_upgrade, "!", "~*", websocket]]`, ""},
		{`service_id: plain, vars: [["!OR", [arg_a, "==", b], [http_upgrade, "==", websocket]]]`, ""},
		{`service_id: plain, vars: [[http_x_upgrade, "==", h2c]]`, ""},
		{`service_id: plain, enable_websocket: true, vars: [[http_upgrade, "==", websocket]]`, ""},
		{`service_id: ws, enable_websocket: false, vars: [[http_upgrade, "==", websocket]]`, "vars[0]" + refused},
		{`service_id: ws, vars: [[http_upgrade, "~*", "^websocket$"]]`, ""},
		{`service_id: ws, vars: [[http_upgrade, "==", h2c]]`, "vars[0]" + ignored},
		{`service_id: ws, vars: [[http_upgrade, "~=", h2c]]`, "vars[0]" + ignored},
		{`service_id: ws, vars: [[http_upgrade, in, [websocket, derp]]]`, "vars[0]" + ignored},
		{`service_id: ws, vars: [[http_upgrade, "~~", "^derp"]]`, "vars[0]" + ignored},
		{`service_id: ws, vars: [[http_upgrade, "~*", "websocket|spdy"]]`, "vars[0]" + ignored},
		{`service_id: ws, vars: [[http_upgrade, "==", websocket]], plugins: {redirect: {uri: /b}}`, "vars[0]: matches WebSocket handshakes, which get 403 on"},
	} {
		view, _ := newStore(t).commitYAML(`{routes: [{id: r, name: r, uri: /r, ` + c.route + `}],
			services: [{id: ws, name: ws, enable_websocket: true, upstream: {nodes: []}}, {id: plain, name: plain, upstream: {nodes: []}}]}`)
		compiled, _, problems := compile.Full(view)
		got := ""
		for _, w := range compiled.Warnings() {
			got += w.Path + ": " + w.Message
		}
		if len(problems) > 0 || !strings.HasPrefix(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%s: got %q and %v, want %q", c.route, got, problems, c.want)
		}
	}
}

func TestFull_WarnsOfASplitToAnAmbiguousUpstream(t *testing.T) {
	const service = `services: [{id: s, name: s, upstream: {nodes: []}, upstreams: [{id: u, name: u, nodes: []}],
		routes: [{id: r, name: r, uris: [/r], plugins: {traffic-split: {rules: [{weighted_upstreams: [{upstream_id: u}]}]}}}]}]`
	for file, want := range map[string][]string{
		service: nil,
		service + `, upstreams: [{id: u, nodes: []}]`: {"route/r plugins.traffic-split.rules[0].weighted_upstreams[0].upstream_id"},
	} {
		view, _ := newStore(t).commitYAML("{" + file + "}")
		compiled, _, problems := compile.Full(view)
		if got := places(compiled.Warnings()); len(problems) > 0 || !slices.Equal(got, want) {
			t.Errorf("%s: got %q and %v, want %q", file, got, problems, want)
		}
	}
}

const annRewrites = `consumers: [{username: ann, plugins: {proxy-rewrite: {headers: {set: {X-Token: a}}}}}]`

// places lists problems as OBJECT PATH.
func places(problems resource.Problems) []string {
	var all []string
	for _, p := range problems {
		all = append(all, p.Object.String()+" "+p.Path)
	}
	return all
}

func TestNext_RefusesMethodsAfterAnAnonymousConsumer(t *testing.T) {
	const field = " plugins.multi-auth.auth_plugins[0].key-auth.anonymous_consumer"
	const first = `multi-auth: {auth_plugins: [{key-auth: {anonymous_consumer: guest}}, {basic-auth: {}}]}`
	for file, want := range map[string][]string{
		withPlugins(first): {"route/r" + field},
		`services: [{id: s, name: s, plugins: {` + first + `}}], routes: [{id: r, uri: /a, service_id: s, upstream: {nodes: []}}]`: {"service/s" + field},
		withPlugins(`multi-auth: {auth_plugins: [{key-auth: {}}, {basic-auth: {anonymous_consumer: guest}}]}`):                     nil,
	} {
		compiled, problems := nextWith(newStore(t), compile.Empty(), file)
		if got := places(problems); !slices.Equal(got, want) {
			t.Errorf("%s: refused %q, want %q", file, got, want)
		}
		if closed := compiled.Report(0).GetTotal() > 0; closed != (want != nil) {
			t.Errorf("%s, stored: %v", file, compiled.Report(5))
		}
	}
}

func TestWarnings_AreAtTheFieldsThatDiffer(t *testing.T) {
	const (
		splitToOther   = `traffic-split: {rules: [{weighted_upstreams: [{upstream: {nodes: []}}]}]}`
		limitedService = `services: [{id: s, name: s, upstream: {nodes: []}, plugins: {limit-conn: {conn: 1, burst: 0, default_conn_delay: 1, key: server_addr}}}],
			routes: [{id: a, uri: /a, service_id: s}]`
	)
	for _, c := range []struct {
		// before is applied first. want lists the warnings for file.
		before, file string
		want         []string
	}{
		{"", withPlugins(`hmac-auth: {}, basic-auth: {}`), nil},
		{annRewrites, withPlugins(`key-auth: {}, proxy-rewrite: {uri: /b}`), []string{"route/r plugins.proxy-rewrite"}},
		{withPlugins(`key-auth: {}, proxy-rewrite: {uri: /b}`), annRewrites, []string{"consumer/ann plugins.proxy-rewrite"}},
		{annRewrites, withPlugins(`proxy-rewrite: {uri: /b}`), nil},
		{annRewrites, withPlugins(`key-auth: {}`), nil},
		{
			`consumer_groups: [{id: gold, plugins: {proxy-rewrite: {headers: {set: {X-A: b}}}}}]`,
			strings.Replace(annRewrites, "ann,", "ann, group_id: gold,", 1), []string{"consumer/ann plugins.proxy-rewrite"},
		},
		{"", withPlugins(`proxy-rewrite: {headers: {set: {X-A: b}}}, ua-restriction: {denylist: [bot]}`), nil},
		{"", withPlugins(`proxy-rewrite: {method: PUT}, csrf: {key: k}`), nil},
		{"", withPlugins(`request-validation: {header_schema: {}}, hmac-auth: {}`), []string{"route/r plugins.request-validation"}},
		{"", withPlugins(`request-validation: {header_schema: {}}, key-auth: {}`), nil},
		{"", withPlugins(`fault-injection: {abort: {http_status: 500}}, cors: {allow_origins: "**"}`), []string{"route/r plugins.fault-injection"}},
		{`global_rules: {cors: {}}`, withPlugins(`mocking: {response_example: a}, cors: {allow_origins: "**"}`), nil},
		{`global_rules: {cors: {}}`, withPlugins(`mocking: {response_example: a}`), nil},
		{`global_rules: {cors: {allow_origins: "**"}}`, withPlugins(`mocking: {response_example: a}`), []string{"route/r plugins.mocking", "global_rule/cors plugins.cors"}},
		{withPlugins(`redirect: {uri: /b}`), `global_rules: {ua-restriction: {denylist: [bot]}}`, []string{"global_rule/ua-restriction plugins.ua-restriction"}},
		{withPlugins(`redirect: {uri: /b}`), `global_rules: {key-auth: {}}`, nil},
		{"", `routes: [{id: r, uri: /a, upstream: {type: chash, nodes: []}, plugins: {real-ip: {source: http_x_client, trusted_addresses: [0.0.0.0/0, '::/0']}}}]`, []string{"route/r plugins.real-ip"}},
		{"", withPlugins(`real-ip: {source: http_x_client, trusted_addresses: [0.0.0.0/0, '::/0']}`), nil},
		{"", `routes: [{id: r, uri: /a, timeout: {connect: 1}, upstream: {nodes: []}, plugins: {` + splitToOther + `}}]`, []string{"route/r plugins.traffic-split"}},
		{"", withPlugins(splitToOther), nil},
		{"", `stream_routes: [{id: s, server_port: 9000, upstream: {nodes: {"10.0.0.1:80": 100, "10.0.0.2:80": 1}}}]`, []string{"stream_route/s upstream.nodes"}},
		{"", `stream_routes: [{id: s, server_port: 9000, upstream: {nodes: {"10.0.0.1:80": 2, "10.0.0.2:80": 1}}}]`, nil},
		{
			`upstreams: [{id: u, nodes: [{host: 10.0.0.1, port: 80}, {host: 10.0.0.2, port: 80, priority: -1}]}]`,
			`stream_routes: [{id: s, server_port: 9000, upstream_id: u}]`, []string{"upstream/u nodes"},
		},
		{"", withPlugins(`proxy-control: {request_buffering: true}`), nil},
		{"", `global_rules: [{id: g, plugins: {proxy-control: {request_buffering: true}}}]`, []string{"global_rule/g plugins.proxy-control.request_buffering"}},
		{"", limitedService, nil},
		{limitedService, `routes: [{id: b, uri: /b, service_id: s}]`, []string{"service/s plugins.limit-conn"}},
	} {
		s, compiled := newStore(t), compile.Empty()
		if c.before != "" {
			compiled, _ = nextWith(s, compiled, c.before)
		}
		compiled, problems := nextWith(s, compiled, c.file)
		if got := places(compiled.Warnings()); len(problems) > 0 || !slices.Equal(got, c.want) {
			t.Errorf("%s: warnings %q and problems %v, want %q", c.file, got, problems, c.want)
		}
	}
}

func TestNext_RefusesDecisionsByARewriteThatAPISIXSkips(t *testing.T) {
	const (
		rewrite = `key-auth: {}, proxy-rewrite: {uri: /b}, `
		ask     = `forward-auth: {uri: "http://auth.test/", request_headers: [x_token]}`
	)
	for _, c := range []struct {
		name, first, second string
		refused             bool
	}{
		{"the route last", annRewrites, withPlugins(rewrite + ask), true},
		{"the consumer last", withPlugins(rewrite + ask), annRewrites, true},
		{"a global guard last", annRewrites + "," + withPlugins(rewrite), `global_rules: {` + ask + `}`, true},
		{"global authentication last", annRewrites + "," + withPlugins(`proxy-rewrite: {uri: /b}, `+ask), `global_rules: {key-auth: {}}`, true},
		{"a policy", annRewrites, withPlugins(rewrite + `opa: {host: "http://opa.test", policy: p}`), true},
		{"a limit", annRewrites, withPlugins(rewrite + `limit-count: {count: 1, time_window: 1, key: http_x_token}`), true},
		{"another header", annRewrites, withPlugins(rewrite + `ua-restriction: {denylist: [bot]}`), false},
		{"a route without the plugin", annRewrites, withPlugins(`key-auth: {}, ` + ask), false},
	} {
		s := newStore(t)
		compiled, early := nextWith(s, compile.Empty(), c.first)
		compiled, problems := nextWith(s, compiled, c.second)
		full, _, _ := compile.Full(s.group().View())
		var want []string
		if c.refused {
			want = []string{"route/r plugins.proxy-rewrite"}
		}
		if len(early) > 0 || !slices.Equal(places(problems), want) || int(full.Report(0).GetTotal()) != len(want) || int(compiled.Report(0).GetTotal()) != len(want) {
			t.Errorf("%s: problems %v, then %v, want %q; stored: %v", c.name, early, problems, want, full.Report(5))
		}
	}
}

func TestNext_RefusesAPortInHTTPHostAndServesAStoredOne(t *testing.T) {
	for value, refused := range map[string]bool{"a.test:8080": true, "[::1]:80": true, "a.test": false, "[::1]": false} {
		file := `routes: [{id: r, uri: /a, upstream: {nodes: []}, vars: [[http_host, ==, "` + value + `"]]}]`
		compiled, problems := nextWith(newStore(t), compile.Empty(), file)
		if len(problems) > 0 != refused || compiled.Report(0).GetTotal() > 0 {
			t.Errorf("%s: problems %v, stored: %v", value, problems, compiled.Report(5))
		}
	}
}
