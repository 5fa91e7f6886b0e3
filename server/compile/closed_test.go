package compile_test

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	tcpproxyv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/tcp_proxy/v3"
	"google.golang.org/protobuf/encoding/protowire"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/wire"
)

// stored decodes a file without validating it. An object with the label `newer` gets a field
// that this version does not know.
func stored(t *testing.T, text string) []*musterv1.Resource {
	t.Helper()
	file, problems := resource.DecodeFile("stored.yaml", []byte(text))
	if len(problems) > 0 {
		t.Fatal(problems)
	}
	for _, r := range file.Resources {
		m := r.ProtoReflect()
		body := m.Get(m.WhichOneof(m.Descriptor().Oneofs().Get(0))).Message()
		if labeled, ok := body.Interface().(interface{ GetLabels() map[string]string }); ok && labeled.GetLabels()["newer"] != "" {
			body.SetUnknown(protowire.AppendVarint(protowire.AppendTag(nil, 999, protowire.VarintType), 1))
		}
	}
	return file.Resources
}

const newer = `labels: {newer: x}`

// served is what a server makes of stored objects.
type served struct {
	view      state.View
	compiled  *compile.Compiled
	resources map[compile.Key]compile.Resource
}

func serve(t *testing.T, text string) served {
	t.Helper()
	view, _ := newStore(t).commit(stored(t, text))
	compiled, delta, _ := compile.Full(view)
	return served{view, compiled, byKey(delta)}
}

func byKey(delta compile.Delta) map[compile.Key]compile.Resource {
	resources := map[compile.Key]compile.Resource{}
	for _, r := range delta.Upsert {
		resources[r.Key] = r
	}
	return resources
}

// report returns the faults, one on each line.
func (s served) report() string {
	var b strings.Builder
	for _, f := range s.compiled.Report(100).GetFaults() {
		fmt.Fprintf(&b, "%s %s: %s\n", resource.KeyFromProto(f.GetObject()), f.GetEffect(), f.GetReason())
	}
	return b.String()
}

// holds reports whether any xDS resource contains a string.
func (s served) holds(text string) bool {
	for _, r := range s.resources {
		if strings.Contains(string(r.Body), text) {
			return true
		}
	}
	return false
}

// status returns the status of the direct response to a request, or 200 if it goes upstream.
func (s served) status(t *testing.T, req request) uint32 {
	t.Helper()
	if r := newTable(t, s.resources).find(req); r.GetDirectResponse() != nil {
		return r.GetDirectResponse().GetStatus()
	}
	return 200
}

// guarded returns a file with the route `r` of the service `s`, next to a route that takes everything.
func guarded(route, service, more string) string {
	if !strings.Contains(route, "uris:") {
		route = "uris: [/admin/*], " + route
	}
	if !strings.Contains(service, "upstream") {
		service = "upstream: {nodes: []}, " + service
	}
	return `{services: [
		{id: open, name: open, upstream: {nodes: []}, routes: [{id: all, name: all, uris: [/*]}]},
		{id: s, name: s, routes: [{id: r, name: r, ` + route + `}], ` + service + `}], ` + more + `}`
}

