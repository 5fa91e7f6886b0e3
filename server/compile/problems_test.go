package compile_test

import (
	"fmt"
	"strings"
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/compile/plugin"
)

// What cannot be honoured is a problem of the object at fault, by path, with the
// reason. Each case is a declarative file.
func TestFull_Problems(t *testing.T) {
	for _, c := range []struct{ name, file, object, path, message string }{
		{"stream without a port", stream(`{name: r}`), "stream_route/r", "server_port", "required"},
		{"stream on the port of HTTP", stream(`{name: r, server_port: 9080}`), "stream_route/r", "server_port", "the listener http, which every group has, already listens on port 9080"},
		{"stream on the port of a listener", `{listeners: [{id: l, port: 5}], ` + stream(`{name: r, server_port: 5}`) + `}`, "stream_route/r", "server_port", "listener/l already listens on port 5"},
		{"stream on a listener for requests", `{listeners: [{id: l, port: 5}], ` + stream(`{name: r, listener_id: l}`) + `}`, "stream_route/r", "listener_id", "is for HTTP requests"},
		{"stream with a name on tcp", `{listeners: [{id: l, port: 5, protocol: tcp}], ` + stream(`{name: r, listener_id: l, sni: a.test}`) + `}`, "stream_route/r", "sni", "has no SNI"},
		{"stream without a name on tls", `{listeners: [{id: l, port: 5, protocol: tls}], ` + stream(`{name: r, listener_id: l}`) + `}`, "stream_route/r", "sni", "is ambiguous"},
		{"two listeners on a port", `listeners: [{id: a, port: 5, address: 10.0.0.1}, {id: b, port: 5, address: 10.0.0.2}, {id: c, port: 5}]`, "listener/c", "port", "listener/a already listens on port 5"},
		{"a listener on a port of the data plane", `listeners: [{id: a, port: 7085}]`, "listener/a", "port", "the embedded gateway's status endpoint"},
		{"a listener on the port of https", `listeners: [{id: a, port: 9443}]`, "listener/a", "port", "the listener https, which every group has,"},
		{"a route on a listener for connections", `{listeners: [{id: l, port: 5, protocol: tcp}], ` + route(`listener_ids: [l]`) + `}`, "route/r", "listener_ids", "is for streams"},
		{"stream without a certificate", stream(`{name: r, server_port: 5, sni: a.test}`), "stream_route/r", "sni", "no ssl"},
		{"stream with a plugin", stream(`{name: r, server_port: 5, plugins: {cors: {}}}`), "stream_route/r", "plugins.cors", "cannot be used on a stream route"},
		{"stream with clients counted separately", stream(`{name: r, server_port: 5, plugins: {limit-conn: {conn: 1, burst: 0, default_conn_delay: 1, key: remote_addr}}}`), "stream_route/r", "plugins.limit-conn.key", "cannot be counted separately"},
		{"two streams alike", stream(`{name: q, server_port: 5}, {name: r, server_port: 5}`), "stream_route/r", "", "same connections"},
		{"stream to an upstream for requests", `{upstreams: [{id: u, scheme: https, nodes: []}], stream_routes: [{id: r, server_port: 5, upstream_id: u}]}`, "stream_route/r", "upstream_id", "is for HTTP requests"},
		{"stream over udp", `services: [{id: s, name: s, type: stream, upstream: {scheme: udp, nodes: {"10.0.0.1:1": 1}}}]`, "service/s", "upstream.scheme", "udp"},
		{"no upstream", `services: [{id: s, name: s, routes: [{id: r, name: r, uris: [/a]}]}]`, "route/r", "", "neither the route nor its service has an upstream"},
		{"hash of an unknown variable", upstream(`type: chash, hash_on: vars, key: server_addr`), "service/s", "upstream.key", "cannot hash"},
		{"named upstream", `services: [{id: s, name: s, upstreams: [{name: u, tls: {verify: true}, nodes: []}]}]`, "service/s", "upstreams[0].tls", "does not use TLS"},
		{"tls without TLS", upstream(`tls: {verify: true}`), "service/s", "upstream.tls", "does not use TLS"},
		{"too many alternatives", route(`vars: [` + strings.Repeat(`[OR, [arg_a, ==, "1"], [arg_b, ==, "1"]], `, 7) + `]`), "route/r", "vars[6]", "more than 64 alternatives"},
		{"has", route(`vars: [["!OR", [arg_a, has, 1]]]`), "route/r", "vars[0][1][1]", "operator has"},
		{"unknown variable", route(`vars: [[server_addr, ==, "1"]]`), "route/r", "vars[0][0]", `"server_addr"`},
		{"negated regex with &", route(`vars: [[arg_a, "!", "~~", "x&y"]]`), "route/r", "vars[0][3]", "terminates the value"},
		{"negated regex with an inner anchor", route(`vars: [[arg_a, "!", "~~", "x^y"]]`), "route/r", "vars[0][3]", "anchor"},
		{"class beyond ASCII", route(`vars: [[http_a, "~~", "^\\p{L}+$"]]`), "route/r", "vars[0][2]", "byte by byte"},
		{"negated port", route(`vars: [["!AND", [server_port, ==, 80]]]`), "route/r", "vars[0][1]", "cannot be negated"},
		{"regex_uri under a stripped prefix", `services: [{id: s, name: s, path_prefix: /p, upstream: {nodes: []}, routes: [{id: r, name: r, uris: [/*], plugins: {proxy-rewrite: {regex_uri: [a, b]}}}]}]`, "route/r", "uris[0]", "cannot be combined"},
		{"traffic-split to a missing upstream", route(`plugins: {traffic-split: {rules: [{weighted_upstreams: [{upstream_id: 7}]}]}}`), "route/r", "plugins.traffic-split.rules[0].weighted_upstreams[0].upstream_id", "no upstream 7"},
		{"traffic-split beside limit-conn", route(`plugins: {limit-conn: {conn: 1, burst: 0, default_conn_delay: 1, key: server_addr}, traffic-split: {rules: [{}]}}`), "route/r", "plugins.traffic-split", "only one upstream"},
		{"two texts of limits", route(`plugins: {limit-count: {count: 1, time_window: 1, rejected_msg: a}, limit-req: {rate: 1, burst: 0, key: remote_addr, rejected_msg: b}}`), "route/r", "plugins.limit-req.rejected_msg", "share one"},
		{"traffic-split with has", route(`plugins: {traffic-split: {rules: [{match: [{vars: [[arg_a, has, "1"]]}]}]}}`), "route/r", "plugins.traffic-split.rules[0].match[0].vars[0][1]", "operator has"},
		{"traffic-split to what no cluster can be", route(`plugins: {traffic-split: {rules: [{weighted_upstreams: [{upstream: {nodes: [], tls: {verify: true}}}]}]}}`), "route/r", "plugins.traffic-split.rules[0].weighted_upstreams[0].upstream.tls", "does not use TLS"},
		{"faults with many alternatives", route(`plugins: {fault-injection: {abort: {http_status: 500, vars: [` + strings.Repeat(`[[arg_a, ==, "1"]], `, 20) + `]}, delay: {duration: 1, vars: [` + strings.Repeat(`[[arg_b, ==, "1"]], `, 20) + `]}}}`), "route/r", "plugins", "too many alternatives"},
		{"plugin of the service", `services: [{id: s, name: s, upstream: {nodes: []}, plugins: {cors: {timing_allow_origins: "*"}}, routes: [{id: r, name: r, uris: [/a]}]}]`, "service/s", "plugins.cors.timing_allow_origins", "Timing-Allow-Origin"},
		{"one key, two consumers", `consumers: [{username: a, plugins: {key-auth: {key: k}}}, {username: b, plugins: {key-auth: {key: k}}}]`, "consumer/b", "plugins.key-auth.key", "belongs to consumer/a"},
		{"plugin of a consumer", `consumers: [{username: a, plugins: {cors: {}}}]`, "consumer/a", "plugins.cors", "cannot be used on a consumer"},
		{"plugin of a consumer group", `{consumer_groups: [{id: g, plugins: {key-auth: {key: k}}}]}`, "consumer_group/g", "plugins.key-auth", "cannot be used on a consumer group"},
		{"a count of two sizes", `services: [{id: s, name: s, upstream: {nodes: []}, plugins: {limit-count: {count: 1, time_window: 1, group: x}}, routes: [{id: r, name: r, uris: [/a], plugins: {limit-count: {count: 2, time_window: 1, group: x}}}]}]`, "route/r", "plugins.limit-count.group", "has a different configuration in service/s"},
		{"opa's route in a rule", `global_rules: [{id: g, plugins: {opa: {host: "http://opa.test", policy: p, with_route: true}}}]`, "global_rule/g", "plugins.opa.with_route", "does not know the route"},
		{"plugin in two rules", `global_rules: [{id: one, plugins: {cors: {}}}, {id: two, plugins: {cors: {}}}]`, "global_rule/two", "plugins.cors", "already configured in global_rule/one"},
		{"metadata", `plugin_metadata: {cors: {allow_origins: {}}}`, "plugin_metadata/cors", "", "no supported metadata"},
		{"a compiled name", `{services: [{id: s, name: s, upstream: {nodes: []}}], xds_resources: [{id: x, resource: {"@type": type.googleapis.com/envoy.config.cluster.v3.Cluster, name: service/s}}]}`, "xds_resource/x", "name", "compiled from other objects"},
		{"a raw name twice", `xds_resources: [{id: x, name: n, resource: {"@type": type.googleapis.com/envoy.config.cluster.v3.Cluster}}, {id: y, resource: {"@type": type.googleapis.com/envoy.config.cluster.v3.Cluster, name: n}}]`, "xds_resource/y", "name", "already the name of xds_resource/x"},
	} {
		t.Run(c.name, func(t *testing.T) {
			file, problems := resource.DecodeFile("case.yaml", []byte(c.file))
			if len(problems) > 0 {
				t.Fatal(problems)
			}
			view, _ := newStore(t).commit(file.Resources)
			_, _, problems = compile.Full(view)
			if len(problems) != 1 {
				t.Fatalf("%d problems:\n%v", len(problems), problems)
			}
			p := problems[0]
			if p.Object.String() != c.object || p.Path != c.path || !strings.Contains(p.Message, c.message) || p.Code == "" {
				t.Errorf("%+v", p)
			}
		})
	}
}

