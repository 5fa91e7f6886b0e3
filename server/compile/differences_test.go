package compile_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
)

func TestWarnings_OfARoutesUpstream(t *testing.T) {
	const backup = `nodes: [{host: 10.0.0.1, port: 80}, {host: 10.0.0.2, port: 80, priority: -1}]`
	const twoBackups = `nodes: [{host: 10.0.0.1, port: 80}, {host: 10.0.0.2, port: 80, priority: -1}, {host: 10.0.0.3, port: 80, priority: -1}]`
	for _, c := range []struct {
		level       uint32
		route, want string
	}{
		{4, `upstream: {` + backup + `}`, ""},
		{2, `upstream: {` + backup + `}`, "upstream.nodes: below level 4"},
		{4, `upstream: {type: chash, ` + backup + `}`, "upstream.nodes: with type chash"},
		{4, `upstream: {type: chash, checks: {active: {}}, ` + backup + `}`, ""},
		{4, `upstream: {` + backup + `}, plugins: {api-breaker: {break_response_code: 502}}`, "upstream.nodes: api-breaker"},
		{4, `upstream: {nodes: [], checks: {active: {}, passive: {}}}, plugins: {api-breaker: {break_response_code: 502}}`, "upstream.checks.passive: has no effect"},
		{4, `upstream: {retries: 1, ` + backup + `}`, ""},
		{4, `upstream: {` + twoBackups + `}`, ""},
		{4, `upstream: {retries: 2, ` + twoBackups + `}`, "upstream.retries: is too low"},
		{4, `upstream: {retries: 3, ` + twoBackups + `}`, ""},
		{4, `upstream: {nodes: {"10.0.0.1:80": 1000000, "10.0.0.2:80": 1}}`, "upstream.nodes: the weights differ"},
		{4, `upstream: {nodes: {"10.0.0.1:80": 5000, "10.0.0.2:80": 1}}`, ""},
		{
			2, `upstream: {nodes: []}, plugins: {traffic-split: {rules: [{weighted_upstreams: [{upstream: {` + backup + `}}]}]}}`,
			"plugins.traffic-split.rules[0].weighted_upstreams[0].upstream.nodes: below level 4",
		},
		{4, `methods: [GET, OPTIONS], upstream: {nodes: []}, plugins: {cors: {allow_origins: "https://a.test"}}`, "methods: OPTIONS requests that are not preflights"},
		{4, `methods: [GET], upstream: {nodes: []}, plugins: {cors: {allow_origins: "https://a.test"}}`, ""},
		{4, `upstream: {type: chash, key: host, nodes: []}`, "upstream.key: Envoy hashes"},
		{4, `upstream: {nodes: [], timeout: {read: 5}}`, "upstream.timeout.read: the send timeout of 1m0s"},
		{4, `timeout: {read: 5}, upstream: {nodes: [], timeout: {send: 6}}`, "timeout.read: the send timeout of 6s"},
		{4, `timeout: {read: 5}, upstream: {nodes: [], timeout: {send: 5}}`, ""},
		{4, `upstream: {scheme: grpc, nodes: []}, plugins: {client-control: {max_body_size: 1}}`, "upstream.scheme: client-control"},
	} {
		s := newStore(t)
		s.apply(&musterv1.Command{Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{Group: "g", Level: c.level}}})
		view, _ := s.commit(stored(t, `routes: [{id: r, uris: [/r], `+c.route+`}]`))
		compiled, _, problems := compile.Full(view)
		got := ""
		for _, w := range compiled.Warnings() {
			got += w.Path + ": " + w.Message
		}
		if len(problems) > 0 || !strings.HasPrefix(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%s at level %d: got %q and %v, want %q", c.route, c.level, got, problems, c.want)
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
		view, _ := storeOfLevel(t, 4).commitYAML(`{routes: [{id: r, name: r, uri: /r, ` + c.route + `}],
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
		view, _ := storeOfLevel(t, 4).commitYAML("{" + file + "}")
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
		for level := uint32(2); level <= 4; level++ {
			compiled, problems := nextWith(storeOfLevel(t, level), compile.Empty(), file)
			if got := places(problems); !slices.Equal(got, want) {
				t.Errorf("%s at level %d: refused %q, want %q", file, level, got, want)
			}
			if closed := compiled.Report(0).GetTotal() > 0; closed != (want != nil && level == 4) {
				t.Errorf("%s, stored at level %d: %v", file, level, compiled.Report(5))
			}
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
		level uint32
		// before is applied first. want lists the warnings for file.
		before, file string
		want         []string
	}{
		{2, "", withPlugins(`hmac-auth: {}, basic-auth: {}`), []string{"route/r plugins.hmac-auth"}},
		{4, "", withPlugins(`hmac-auth: {}, basic-auth: {}`), nil},
		{4, annRewrites, withPlugins(`key-auth: {}, proxy-rewrite: {uri: /b}`), []string{"route/r plugins.proxy-rewrite"}},
		{4, withPlugins(`key-auth: {}, proxy-rewrite: {uri: /b}`), annRewrites, []string{"consumer/ann plugins.proxy-rewrite"}},
		{4, annRewrites, withPlugins(`proxy-rewrite: {uri: /b}`), nil},
		{4, annRewrites, withPlugins(`key-auth: {}`), nil},
		{
			3, `consumer_groups: [{id: gold, plugins: {proxy-rewrite: {headers: {set: {X-A: b}}}}}]`,
			strings.Replace(annRewrites, "ann,", "ann, group_id: gold,", 1), []string{"consumer/ann plugins.proxy-rewrite"},
		},
		{2, "", withPlugins(`proxy-rewrite: {method: PUT}, csrf: {key: k}`), []string{"route/r plugins.csrf"}},
		{2, "", withPlugins(`proxy-rewrite: {headers: {set: {X-A: b}}}, ua-restriction: {denylist: [bot]}`), nil},
		{4, "", withPlugins(`proxy-rewrite: {method: PUT}, csrf: {key: k}`), nil},
		{4, "", withPlugins(`request-validation: {header_schema: {}}, hmac-auth: {}`), []string{"route/r plugins.request-validation"}},
		{4, "", withPlugins(`request-validation: {header_schema: {}}, key-auth: {}`), nil},
		{4, "", withPlugins(`fault-injection: {abort: {http_status: 500}}, cors: {allow_origins: "**"}`), []string{"route/r plugins.fault-injection"}},
		{4, `global_rules: {cors: {}}`, withPlugins(`mocking: {response_example: a}`), []string{"route/r plugins.mocking", "global_rule/cors plugins.cors"}},
		{4, `global_rules: {cors: {}}`, withPlugins(`mocking: {response_example: a}, cors: {allow_origins: "**"}`), nil},
		{5, `global_rules: {cors: {}}`, withPlugins(`mocking: {response_example: a}`), nil},
		{5, `global_rules: {cors: {allow_origins: "**"}}`, withPlugins(`mocking: {response_example: a}`), []string{"route/r plugins.mocking", "global_rule/cors plugins.cors"}},
		{4, withPlugins(`redirect: {uri: /b}`), `global_rules: {ua-restriction: {denylist: [bot]}}`, []string{"global_rule/ua-restriction plugins.ua-restriction"}},
		{4, withPlugins(`redirect: {uri: /b}`), `global_rules: {key-auth: {}}`, nil},
		{4, "", `routes: [{id: r, uri: /a, upstream: {type: chash, nodes: []}, plugins: {real-ip: {source: http_x_client}}}]`, []string{"route/r plugins.real-ip"}},
		{4, "", withPlugins(`real-ip: {source: http_x_client}`), nil},
		{4, "", `routes: [{id: r, uri: /a, timeout: {connect: 1}, upstream: {nodes: []}, plugins: {` + splitToOther + `}}]`, []string{"route/r plugins.traffic-split"}},
		{4, "", withPlugins(splitToOther), nil},
		{4, "", `stream_routes: [{id: s, server_port: 9000, upstream: {nodes: {"10.0.0.1:80": 100, "10.0.0.2:80": 1}}}]`, []string{"stream_route/s upstream.nodes"}},
		{4, "", `stream_routes: [{id: s, server_port: 9000, upstream: {nodes: {"10.0.0.1:80": 2, "10.0.0.2:80": 1}}}]`, nil},
		{
			4, `upstreams: [{id: u, nodes: [{host: 10.0.0.1, port: 80}, {host: 10.0.0.2, port: 80, priority: -1}]}]`,
			`stream_routes: [{id: s, server_port: 9000, upstream_id: u}]`, []string{"upstream/u nodes"},
		},
		{5, "", withPlugins(`proxy-control: {request_buffering: true}`), []string{"route/r plugins.proxy-control.request_buffering"}},
		{6, "", withPlugins(`proxy-control: {request_buffering: true}`), nil},
		{6, "", `global_rules: [{id: g, plugins: {proxy-control: {request_buffering: true}}}]`, []string{"global_rule/g plugins.proxy-control.request_buffering"}},
		{4, "", limitedService, nil},
		{4, limitedService, `routes: [{id: b, uri: /b, service_id: s}]`, []string{"service/s plugins.limit-conn"}},
	} {
		s, compiled := storeOfLevel(t, c.level), compile.Empty()
		if c.before != "" {
			compiled, _ = nextWith(s, compiled, c.before)
		}
		compiled, problems := nextWith(s, compiled, c.file)
		if got := places(compiled.Warnings()); len(problems) > 0 || !slices.Equal(got, c.want) {
			t.Errorf("%s at level %d: warnings %q and problems %v, want %q", c.file, c.level, got, problems, c.want)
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
		for level := uint32(2); level <= 4; level++ {
			s := storeOfLevel(t, level)
			compiled, early := nextWith(s, compile.Empty(), c.first)
			compiled, problems := nextWith(s, compiled, c.second)
			full, _, _ := compile.Full(s.group().View())
			var want []string
			if c.refused && level == 4 {
				want = []string{"route/r plugins.proxy-rewrite"}
			}
			if len(early) > 0 || !slices.Equal(places(problems), want) || int(full.Report(0).GetTotal()) != len(want) || int(compiled.Report(0).GetTotal()) != len(want) {
				t.Errorf("%s at level %d: problems %v, then %v, want %q; stored: %v", c.name, level, early, problems, want, full.Report(5))
			}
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

func TestNext_WarnsBelowLevel4OfWhatChangesThere(t *testing.T) {
	const rewrite = `plugins: {proxy-rewrite: {headers: {set: {x-a: b}}}}`
	for _, file := range []string{
		withPlugins(`uri-blocker: {block_rules: ["(?i)a", b]}`),
		withPlugins(`ua-restriction: {denylist: [^curl/]}`),
		`consumer_groups: [{id: gold, ` + rewrite + `}], consumers: [{username: ann, group_id: gold, ` + rewrite + `}]`,
		annRewrites + "," + withPlugins(`key-auth: {}, proxy-rewrite: {uri: /b}`),
	} {
		for level := uint32(3); level <= 4; level++ {
			compiled, _ := nextWith(storeOfLevel(t, level), compile.Empty(), file)
			if got := fmt.Sprint(compiled.Warnings()); strings.Contains(got, "level 4") != (level < 4) {
				t.Errorf("%s at level %d: %s", file, level, got)
			}
		}
	}
}