func TestClosed_RouteNeverFallsThrough(t *testing.T) {
	for _, c := range []struct{ name, route, service, more, reason string }{
		{"unknown plugin", `plugins: {new-auth: {}}`, ``, ``, "plugins.new-auth: "},
		{"invalid field", `plugins: {key-auth: {header: 7}}`, ``, ``, "plugins.key-auth.header: "},
		{"unknown field", `plugins: {key-auth: {headers: [a]}}`, ``, ``, "plugins.key-auth.headers: "},
		{"unknown plugin of the service", ``, `plugins: {new-auth: {}}`, ``, "service/s: plugins.new-auth: "},
		{"unknown plugin of the plugin config", `plugin_config_id: p`, ``, `plugin_configs: [{id: p, plugins: {new-auth: {}}}]`, "plugin_config/p: plugins.new-auth: "},
		{"newer route", newer, ``, ``, "has fields"},
		{"newer service", ``, newer, ``, "service/s: has fields"},
		{"newer plugin config", `plugin_config_id: p`, ``, `plugin_configs: [{id: p, plugins: {}, ` + newer + `}]`, "plugin_config/p: has fields"},
		{"newer upstream", ``, `upstream_id: u`, `upstreams: [{id: u, nodes: [], ` + newer + `}]`, "upstream/u: has fields"},
		{"newer upstream of a split", `plugins: {traffic-split: {rules: [{weighted_upstreams: [{upstream_id: u}]}]}}`, ``, `upstreams: [{id: u, nodes: [], ` + newer + `}]`, "its upstream in upstream/u"},
		{"upstream of the service", ``, `upstream: {nodes: [], type: newest}`, ``, "its upstream in service/s"},
		{"own upstream", `upstream: {nodes: [], type: newest}`, ``, ``, "upstream.type: "},
		{"unknown operator", `vars: [[arg_a, "<=>", 1]]`, ``, ``, "vars[0][1]: "},
		{"unknown variable", `vars: [[request_method, ==, GET], [geo_country, ==, x]]`, ``, ``, "vars[1][0]: "},
		{"alternatives", `vars: [[OR, [geo_a, ==, "1"], [request_method, ==, POST]]]`, ``, ``, "vars[0][1][0]: "},
		{"unknown address", `remote_addrs: [10.0.0.1, office]`, ``, ``, "remote_addrs[1]: "},
		{"filter", `plugins: {key-auth: {_meta: {filter: [[geo_country, ==, x]]}}}`, ``, ``, "plugins.key-auth._meta.filter[0][0]: "},
		{"URI with braces", `uris: ["/admin/{id}"]`, ``, ``, "uris[0]: "},
		{"URI with a glob", `uris: ["/admin/x*y"]`, ``, ``, "uris[0]: "},
		{"path prefix with a glob", `uris: [/x]`, `path_prefix: /admin/*`, ``, "service/s: path_prefix: "},
		{"host with a glob", `hosts: ["api-*.example.com"]`, ``, ``, "hosts[0]: "},
		{"missing secret", `plugins: {csrf: {key: "$env://KEY"}}`, ``, ``, "the secret $env://KEY"},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := serve(t, guarded(c.route, c.service, c.more))
			if got := s.status(t, request{"GET", "api-1.example.com", "/admin/x"}); got != 503 {
				t.Errorf("the route's request gets %d", got)
			}
			if got := s.status(t, request{"GET", "api-1.example.com", "/other"}); got != 200 {
				t.Errorf("another route's request gets %d", got)
			}
			if !strings.HasPrefix(s.report(), "route/r responds with 503: "+c.reason) || s.compiled.Report(0).GetWithheld() != "" {
				t.Errorf("report:\n%s", s.report())
			}
		})
	}
}

func TestClosed_RouteKeepsItsOtherConditions(t *testing.T) {
	s := serve(t, guarded(`hosts: [a.test], methods: [POST], vars: [[geo_country, ==, x]]`, ``, ``))
	for req, want := range map[request]uint32{
		{"POST", "a.test", "/admin/x"}: 503, {"GET", "a.test", "/admin/x"}: 200, {"POST", "b.test", "/admin/x"}: 200,
	} {
		if got := s.status(t, req); got != want {
			t.Errorf("%v gets %d, want %d", req, got, want)
		}
	}
}

// A condition that cannot be compiled still counts for precedence.
func TestClosed_RoutePrecedesItsFallback(t *testing.T) {
	for _, fields := range []string{newer, `vars: [[geo_country, ==, x]]`, `vars: [[arg_a, "<=>", 1]]`, `vars: [["!OR", [arg_a, has, "1"]]]`} {
		s := serve(t, guarded(fields, ``, `routes: [{id: a, uris: [/admin/*], upstream: {nodes: []}}]`))
		if got := s.status(t, request{"GET", "a.test", "/admin/x"}); got != 503 {
			t.Errorf("%s: got %d", fields, got)
		}
	}
}

func TestClosed_OnlyRoutesThatUseTheFaultyPart(t *testing.T) {
	s := serve(t, guarded(`upstream: {nodes: []}, plugins: {key-auth: {}}`, `upstream: {nodes: [], type: newest}, plugins: {key-auth: {header: 7}}`, ``))
	if got := s.status(t, request{"GET", "a.test", "/admin/x"}); got != 200 || !strings.HasPrefix(s.report(), "service/s ") {
		t.Errorf("got %d, report:\n%s", got, s.report())
	}
}

