package compile_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"github.com/musterhq/muster/internal/overlap"
	"github.com/musterhq/muster/internal/owner"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
)

// heirs is a group whose routes inherit in every way: nodes through services, shared upstreams and splits, also into
// clusters of their own, and labels through plugins. The service with a derived id is called by its first node.
const heirs = `
upstreams:
- {id: shared, nodes: {'10.1.0.1:80': 1}}
- {id: streamed, scheme: tcp, nodes: {'10.1.0.2:80': 1}}
plugin_configs:
- {id: config, plugins: {serverless-pre-function: {functions: ['return function(conf, ctx) ngx.req.set_header("a", "b") end']}}}
services:
- id: own
  hosts: [own.test]
  upstream: {nodes: {'10.1.0.3:80': 1}}
  upstreams: [{id: blue, name: blue, nodes: {'10.1.0.4:80': 1}}]
- {id: secure, hosts: [secure.test], upstream: {scheme: grpcs, type: chash, nodes: {'10.1.0.5:80': 1}}}
- {id: sharing, hosts: [sharing.test], upstream_id: shared}
- {id: streams, type: stream, upstream: {scheme: tcp, nodes: {'10.1.0.6:80': 1}}}
- {id: sharing-streams, type: stream, upstream_id: streamed}
- id: 0123456789abcdef0123456789abcdef01234567
  upstream: {nodes: {'10.1.0.7:80': 1}}
  plugins: {serverless-pre-function: {functions: ['return function(conf, ctx) ngx.req.set_header("a", "b") end']}}
routes:
- {id: plain, service_id: own, uris: [/plain]}
- {id: timed, service_id: own, uris: [/timed], timeout: {connect: 2}}
- {id: limited, service_id: own, uris: [/limited], plugins: {limit-conn: {conn: 1, burst: 0, default_conn_delay: 1, key: route_id}}}
- {id: policy, service_id: own, uris: [/policy], plugins: {opa: {host: 'http://10.1.0.9', policy: a, with_service: true}}}
- id: code
  service_id: own
  uris: [/code]
  plugins: {serverless-pre-function: {functions: ['return function(conf, ctx) ngx.req.set_header("a", ctx.matched_route.value.labels.team) end']}}
- {id: split, service_id: own, uris: [/split], plugins: {traffic-split: {rules: [{weighted_upstreams: [{upstream_id: blue}, {upstream_id: shared}, {}]}]}}}
- {id: configured, service_id: own, uris: [/configured], plugin_config_id: config}
- {id: secure, service_id: secure, uris: [/*]}
- {id: sharing, service_id: sharing, uris: [/a]}
- {id: breaking, service_id: sharing, uris: [/b], plugins: {api-breaker: {break_response_code: 503}}}
- {id: direct, uris: [/direct], upstream_id: shared}
- {id: unnamed, service_id: 0123456789abcdef0123456789abcdef01234567, uris: [/unnamed]}
stream_routes:
- {id: of-service, service_id: streams, server_port: 9100}
- {id: of-sharing, service_id: sharing-streams, server_port: 9101}
`

func TestFull_ServesAllHeirs(t *testing.T) {
	view, _ := newStore(t).commitYAML(heirs)
	if compiled, _, problems := compile.Full(view); len(problems) > 0 || compiled.Report(1).GetTotal() > 0 {
		t.Fatal(problems, compiled.Report(10))
	}
}

