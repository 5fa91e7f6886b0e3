package compile_test

import (
	"strings"
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
)

func TestTrace_ShowsAQueryInPlaceOfTheNodes(t *testing.T) {
	for fields, want := range map[string]string{
		`discovery_type: consul, service_name: orders`:                                               "consul:orders",
		`discovery_type: nacos, service_name: orders, discovery_args: {group_name: shop}`:            "nacos:/shop/orders",
		`discovery_type: consul, service_name: "$env://NAME"`:                                        "***",
		`discovery_type: nacos, service_name: orders, discovery_args: {group_name: "$env://NAME"}`:   "***",
		`discovery_type: nacos, service_name: orders, discovery_args: {namespace_id: "$env://NAME"}`: "***",
	} {
		route := stored(t, `routes: [{id: r, uris: [/], upstream: {nodes: []}, plugins: {traffic-split: {rules: [{weighted_upstreams: [{upstream: {`+fields+`}}]}]}}}]`)[0]
		s := newStore(t)
		s.apply(&musterv1.Command{Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{
			Group: "g", Changes: []*musterv1.Change{{Action: &musterv1.Change_Put{Put: route}}}, Secrets: map[string]string{"$env://NAME": "Hush"},
		}}})
		view := s.group().View()
		compiled, _, _ := compile.Full(view)
		resp := traceOf(t, view, compiled, &musterv1.TraceRequestRequest{Url: "http://a.test/"})
		if ups := resp.GetUpstreams(); len(ups) != 1 || len(ups[0].GetNodes()) != 1 || ups[0].GetNodes()[0].GetAddress() != want ||
			strings.Contains(resp.String(), "Hush") || strings.Contains(resp.String(), "has no nodes") {
			t.Fatalf("%s: got %v, want the node %s", fields, resp, want)
		}
		down := &musterv1.DownNodeStatus{Cluster: resp.GetUpstreams()[0].GetCluster(), Address: "10.0.0.1:80"}
		compiled.DescribeNode(view, down, true)
		if (down.GetAddress() == "***") != (want == "***") {
			t.Errorf("%s: a node that is down is %v", fields, down)
		}
	}
}

func TestWarnings_OfUpstreamsThatFollowARegistry(t *testing.T) {
	const route, stream = `routes: [{id: r, uris: [/], `, `stream_routes: [{id: r, server_port: 5, `
	for text, want := range map[string]string{
		route + `upstream: {discovery_type: dns, service_name: a.test}}]`:                                                   "",
		route + `upstream: {discovery_type: consul, service_name: a}, plugins: {api-breaker: {break_response_code: 502}}}]`: "upstream.service_name: api-breaker counts",
		route + `upstream: {discovery_type: dns, service_name: a.test, type: chash}}]`:                                      "upstream.service_name: with type chash",
		route + `upstream: {discovery_type: dns, service_name: a.test, type: chash, checks: {active: {}}}}]`:                "",
		route + `upstream: {discovery_type: consul, service_name: a, type: chash}}]`:                                        "",
		stream + `upstream: {discovery_type: dns, service_name: a.test}}]`:                                                  "upstream.service_name: Envoy does not retry the connections",
		stream + `upstream: {discovery_type: dns, service_name: a.test, retries: 0}}]`:                                      "",
		stream + `upstream: {discovery_type: consul, service_name: a}}]`:                                                    "",
	} {
		view, _ := newStore(t).commitYAML(text)
		compiled, _, problems := compile.Full(view)
		got := ""
		for _, w := range compiled.Warnings() {
			got += w.Path + ": " + w.Message
		}
		if len(problems) > 0 || !strings.HasPrefix(got, want) || (got == "") != (want == "") {
			t.Errorf("%s: got %q and %v, want %q", text, got, problems, want)
		}
	}
}

func TestProxyless_WarnsOfAnUpstreamThatFollowsARegistry(t *testing.T) {
	view, _ := newStore(t).commitYAML(`services:
- {id: used, upstream: {scheme: grpc, discovery_type: consul, service_name: a}, routes: [{id: r, uris: ["/*"]}]}
- {id: unused, upstream: {scheme: grpc, discovery_type: consul, service_name: a}}`)
	warns := func(warnings resource.Problems) bool {
		return len(warnings) == 1 && warnings[0].Path == "upstream.discovery_type" && strings.Contains(warnings[0].Message, "gets no nodes")
	}
	for _, hasClients := range []bool{false, true} {
		if got := compile.Empty().ProxylessWarnings(t.Context(), view, []resource.Key{keyOf(t, "service/used")}, hasClients); !warns(got) {
			t.Errorf("with clients %t, a write gets %v", hasClients, got)
		}
	}
	compiled, _ := compile.FullProxyless(view)
	for service, want := range map[string]bool{"used": true, "unused": false} {
		if got, _ := compiled.Warnings(service); warns(got) != want {
			t.Errorf("the status of a client of %s has %v", service, got)
		}
	}
}