func upstream(fields string) string {
	if !strings.Contains(fields, "nodes") {
		fields += ", nodes: []"
	}
	return `services: [{id: s, name: s, upstream: {` + fields + `}}]`
}

func stream(routes string) string {
	routes = strings.NewReplacer("name: r", "id: r, name: r", "name: q", "id: q, name: q").Replace(routes)
	return `services: [{id: s, name: s, type: stream, upstream: {scheme: tcp, nodes: {"10.0.0.1:1": 1}}, stream_routes: [` + routes + `]}]`
}

func route(fields string) string {
	return `services: [{id: s, name: s, upstream: {nodes: []}, routes: [{id: r, name: r, uris: [/a], ` + fields + `}]}]`
}

// A resource above the size that data planes take is a problem of the object that
// made it so large, be it by itself or by the part that it has in a shared one.
func TestNext_TooLargeResource(t *testing.T) {
	store := newStore(t)
	commit := func(text string) (state.View, []state.Change) {
		t.Helper()
		file, problems := resource.DecodeFile("case.yaml", []byte(text))
		if len(problems) > 0 {
			t.Fatal(problems)
		}
		return store.commit(file.Resources)
	}
	view, changes := commit(`{services: [{id: small, name: small, upstream: {nodes: []}}], xds_resources: [{id: big, resource: {
		"@type": type.googleapis.com/envoy.config.cluster.v3.Cluster, name: big, alt_stat_name: ` + strings.Repeat("x", compile.MaxResource) + `}}]}`)
	compiled, _, problems := compile.Empty().Next(view, changes)
	if len(problems) != 1 || problems[0].Object.String() != "xds_resource/big" || !strings.Contains(problems[0].Message, "data planes accept") {
		t.Fatalf("%v", problems)
	}
	// What was so before is no reason to refuse something else.
	view, changes = commit(`{services: [{id: other, name: other, upstream: {nodes: []}}]}`)
	if compiled, _, problems = compiled.Next(view, changes); len(problems) != 0 || compiled.Report(0).GetTotal() != 1 {
		t.Errorf("an unrelated change: problems %v, report %v", problems, compiled.Report(1))
	}

	var consumers strings.Builder
	key := strings.Repeat("k", 4000)
	for i, n := 0, 0; n < 1100; i++ {
		if one := fmt.Sprintf("%s%04d", key, i); plugin.KeyShard(one) == "key-auth/00" {
			fmt.Fprintf(&consumers, "{username: u%04d, plugins: {key-auth: {key: %s}}},", n, one)
			n++
		}
	}
	store = newStore(t)
	view, changes = commit(`{consumers: [` + consumers.String() + `]}`)
	if _, _, problems = compile.Empty().Next(view, changes); len(problems) != 1 || problems[0].Object.Kind != musterv1.Kind_KIND_CONSUMER {
		t.Errorf("credentials of consumers: %v", problems)
	}
}

