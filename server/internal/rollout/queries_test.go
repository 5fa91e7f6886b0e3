package rollout_test

import (
	"strings"
	"testing"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
)

const (
	discovered      = `upstreams: [{id: orders, discovery_type: consul, service_name: orders}]`
	routeWithQuery  = `routes: [{id: new, uri: /new, upstream: {discovery_type: consul, service_name: orders}}]`
	streamWithQuery = `stream_routes: [{id: new, server_port: 7000, upstream: {scheme: tcp, discovery_type: consul, service_name: orders}}]`
	routeToOrders   = `routes: [{id: new, uri: /new, upstream_id: orders}]`
)

// emptyFor has some data planes report a query, and no node that is down, as agents do that do not run their Envoy.
func emptyFor(address string, planes func(*simulation) []*simulatedPlane) func(*simulation) {
	return func(s *simulation) {
		for _, dp := range planes(s) {
			dp.FailingDependencies = []*musterv1.FailingDependency{{Kind: "discovery", Address: address, Cause: "lists no instance"}}
		}
	}
}

func TestQueries_HoldAStepWithoutRequests(t *testing.T) {
	const holds = "waits: waiting for approval: discovery fails for "
	// A query has 3 seconds, and a report is sent every 2.
	canaries := func(s *simulation) []*simulatedPlane { return s.canariesFor(6 * time.Second) }
	all := (*simulation).connected
	for name, c := range map[string]struct {
		scenario
		want string
	}{
		"a new route":              {scenario{put: routeWithQuery, platform: emptyFor("consul:orders", canaries)}, holds},
		"a new stream route":       {scenario{put: streamWithQuery, platform: emptyFor("consul:orders", canaries)}, holds},
		"it was empty everywhere":  {scenario{given: discovered, put: routeToOrders, platform: emptyFor("consul:orders", all)}, holds},
		"the report may omit it":   {scenario{given: discovered, put: routeToOrders, platform: emptyFor("others", all)}, holds},
		"another query was empty":  {scenario{given: discovered, put: routeToOrders, platform: emptyFor("consul:stock", all)}, "finished"},
		"the route has no query":   {scenario{given: discovered, put: strings.Replace(routeToOrders, "orders", "backend", 1), platform: emptyFor("others", all)}, "finished"},
		"the registry lists nodes": {scenario{put: routeWithQuery}, "finished"},
	} {
		for _, c.plan = range []string{"25%:1s", "25%:1s,100%", "25%:1s;quiet=proceed"} {
			c.stable = idle
			got := gateways(t, c.scenario, 4).run(time.Minute)
			expect(t, name+" with "+c.plan, got, c.want)
			if strings.Contains(got, "consul:") {
				t.Errorf("%s: a name that may be a secret is in %q", name, got)
			}
		}
	}
}

func TestQueries_NeedADataPlaneThatReports(t *testing.T) {
	for agent, want := range map[bool]string{true: "finished", false: "waits: waiting for approval: discovery cannot be measured"} {
		s := gateways(t, scenario{given: discovered, put: routeToOrders, plan: "25%:1s"}, 4)
		for _, dp := range s.planes {
			dp.UserAgent, dp.Agent = "envoy/1.40.0", agent
		}
		expect(t, "on Envoys", s.run(time.Minute), want)
	}
}

func TestQueries_AnEarlierRefusalHoldsAStep(t *testing.T) {
	for _, refused := range []string{"the cluster", "the secret", "another resource"} {
		s := gateways(t, scenario{given: discovered, put: routeToOrders, plan: "25%:1s"}, 4)
		compiled, _, _ := compile.Full(s.group().View())
		q := compiled.Queries(s.group().View(), resource.Key{Kind: musterv1.Kind_KIND_UPSTREAM, ID: "orders"})[0]
		name, want := map[string]string{"the cluster": q.Cluster, "the secret": q.Secret}[refused], "waits: waiting for approval: discovery fails for 1 of 1"
		if name == "" {
			name, want = "upstream/backend", "finished"
		}
		for _, dp := range s.planes {
			dp.Refusals = []*musterv1.Refusal{{ResourceName: name, Revision: 2}}
		}
		expect(t, refused, s.run(time.Minute), want)
	}
}