// changeDetails commits changes of nodes and labels to some services, upstreams and plugin configs.
func (w *world) changeDetails(t *rapid.T) (state.View, []state.Change) {
	var put []*musterv1.Resource
	for e := range w.store.group().View().Entries() {
		if (e.Resource.GetService() == nil && e.Resource.GetUpstream() == nil && e.Resource.GetPluginConfig() == nil) || rapid.Bool().Draw(t, "stays") {
			continue
		}
		r := proto.CloneOf(e.Resource)
		upstreams := append([]*musterv1.Upstream{r.GetUpstream(), r.GetService().GetUpstream()}, r.GetService().GetUpstreams()...)
		upstreams = slices.DeleteFunc(upstreams, func(u *musterv1.Upstream) bool { return u == nil })
		labels := map[string]string{rapid.SampledFrom([]string{"team", "team", "tier", owner.Label}).Draw(t, "label"): rapid.SampledFrom([]string{"a", "b"}).Draw(t, "value")}
		switch {
		case len(upstreams) > 0 && rapid.IntRange(0, 3).Draw(t, "nodes or labels") < 3:
			changeNodes(t, rapid.SampledFrom(upstreams).Draw(t, "upstream"))
		case r.GetService() != nil:
			r.GetService().Labels = labels
		case r.GetUpstream() != nil:
			r.GetUpstream().Labels = labels
		default:
			r.GetPluginConfig().Labels = labels
		}
		put = append(put, r)
	}
	return w.store.commit(put)
}

func changeNodes(t *rapid.T, u *musterv1.Upstream) {
	what := rapid.SampledFrom([]string{"count", "host", "spare", "weight", "priority", "port"}).Draw(t, "what")
	if what == "count" || len(u.GetNodes()) == 0 {
		n := rapid.SampledFrom([]int{4, 5, 1, 2, 0, 9}).Draw(t, "count") // on both sides of the steps of the default retries
		for len(u.GetNodes()) < n {
			u.Nodes = append(u.Nodes, &musterv1.Node{Host: fmt.Sprint("10.2.0.", len(u.GetNodes())+1), Port: 80})
		}
		u.Nodes = u.GetNodes()[:n]
		return
	}
	switch n := rapid.SampledFrom(u.GetNodes()).Draw(t, "node"); what {
	case "host":
		n.Host = rapid.SampledFrom([]string{"a.example.com", "10.3.0.1", "10.3.0.2", "b.example.com", "[::1]"}).Draw(t, "host")
	case "spare": // a node that counts for some rules only
		u.Nodes = append(u.Nodes, &musterv1.Node{Host: "10.4.0.1", Port: 80, Weight: new(int32(0))})
	case "weight":
		n.Weight = new(rapid.SampledFrom([]int32{0, 1, 5, 1 << 20}).Draw(t, "weight"))
	case "priority":
		n.Priority = new(rapid.Int32Range(-1, 0).Draw(t, "priority"))
	default:
		n.Port = rapid.Int32Range(80, 82).Draw(t, "port")
	}
}

func TestNext_DetailsCostTheSameAmongManyRoutes(t *testing.T) {
	const (
		service = `services: [{id: s, %s upstream: {scheme: grpc, nodes: {'10.0.0.%d:80': 1}}}]`
		route   = `{id: r#, service_id: s, uris: [/r#/*], plugins: {key-auth: {}}}`
	)
	for _, c := range []struct {
		name string
		// object has a verb for the hosts of a service, and one for the detail that changes.
		object, others, route string
	}{
		{"a node of a service", service, "", route},
		{"a label of a service", `services: [{id: s, %s labels: {v: '%d'}, upstream: {nodes: {'10.0.0.1:80': 1}}}]`, "", route},
		{"a node of a service's shared upstream", `upstreams: [{id: u, nodes: {'10.0.0.%[2]d:80': 1}}]`, `services: [{id: s, %s upstream_id: u}]`, route},
		{
			"a label of a plugin config", `plugin_configs: [{id: p, labels: {v: '%[2]d'}, plugins: {cors: {}}}]`, `services: [{id: s, %s upstream: {nodes: {'10.0.0.1:80': 1}}}]`,
			`{id: r#, service_id: s, uris: [/r#/*], plugin_config_id: p}`,
		},
	} {
		for _, hosts := range []string{"", "hosts: [a.test],", "hosts: ['*.test'],"} {
			t.Run(c.name+"/"+hosts, func(t *testing.T) {
				allocations := func(n int) float64 {
					st := newStore(t)
					text := fmt.Sprintf(c.object, hosts, 1) + "\n" + strings.ReplaceAll(c.others, "%s", hosts) + "\nroutes: [" + repeated(n, c.route) + "]"
					view, _ := st.commitYAML(text)
					compiled, _, problems := compile.Full(view)
					if len(problems) > 0 {
						t.Fatal(problems)
					}
					proxyless, _ := compile.FullProxyless(view)
					view, changes := st.commitYAML(fmt.Sprintf(c.object, hosts, 2))
					return testing.AllocsPerRun(1, func() {
						next, _, _ := compiled.Next(view, changes)
						_ = next.ProxylessWarnings(t.Context(), view, compile.ProxylessChanges(changes, true), true)
						proxyless.Next(view, changes)
					})
				}
				if few, many := allocations(20), allocations(200); many > 1.2*few {
					t.Errorf("%v allocations with 20 routes, and %v with 200", few, many)
				}
			})
		}
	}
}

