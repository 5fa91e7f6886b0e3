package compile_test

import (
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/level"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/wire"
)

func TestProxyless_FollowsTheLevelAndSplitUpstreams(t *testing.T) {
	upstream := func(node string) string { return `upstreams: [{id: new, scheme: grpc, nodes: {"` + node + `:1": 1}}]` }
	st := storeOfLevel(t, uint32(level.ProxylessRouting.Level()-1))
	g := &grpcWorld{compile.EmptyProxyless(), map[compile.Key]compile.Resource{}}
	view, changes := st.commitYAML(upstream("10.0.0.2") + `
plugin_configs: [{id: canary, plugins: {traffic-split: {rules: [{weighted_upstreams: [{upstream_id: new}]}]}}}]
services: [{id: s, upstream: {scheme: grpc, nodes: {"10.0.0.1:1": 1}}, routes: [{id: r, uris: ["/*"], plugin_config_id: canary}]}]`)
	g.step(t, view, changes)
	expect := func(node string) {
		t.Helper()
		var nodes []string
		for key, r := range g.client {
			if key.TypeURL == wire.EndpointType && strings.Contains(string(r.Body), "10.0.0.") {
				nodes = append(nodes, string(r.Body))
			}
		}
		if len(nodes) != 1 || !strings.Contains(nodes[0], node) {
			t.Errorf("clients have the assignments %q, want one with %s", nodes, node)
		}
	}
	expect("10.0.0.1")
	st.apply(&musterv1.Command{Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{Group: "g", Level: uint32(level.ProxylessRouting)}}})
	g.step(t, st.group().View(), nil)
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
		view, _ := storeOfLevel(t, uint32(level.Newest)).commitYAML(`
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
