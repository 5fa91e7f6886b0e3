package compile_test

import (
	"fmt"
	"runtime"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/musterhq/muster/dataplane/gateway"
	"github.com/musterhq/muster/internal/routing"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/compile"
)

func TestTrace_MasksWhatComesFromSecrets(t *testing.T) {
	route := &musterv1.Resource{}
	if err := protojson.Unmarshal([]byte(`{"route": {"id": "r", "uris": ["/*"], "plugins": {
		"proxy-rewrite": {"uri": "$secret://files/f/path"},
		"traffic-split": {"rules": [{"weighted_upstreams": [{"upstream": {"nodes": [{"host": "$secret://files/f/host", "port": 80}]}}]}]}
	}}}`), route); err != nil {
		t.Fatal(err)
	}
	s := newStore(t)
	s.apply(&musterv1.Command{Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{
		Group: "g", Changes: []*musterv1.Change{{Action: &musterv1.Change_Put{Put: route}}},
		Secrets: map[string]string{"$secret://files/f/path": "/hush", "$secret://files/f/host": "hush.internal"},
	}}})
	view := s.group().View()
	compiled, _, problems := compile.Full(view)
	req, err := routing.Parse(&musterv1.TraceRequestRequest{Url: "http://a.test/"})
	if err != nil || len(problems) > 0 {
		t.Fatal(err, problems)
	}
	resp, err := compiled.Trace(view, req, gateway.MatchRequest)
	if err != nil || len(resp.GetUpstreams()) != 1 || len(resp.GetUpstreams()[0].GetNodes()) != 1 || strings.Contains(resp.String(), "hush") {
		t.Fatalf("got %v, %v; want one node and no secret", resp, err)
	}
	for _, cluster := range []string{resp.GetUpstreams()[0].GetCluster(), "traffic-split/route/removed/0", "callout/http://hush.internal"} {
		n := &musterv1.DownNodeStatus{Cluster: cluster, Address: "hush.internal:80", ProbeErrors: []string{"TLS handshake for hush.internal: the certificate is invalid"}}
		compiled.DescribeNode(view, n, true)
		if n.GetAddress() != "***" || strings.Contains(n.String(), "hush") {
			t.Errorf("the node of %s is %v", cluster, n)
		}
	}
}

// compiledWith compiles a file whose references have these secrets.
func compiledWith(t *testing.T, file string, secrets map[string]string, deleted ...string) (state.View, *compile.Compiled) {
	t.Helper()
	s, commit := newStore(t), &musterv1.CommitCommand{Group: "g", Secrets: secrets}
	for _, r := range stored(t, file) {
		commit.Changes = append(commit.Changes, &musterv1.Change{Action: &musterv1.Change_Put{Put: r}})
	}
	s.apply(&musterv1.Command{Command: &musterv1.Command_Commit{Commit: commit}})
	if len(deleted) > 0 {
		s.apply(&musterv1.Command{Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{Group: "g", DeletedSecrets: deleted}}})
	}
	compiled, _, _ := compile.Full(s.group().View())
	return s.group().View(), compiled
}