func TestClosed_SkippedLoggerIsReported(t *testing.T) {
	s := serve(t, guarded(`plugins: {http-logger: {}}`, ``, ``))
	if got := s.status(t, request{"GET", "a.test", "/admin/x"}); got != 200 || !strings.HasPrefix(s.report(), "route/r is served without a plugin: plugins.http-logger.uri") {
		t.Errorf("got %d, report:\n%s", got, s.report())
	}
}

func TestClosed_ConsumerLosesItsCredentials(t *testing.T) {
	for _, c := range []struct{ name, consumer, credential, more, report string }{
		{"unknown plugin", `plugins: {key-auth: {key: ann-own}, new-limit: {}}`, ``, ``, "consumer/ann cannot authenticate: plugins.new-limit"},
		{"newer consumer", newer, ``, ``, "consumer/ann cannot authenticate: has fields"},
		{"unknown plugin of the group", `group_id: g`, ``, `consumer_groups: [{id: g, plugins: {new-limit: {}}}]`, "consumer/ann cannot authenticate: consumer_group/g: plugins.new-limit"},
		{"newer group", `group_id: g`, ``, `consumer_groups: [{id: g, plugins: {}, ` + newer + `}]`, "consumer/ann cannot authenticate: consumer_group/g: has fields"},
		{"newer credential", ``, newer, ``, "credential/ann/c cannot authenticate: has fields"},
		{"missing secret", `plugins: {proxy-rewrite: {headers: {set: {x-a: "$env://A"}}}}`, ``, ``, "consumer/ann cannot authenticate: the secret $env://A"},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := serve(t, `{consumers: [{username: bob, plugins: {key-auth: {key: bob-key}}},
				{username: ann, credentials: [{id: c, name: c, type: key-auth, config: {key: ann-key}, `+c.credential+`}], `+c.consumer+`}], `+c.more+`}`)
			if s.holds("ann-key") || s.holds("ann-own") || !s.holds("bob-key") {
				t.Error("the keys that are served are not exactly bob's")
			}
			if !strings.Contains(s.report(), c.report) {
				t.Errorf("report:\n%s", s.report())
			}
		})
	}
}

func TestClosed_RevisionIsWithheld(t *testing.T) {
	for text, object := range map[string]string{
		`global_rules: [{id: g, plugins: {new-auth: {}}}]`:                "global_rule/g",
		`global_rules: [{id: g, plugins: {csrf: {key: "$env://KEY"}}}]`:   "global_rule/g",
		`listeners: [{id: l, port: 5, ` + newer + `}]`:                    "listener/l",
		`listeners: [{id: l, port: 5, protocol: quic}]`:                   "listener/l",
		`global_rules: [{id: g, plugins: {key-auth: {headers: [a, b]}}}]`: "global_rule/g",
	} {
		if why := serve(t, text).compiled.Report(0).GetWithheld(); !strings.Contains(why, object) {
			t.Errorf("%s: withheld because of %q", text, why)
		}
	}
}

func TestClosed_CertificateDoesNotFallToAWildcard(t *testing.T) {
	s := serve(t, `{ssls: [{id: wide, snis: ["*.a.test"], cert: c, key: k}, {id: admin, snis: [admin.a.test], cert: c, key: k, `+newer+`}],
		`+stream(`{name: r, server_port: 5, sni: admin.a.test}`)+`}`)
	if https := asJSON(t, s.resources[compile.Key{TypeURL: wire.ListenerType, Name: compile.ListenerHTTPS}]); strings.Contains(https, "ssl/admin") || !strings.Contains(https, "ssl/wide") {
		t.Error("https does not offer exactly the wildcard certificate")
	}
	if filter := asJSON(t, s.resources[compile.Key{TypeURL: wire.ExtensionConfigType, Name: compile.ClientCertificates}]); !strings.Contains(filter, "ssl/admin") {
		t.Errorf("requests for the name are not refused: %s", filter)
	}
	if want := "stream_route/r closes its connections: ssl/admin: has fields"; !strings.Contains(s.report(), want) || !strings.Contains(s.report(), "ssl/admin is not served") {
		t.Errorf("report:\n%s", s.report())
	}
}

