package compile_test

import (
	"fmt"
	"strings"
	"testing"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"

	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/wire"
)

func TestProxyless_FollowsSplitUpstreams(t *testing.T) {
	upstream := func(node string) string { return `upstreams: [{id: new, scheme: grpc, nodes: {"` + node + `:1": 1}}]` }
	st := newStore(t)
	g := &grpcWorld{compile.EmptyProxyless(), map[compile.Key]compile.Resource{}}
	view, changes := st.commitYAML(upstream("10.0.0.2") + `
plugin_configs: [{id: canary, plugins: {traffic-split: {rules: [{weighted_upstreams: [{upstream_id: new}]}]}}}]
services: [{id: s, upstream: {scheme: grpc, nodes: {"10.0.0.1:1": 1}}, routes: [{id: r, uris: ["/*"], plugin_config_id: canary}]}]`)
	g.step(t, view, changes)
	expect := func(node string) {
		t.Helper()
		routes := message(t, g.client[compile.Key{TypeURL: wire.RouteConfigurationType, Name: "grpc/service/s"}]).(*routev3.RouteConfiguration)
		for _, r := range routes.GetVirtualHosts()[0].GetRoutes() {
			if nodes := g.client[compile.Key{TypeURL: wire.EndpointType, Name: r.GetRoute().GetCluster()}].Body; !strings.Contains(string(nodes), node) {
				t.Errorf("clients call the assignment %q, want one with %s", nodes, node)
			}
		}
	}
	expect("10.0.0.2")
	view, changes = st.commitYAML(upstream("10.0.0.3"))
	g.step(t, view, changes)
	expect("10.0.0.3")
}

func TestProxylessWarnings_OnlyWhereClientsAreLikely(t *testing.T) {
	const cookie, plugin, retries = "route/r vars[0]", "service/s plugins.key-auth", "upstream/u retries"
	for _, c := range []struct {
		name, scheme, hosts, changed string
		hasClients                   bool
		want                         []string
	}{
		{"HTTP", "http", "[]", "route/r", true, nil},
		{"gRPC", "grpc", "[]", "route/r", false, []string{cookie}},
		{"gRPC for gateways", "grpc", "[a.test]", "route/r", false, nil},
		{"a service", "grpc", "[]", "service/s", false, []string{plugin}},
		{"an upstream without clients", "grpc", "[]", "upstream/u", false, nil},
		{"an upstream with clients", "grpc", "[a.test]", "upstream/u", true, []string{retries}},
	} {
		view, _ := newStore(t).commitYAML(`
upstreams: [{id: u, scheme: ` + c.scheme + `, retries: 9, nodes: {"10.0.0.1:1": 1}}]
services: [{id: s, hosts: ` + c.hosts + `, upstream_id: u, plugins: {key-auth: {}}, routes: [
  {id: all, uris: ["/*"]}, {id: r, uris: ["/*"], vars: [[cookie_x, "==", "1"]]}]}]`)
		var got []string
		for _, w := range compile.Empty().ProxylessWarnings(t.Context(), view, []resource.Key{keyOf(t, c.changed)}, c.hasClients) {
			if w.Object.String() == c.changed || c.want == nil {
				got = append(got, w.Object.String()+" "+w.Path)
			}
		}
		if strings.Join(got, ", ") != strings.Join(c.want, ", ") {
			t.Errorf("%s: warnings at %q, want %q", c.name, got, c.want)
		}
	}
}

// grpc-js drops a cluster that comes back as it was.
func TestProxyless_RollbackRestoresNoClusterAsItWas(t *testing.T) {
	const up = `upstream: {scheme: grpc, nodes: {"10.0.0.2:1": 1}}`
	for _, fields := range []string{
		up,
		`plugins: {traffic-split: {rules: [{weighted_upstreams: [{` + up + `}, {weight: 0}]}]}}`,
		`plugins: {limit-conn: {conn: 1, burst: 0, default_conn_delay: 1, key: remote_addr}}`,
	} {
		st, p, last := newStore(t), compile.EmptyProxyless(), map[compile.Key]string{}
		for _, now := range []string{"priority: 0", fields, "priority: 0", fields} {
			var delta compile.Delta
			p, delta = p.Next(st.commitYAML(`services: [{id: s, upstream: {scheme: grpc, nodes: {"10.0.0.1:1": 1}}, routes: [{id: r, uris: ["/*"], ` + now + `}]}]`))
			for _, r := range delta.Upsert {
				if r.TypeURL == wire.ClusterType && last[r.Key] == string(r.Body) {
					t.Errorf("%s: %v came back as it was", fields, r.Key)
				}
				last[r.Key] = string(r.Body)
			}
		}
	}
}

func TestProxylessWarnings_NameOmittedRoutesWithoutClients(t *testing.T) {
	view, _ := newStore(t).commitYAML(`
listeners: [{id: http, port: 9080}]
upstreams: [{id: u, scheme: grpc, nodes: {"10.0.0.1:1": 1}}]
services: [{id: s, upstream_id: u, routes: [
  {id: own, uris: ["/*"], upstream: {scheme: grpc, retries: 9, nodes: {"10.0.0.1:1": 1}}},
  {id: address, uris: ["/*"], remote_addrs: [10.0.0.0/8]},
  {id: listener, uris: ["/*"], listener_ids: [http]}]}]`)
	for changed, want := range map[string]string{"route/own": "[]", "route/address": "[remote_addrs]", "route/listener": "[listener_ids]", "upstream/u": "[]"} {
		var got []string
		for _, w := range compile.Empty().ProxylessWarnings(t.Context(), view, []resource.Key{keyOf(t, changed)}, false) {
			got = append(got, w.Path)
		}
		if fmt.Sprint(got) != want {
			t.Errorf("%s: warnings at %v, want %s", changed, got, want)
		}
	}
}