// The store does not know what plugins refer to, so the compiler refuses its deletion.
func TestNext_DeletedUpstreamOfAPlugin(t *testing.T) {
	for _, owner := range []string{
		`routes: [{id: r, uri: /a, upstream: {nodes: []}, plugins: PLUGINS}]`,
		`routes: [{id: r, uri: /a, service_id: s}], services: [{id: s, name: s, upstream: {nodes: []}, plugins: PLUGINS}]`,
		`routes: [{id: r, uri: /a, upstream: {nodes: []}, plugin_config_id: p}], plugin_configs: [{id: p, plugins: PLUGINS}]`,
	} {
		text := strings.Replace(owner, "PLUGINS", `{traffic-split: {rules: [{weighted_upstreams: [{upstream_id: u}]}]}}`, 1)
		file, problems := resource.DecodeFile("case.yaml", []byte(`{upstreams: [{id: u, nodes: []}], `+text+`}`))
		if len(problems) > 0 {
			t.Fatal(problems)
		}
		store := newStore(t)
		compiled, _, problems := compile.Empty().Next(store.commit(file.Resources))
		if len(problems) > 0 {
			t.Fatal(problems)
		}
		_, _, problems = compiled.Next(store.commit(nil, resource.Key{Kind: musterv1.Kind_KIND_UPSTREAM, ID: "u"}))
		if len(problems) != 1 || !strings.Contains(problems[0].Message, "there is no upstream u") {
			t.Errorf("%s: %v", text, problems)
		}
	}
}