func TestClosed_StreamRouteNeverFallsThrough(t *testing.T) {
	for _, c := range []struct{ fields, want string }{
		{`remote_addr: 10.0.0.0/8, plugins: {new-auth: {}}`, "10.0.0.0>404 >service/s"},
		{`remote_addr: 10.0.0.0/8, upstream: {scheme: tcp, nodes: [], type: newest}`, "10.0.0.0>404 >service/s"},
		{newer, ">404"},
		{`remote_addr: office`, ">404"},
	} {
		s := serve(t, stream(`{name: q, server_port: 5}, {name: r, server_port: 5, `+c.fields+`}`))
		var chains []string
		for _, chain := range message(t, s.resources[compile.Key{TypeURL: wire.ListenerType, Name: "stream/5"}]).(*listenerv3.Listener).GetFilterChains() {
			proxy, from := &tcpproxyv3.TcpProxy{}, ""
			if err := chain.GetFilters()[0].GetTypedConfig().UnmarshalTo(proxy); err != nil {
				t.Fatal(err)
			}
			for _, r := range chain.GetFilterChainMatch().GetSourcePrefixRanges() {
				from += r.GetAddressPrefix()
			}
			chains = append(chains, from+">"+proxy.GetCluster())
		}
		if got := strings.Join(chains, " "); got != c.want || !strings.HasPrefix(s.report(), "stream_route/r closes its connections") {
			t.Errorf("%s: chains %q, report:\n%s", c.fields, got, s.report())
		}
	}
}

func TestClosed_ProxylessRouteNeverFallsThrough(t *testing.T) {
	for _, fields := range []string{newer, `plugins: {new-auth: {}}`, `vars: [["!OR", [http_a, has, "1"]]]`, `upstream: {nodes: [], type: newest}`} {
		s := serve(t, `services: [{id: s, name: s, upstream: {nodes: {"10.0.0.1:1": 1}}, routes: [{id: all, name: all, uris: [/*]}, {id: r, name: r, uris: [/a.B/*], `+fields+`}]}]`)
		compiled, delta := compile.FullProxyless(s.view)
		routes := message(t, byKey(delta)[compile.Key{TypeURL: wire.RouteConfigurationType, Name: "grpc/service/s"}]).(*routev3.RouteConfiguration).GetVirtualHosts()[0].GetRoutes()
		if len(routes) != 2 || routes[0].GetRoute().GetCluster() != "grpc/none" || len(routes[0].GetMatch().GetHeaders()) > 0 || routes[1].GetRoute().GetCluster() != "grpc/service/s" {
			t.Errorf("%s: %v", fields, routes)
		}
		if warnings, _ := compiled.Warnings("s"); !strings.Contains(warnings.Error(), "UNAVAILABLE") {
			t.Errorf("%s: warnings %v", fields, warnings)
		}
	}
}

func TestNext_RefusesOnlyWhatTheChangeCauses(t *testing.T) {
	st := newStore(t)
	st.commit(stored(t, guarded(`vars: [[geo_country, ==, x]]`, `plugins: {new-auth: {}}`, `
		routes: [{id: letters, uris: [/l], vars: [[arg_a, "~~", '^\pL+']], upstream_id: u}], upstreams: [{id: u, nodes: []}]`)))
	compiled, _, _ := compile.Full(st.group().View())
	for _, c := range []struct {
		name, file string
		refused    bool
		faults     uint32
	}{
		{"an unrelated object", `consumers: [{username: a}]`, false, 2},
		{"the upstream of a tolerated route", `upstreams: [{id: u, nodes: [], retries: 1}]`, false, 2},
		{"a new route of a faulty service", `routes: [{id: r2, uris: [/2], service_id: s}]`, true, 3},
		{"the service is fixed", `services: [{id: s, name: s, upstream: {nodes: []}}]`, false, 1},
		{"the tolerated route itself", `routes: [{id: letters, uris: [/m], vars: [[arg_a, "~~", '^\pL+']], upstream_id: u}]`, true, 1},
		{"the route is fixed", `routes: [{id: r, uris: [/r], service_id: s}]`, false, 0},
	} {
		next, _, problems := compiled.Next(st.commit(stored(t, c.file)))
		compiled = next
		if (len(problems) > 0) != c.refused || next.Report(0).GetTotal() != c.faults {
			t.Errorf("%s: problems %v, report %v", c.name, problems, next.Report(10))
		}
	}
}