func TestTrace(t *testing.T) {
	const shop = `
services:
- id: s
  upstream: {nodes: [{host: 10.0.0.1, port: 80}]}
  routes:
  - {id: cors, uris: [/cors], plugins: {cors: {}, key-auth: {}}}
  - {id: get, uris: [/get], methods: [GET], plugins: {cors: {}}}
  - {id: plain, uris: [/plain/*]}
  - {id: moved, uris: [/moved], plugins: {redirect: {uri: /new}}}
  - {id: deleted, uris: [/deleted], plugins: {http-logger: {uri: "$env://A"}}}
  - {id: invalid, uris: [/invalid], plugins: {http-logger: {uri: 7}}}
`
	const rule = `global_rules: [{id: g, plugins: {ip-restriction: {blacklist: [10.0.0.0/8]}}}]`
	const corsRule = `global_rules: [{id: g, plugins: {cors: {}}}]`
	const raw = `
xds_resources:
- id: listener
  resource: {"@type": type.googleapis.com/envoy.config.listener.v3.Listener, name: l, address: {socket_address: {address: 0.0.0.0, port_value: 8000}}}
- id: host
  resource:
    "@type": type.googleapis.com/envoy.config.route.v3.VirtualHost
    name: muster/raw
    domains: [raw.test/*]
    routes:
    - {match: {path: /bad}, direct_response: {status: 400}}
    - {match: {prefix: /}, route: {weighted_clusters: {clusters: [{name: service/s, weight: 3}, {name: other, weight: 1}]}}}
`
	const preflighted = "200 cors responds to the preflight request"
	for name, c := range map[string]struct {
		more, url string
		preflight bool
		want      string
	}{
		"preflight":                 {rule, "a.test/cors", true, preflighted + "; cors; key-auth cors responds before it; ip-restriction cors responds before it;;"},
		"preflight of a GET route":  {rule, "a.test/get", true, preflighted + "; cors; ip-restriction cors responds before it;;"},
		"preflight without cors":    {"", "a.test/plain/", true, "0; service/s 100;;"},
		"preflight and global cors": {corsRule, "a.test/plain/", true, preflighted + "; cors;;"},
		"preflight without a route": {corsRule, "a.test/none", true, preflighted + "; cors;;"},
		"preflight of a redirect":   {corsRule, "a.test/moved", true, "302 the route responds itself"},
		"no upstream":               {`routes: [{id: o, uris: [/o], methods: [OPTIONS], plugins: {cors: {}}}]`, "OPTIONS a.test/o", false, "503 the route has no upstream"},
		"guard before a 404":        {rule, "a.test/none", false, "The status may be another, because of ip-restriction."},
		"deleted secret":            {"", "a.test/deleted", false, "0; http-logger a secret that it needs was deleted; service/s"},
		"invalid logger":            {"", "a.test/invalid", false, "0; http-logger it cannot be compiled; service/s"},
		"raw listener":              {raw, "a.test:8000/cors", false, "0 port 8000 belongs to xds_resource/listener"},
		"raw response":              {raw, "raw.test/bad", false, "400 the route responds itself;;"},
		"raw weights":               {raw, "raw.test/a", false, "0; service/s 75; other 25;;"},
		"withheld":                  {`global_rules: [{id: g, plugins: {future-auth: {}}}]`, "a.test/plain/", false, "would not receive this revision"},
		"invalid escape":            {"", "a.test/plain/%zz", false, "400 the method, path or headers are invalid"},
		"unescaped character":       {"", "a.test/plain/é", false, "Envoy responds with 400"},
	} {
		t.Run(name, func(t *testing.T) {
			view, compiled := compiledWith(t, shop+c.more, map[string]string{"$env://A": "http://logs.test"}, "$env://A")
			m := &musterv1.TraceRequestRequest{Url: "http://" + c.url}
			if method, url, found := strings.Cut(c.url, " "); found {
				m.Method, m.Url = method, "http://"+url
			}
			if c.preflight {
				m.Method, m.Headers = "OPTIONS", []string{"Origin: https://o.test", "Access-Control-Request-Method: GET"}
			}
			resp := traceOf(t, view, compiled, m)
			parts := []string{strings.TrimSpace(fmt.Sprint(resp.GetStatus(), " ", resp.GetReason()))}
			for _, p := range resp.GetPlugins() {
				parts = append(parts, strings.TrimSpace(p.GetName()+" "+p.GetSkipped()))
			}
			for _, up := range resp.GetUpstreams() {
				parts = append(parts, fmt.Sprint(up.GetCluster(), " ", up.GetPercent()))
			}
			if got := fmt.Sprint(strings.Join(parts, "; "), ";;", resp.GetNotes()); !strings.Contains(got, c.want) {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}

func TestTrace_RefusesUpgradesAtChallenges(t *testing.T) {
	view, _ := newStore(t).commitYAML(`
ssls: [{id: s, snis: [a.test], cert: x, key: x, client: {ca: x}}]
routes: [{id: all, uris: ["/*"], enable_websocket: true, upstream: {nodes: [{host: 10.0.0.1, port: 80}]}}]`)
	compiled, _, _ := compile.Full(view)
	for header, refused := range map[string]bool{"Accept: */*": false, "Upgrade: websocket": true} {
		resp := traceOf(t, view, compiled, &musterv1.TraceRequestRequest{Url: "http://a.test/.well-known/acme-challenge/t", Headers: []string{header, "Connection: upgrade"}})
		if (resp.GetStatus() == 403) != refused {
			t.Errorf("with %s: %v", header, resp)
		}
	}
}

func TestTrace_NotesThatAGlobalBodyLimitPrecedesAuthentication(t *testing.T) {
	for name, c := range map[string]struct {
		limit   int
		plugins string
		noted   bool
	}{
		"a limit":           {10, "{key-auth: {}}", true},
		"no limit":          {0, "{key-auth: {}}", false},
		"no authentication": {10, "{}", false},
	} {
		view, _ := newStore(t).commitYAML(fmt.Sprintf(`
global_rules: [{id: g, plugins: {client-control: {max_body_size: %d}}}]
routes: [{id: all, uris: ["/*"], plugins: %s, upstream: {nodes: [{host: 10.0.0.1, port: 80}]}}]`, c.limit, c.plugins))
		compiled, _, _ := compile.Full(view)
		notes := strings.Join(traceOf(t, view, compiled, &musterv1.TraceRequestRequest{Url: "http://a.test/"}).GetNotes(), "\n")
		if strings.Contains(notes, "checks Content-Length earlier than listed") != c.noted {
			t.Errorf("%s: got the notes %q", name, notes)
		}
	}
}

func traceOf(t *testing.T, view state.View, compiled *compile.Compiled, m *musterv1.TraceRequestRequest) *musterv1.TraceRequestResponse {
	t.Helper()
	req, err := routing.Parse(m)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := compiled.Trace(view, req, gateway.MatchRequest)
	if err != nil {
		t.Fatal(err)
	}
	return resp
}

func TestTrace_AllocatesLittleForEachRoute(t *testing.T) {
	const routes = 1000
	file := "services:\n- id: s\n  hosts: [a.test]\n  upstream: {nodes: []}\n  routes:\n"
	for i := range routes {
		file += fmt.Sprintf("  - {id: r%d, uris: [/%d/*]}\n", i, i)
	}
	view, compiled := compiledWith(t, file, nil)
	allocated := func(path string) uint64 {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		traceOf(t, view, compiled, &musterv1.TraceRequestRequest{Url: "http://a.test" + path})
		runtime.ReadMemStats(&after)
		return (after.TotalAlloc - before.TotalAlloc) / routes
	}
	allocated("/") // tables that are built once
	for path, most := range map[string]uint64{"/7/a": 1000, "/" + strings.Repeat("A", 30000): 15000} {
		if got := allocated(path); got > most {
			t.Errorf("a path of %d bytes takes %d bytes for each route, want at most %d", len(path), got, most)
		}
	}
}

func TestDescribeNode_ShowsOnlyWhatPublicNodesExplain(t *testing.T) {
	for _, c := range []struct{ hosts, reported, want string }{
		{"10.0.0.1", "10.0.0.1:80", "10.0.0.1:80"},
		{"public.test", "10.0.0.1:80", "10.0.0.1:80"},
		{"10.0.0.1 $env://NAME", "10.0.0.1:80", "10.0.0.1:80"},
		{"public.test $env://NAME", "10.0.0.2:80", "***"}, // the secret name may have this address
		{"$env://IP", "10.0.0.8:80", "***"},               // its previous value
		{"10.0.0.1", "10.0.0.9:80", "***"},                // the node was a secret before
		{"$env://IP", "", ""},
	} {
		var nodes string
		for host := range strings.FieldsSeq(c.hosts) {
			nodes += fmt.Sprintf("{host: %q, port: 80}, ", host)
		}
		view, compiled := compiledWith(t, `routes: [{id: r, uris: [/], upstream: {nodes: []}, plugins: {traffic-split: {rules: [{weighted_upstreams: [{upstream: {nodes: [`+nodes+`]}}]}]}}}]`,
			map[string]string{"$env://NAME": "hush.internal", "$env://IP": "10.0.0.9"})
		n := &musterv1.DownNodeStatus{Cluster: "traffic-split/route/r/rules[0].weighted_upstreams[0].upstream", Address: c.reported}
		compiled.DescribeNode(view, n, true)
		if n.GetAddress() != c.want || n.GetSource() == nil {
			t.Errorf("%s of the nodes %s is %v, want %q", c.reported, c.hosts, n, c.want)
		}
		// With other clusters, the data plane may have a secret where the name is now.
		compiled.DescribeNode(view, n, false)
		if c.hosts == "public.test" && n.GetAddress() != "***" {
			t.Errorf("a data plane that is behind reports %v", n)
		}
	}
}