// The routes of the service stay as they are in each case, and the finding still depends on the nodes.
func TestNext_JudgesNewNodes(t *testing.T) {
	const group = `
services: [{id: shop, hosts: [%s], upstream: {scheme: grpc, nodes: [%s]}}]
routes:
- {id: all, service_id: shop, uris: [/*]}
- {id: admin, uris: [/admin/*], upstream: {nodes: {'10.0.0.9:80': 1}}, plugins: {key-auth: {}}}
`
	const (
		two     = "{host: 10.0.0.1, port: 80}, {host: 10.0.0.2, port: 80}"
		guarded = "{host: 10.0.0.1, port: 80}, {host: 10.0.0.9, port: 80}"
	)
	for _, c := range []struct {
		name, host, nodes, want string
		bypass                  bool
	}{
		{"the node of a guarded route", "shop.test", guarded, "without key-auth", true},
		{"the same for a wildcard", "'*.test'", guarded, "without key-auth", true},
		{"a priority without weights", "shop.test", two + ", {host: 10.0.0.3, port: 80, weight: 0, priority: -1}", "nodes with weight 0", false},
		{"a node that gRPC clients drop", "shop.test", two + ", {host: 10.0.0.2, port: 80}", "is listed twice", false},
	} {
		t.Run(c.name, func(t *testing.T) {
			st := newStore(t)
			view, _ := st.commitYAML(fmt.Sprintf(group, c.host, two))
			compiled, _, _ := compile.Full(view)
			service, _, _ := strings.Cut(fmt.Sprintf(group, c.host, c.nodes), "routes:")
			view, changes := st.commitYAML(service)
			compiled, _, _ = compiled.Next(view, changes)
			warnings := slices.Concat(compiled.Warnings(), compiled.ProxylessWarnings(t.Context(), view, compile.ProxylessChanges(changes, true), true))
			if !slices.ContainsFunc(warnings, func(p resource.Problem) bool {
				return strings.Contains(p.Message, c.want) && overlap.IsBypass(p) == c.bypass
			}) {
				t.Errorf("got %v, want %q", warnings, c.want)
			}
		})
	}
}

func TestNext_JudgesNewWeightsOfStreams(t *testing.T) {
	const upstream = "scheme: tcp, nodes: {'10.0.0.1:80': 1, '10.0.0.2:80': %d}"
	for _, c := range []struct{ changing, others string }{
		{"services: [{id: s, type: stream, upstream: {" + upstream + "}}]", "stream_routes: [{id: r, service_id: s, server_port: 9100}]"},
		{"upstreams: [{id: u, " + upstream + "}]", "stream_routes: [{id: r, upstream_id: u, server_port: 9100}]"},
		{"upstreams: [{id: u, " + upstream + "}]", "services: [{id: s, type: stream, upstream_id: u}]\nstream_routes: [{id: r, service_id: s, server_port: 9100}]"},
	} {
		st := newStore(t)
		view, _ := st.commitYAML(fmt.Sprintf(c.changing, 1) + "\n" + c.others)
		compiled, _, _ := compile.Full(view)
		compiled, _, _ = compiled.Next(st.commitYAML(fmt.Sprintf(c.changing, 100)))
		if got := fmt.Sprint(compiled.Warnings()); !strings.Contains(got, "the heaviest node") {
			t.Errorf("%s: got the warnings %s", c.others, got)
		}
	}
}