func TestReport_IsBoundedAndHidesSecrets(t *testing.T) {
	st := newStore(t)
	cmd := &musterv1.CommitCommand{Group: "g", Secrets: map[string]string{"$env://NET": "hunter2"}}
	for _, r := range stored(t, `routes: [
		{id: a, uris: [/a], upstream: {nodes: []}, plugins: {limit-count: {count: 1, time_window: 1, key: "$env://NET"}}},
		{id: b, uris: [/b], upstream: {nodes: []}, remote_addrs: [`+strings.Repeat("x", 5000)+`]},
		{id: c, uris: [/c]}]`) {
		cmd.Changes = append(cmd.Changes, &musterv1.Change{Action: &musterv1.Change_Put{Put: r}})
	}
	st.apply(&musterv1.Command{Command: &musterv1.Command_Commit{Commit: cmd}})
	compiled, _, _ := compile.Full(st.group().View())
	report := compiled.Report(2)
	if text := fmt.Sprint(report); report.GetTotal() != 3 || len(report.GetFaults()) != 2 || len(text) > 1000 || strings.Contains(text, "hunter2") {
		t.Error(text)
	}
}

// The expected matches are those of release 68ca236, which stored and served these conditions.
func TestStored_RegularExpressionsMatchAsBefore(t *testing.T) {
	for _, c := range []struct {
		condition  string
		match, not []string
	}{
		{`[arg_a, "~~", '^\pL+']`, []string{"/p?a=ann"}, []string{"/p?a=1"}},
		{`[http_a, "~~", '^[\p{Lu}\d]+$']`, []string{"AB1"}, []string{"ab"}},
		{`[http_a, "~*", '^[^k]+$']`, []string{"abc"}, []string{"aKc"}},
		{`[http_a, "~~", '\bcaf[eé]']`, []string{"a cafe"}, []string{"decafe"}},
		{`[cookie_a, "~~", '^\PL']`, []string{"1"}, []string{"a"}},
		{`[arg_a, "!", "~~", '^\pL+$']`, []string{"/p?a=1", "/p"}, []string{"/p?a=ann&b=1"}},
		{`[host, "~~", '\bapi\b']`, []string{"api.test/", "a.API/x"}, []string{"rapid.test/", "a.test/api"}},
		{`[host, "~~", '(?m)^a\.test$']`, []string{"a.test/x"}, []string{"a.tests/", "b.test/a.test"}},
		{`[host, "~~", '^(a\.test|a/b)$']`, []string{"a.test/"}, []string{"a/b"}},
		{`[host, "~~", '^\pL+\.test$']`, []string{"ann.test/"}, []string{"a1.test/"}},
		{`[uri, "~~", '^/caf[éè]?$']`, []string{"/caf", "/caf?a"}, []string{"/cafe"}},
		{`[uri, "~~", '^/\Qa.b']`, []string{"/a.b"}, []string{"/axb"}},
		{`[uri, "~~", '(?:^/a){1}']`, []string{"/ab"}, []string{"/b/a"}},
		{`[arg_a, "!", "~~", '(?:a$){1}']`, []string{"/p?a=ab"}, []string{"/p?a=ba&b"}},
		{`[uri, "~~", '^/f/[a-z0-9%]+$']`, []string{"/f/a%20b"}, []string{"/f/a/b"}},
		{`[uri, "~~", '%[0-9A-F]{2}']`, []string{"/a%20b"}, []string{"/a?%20"}},
	} {
		s := serve(t, `routes: [{id: r, uris: [/*], upstream: {nodes: []}, vars: [`+c.condition+`]}]`)
		if s.report() != "" {
			t.Errorf("%s: %s", c.condition, s.report())
			continue
		}
		routes := message(t, s.resources[compile.Key{TypeURL: wire.VirtualHostType, Name: compile.CatchAll}]).(*routev3.VirtualHost).GetRoutes()
		m := routes[slices.IndexFunc(routes, func(r *routev3.Route) bool { return r.GetName() == "r" })].GetMatch()
		var regex string
		var inverted bool
		switch {
		case len(m.GetCookies()) > 0:
			regex = m.GetCookies()[0].GetStringMatch().GetSafeRegex().GetRegex()
		case len(m.GetHeaders()) > 0:
			regex, inverted = m.GetHeaders()[0].GetStringMatch().GetSafeRegex().GetRegex(), m.GetHeaders()[0].GetInvertMatch()
		default:
			regex = m.GetQueryParameters()[0].GetStringMatch().GetSafeRegex().GetRegex()
		}
		whole := regexp.MustCompile(`^(?:` + regex + `)$`)
		for _, value := range slices.Concat(c.match, c.not) {
			if got := whole.MatchString(value) != inverted; got != slices.Contains(c.match, value) {
				t.Errorf("%s on %q: %v", c.condition, value, got)
			}
		}
	}
}

// Earlier releases accepted all of these objects.
func TestStored_EdgeObjects(t *testing.T) {
	key := func(key string) string {
		return `consumers: [{username: a, plugins: {key-auth: {key: "` + key + `"}}, credentials: [{id: c, name: c, type: key-auth, config: {key: other-key}}]}]`
	}
	for _, c := range []struct{ file, holds, lacks, report string }{
		{file: guarded(`uris: [/a//b, /a/../b, /100%, "/a/{id}*"]`, ``, ``), holds: "/a//b"},
		{file: guarded(``, `path_prefix: /a/./b`, ``), holds: "/a/./b"},
		{file: guarded(`desc: "a\u202eb", labels: {a: "\u202e"}`, ``, ``), holds: "/admin/"},
		{file: guarded(``, `upstream: {nodes: [], checks: {active: {http_path: "/a b", req_headers: ["Host: a"]}}}`, ``), holds: "service/s"},
		{file: guarded(`plugins: {cors: {allow_origins: "$env://ORIGINS"}}`, ``, ``), holds: "ORIGINS"},
		{file: guarded(`plugins: {limit-count: {count: 1, time_window: 1, key_type: constant, key: "$secret://a/b"}}`, ``, ``), holds: "limit-count"},
		{file: guarded(`plugins: {key-auth: {for_apisix_only: 1}, skywalking: {}}`, ``, ``), holds: "/admin/"},
		{file: guarded(`status: 0, plugins: {new-auth: {}}`, ``, ``), holds: "service/open", lacks: "/admin/"},
		{file: guarded(`plugins: {cors: {allow_origins_by_regex: ['\Qa.test', '\Qb\E']}}`, ``, ``), holds: `\Qa.test\E`, lacks: `\E\E`},
		{file: guarded(`uris: [/a.b], plugins: {proxy-rewrite: {regex_uri: ['\Qa.b', new]}}`, ``, ``), holds: "/new"},
		{file: key(" leading space"), holds: " leading space"},
		{file: key("${KEY}"), holds: "${KEY}"},
		{file: key("$env://KEY"), holds: "other-key", lacks: "$env://KEY", report: "consumer/a is served without a plugin: plugins.key-auth.key"},
		{file: key(" anonymous/b"), lacks: " anonymous/b", report: "consumer/a cannot authenticate: plugins.key-auth.key"},
		{
			file:  `consumers: [{username: a, credentials: [{id: c, name: c, type: key-auth, config: {key: "$secret://vault/1/a"}}]}]`,
			lacks: "$secret://", report: "credential/a/c cannot authenticate: the secret $secret://vault/1/a",
		},
	} {
		s := serve(t, c.file)
		if !s.holds(c.holds) || (c.lacks != "" && s.holds(c.lacks)) || !strings.HasPrefix(s.report(), c.report) || (c.report == "" && s.report() != "") {
			t.Errorf("%s\nreport:\n%s", c.file, s.report())
		}
	}
}
