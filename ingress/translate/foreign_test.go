package translate_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/ingress/translate"
)

func TestTranslate_PoliciesOfOtherControllersCloseTheirTargets(t *testing.T) {
	const objects = `
- kind: Gateway
  metadata: {namespace: shop, name: web}
  spec: {gatewayClassName: muster, listeners: [{name: http, port: 80, protocol: HTTP}, {name: db, port: 5432, protocol: TCP}]}
- {kind: HTTPRoute, metadata: {namespace: shop, name: a, labels: {tier: inner}}, spec: {parentRefs: [{name: web}], hostnames: [a.test], rules: &rules [{backendRefs: [{name: orders, port: 80}]}]}}
- {kind: HTTPRoute, metadata: {namespace: shop, name: b}, spec: {parentRefs: [{name: web}], hostnames: [b.test], rules: *rules}}
- {kind: TCPRoute, metadata: {namespace: shop, name: db}, spec: {parentRefs: [{name: web}], rules: *rules}}
- {kind: ReferenceGrant, metadata: {namespace: shop, name: security}, spec: {from: [{kind: SecurityPolicy, namespace: security}], to: [{kind: HTTPRoute}]}}
`
	const everywhere = "targetSelectors: [{kind: HTTPRoute, namespaces: {from: All}}]"
	for _, c := range []struct{ kind, namespace, spec, closed string }{
		{"SecurityPolicy", "shop", "targetRefs: [{kind: HTTPRoute, name: a}]", "a"},
		{"SecurityPolicy", "shop", "targetRef: {kind: Gateway, name: web}", "a b db"},
		{"SecurityPolicy", "shop", "targetSelectors: [{kind: HTTPRoute, matchLabels: {tier: inner}}]", "a"},
		{"SecurityPolicy", "shop", "targetSelectors: [{kind: HTTPRoute, matchExpressions: [{key: tier, operator: Unknown}]}]", "a b"},
		{"SecurityPolicy", "shop", "targetRefs: [{kind: Gateway, name: other}, {kind: GRPCRoute, name: a}]", ""},
		{"SecurityPolicy", "team", "targetRefs: [{kind: HTTPRoute, name: a, namespace: shop}], " + everywhere, ""},
		{"SecurityPolicy", "security", everywhere, "a b"},
		{"SecurityPolicy", "security", "targetSelectors: [{kind: HTTPRoute}]", ""},
		{"L4RoutePolicy", "shop", "targetRefs: [{kind: TCPRoute, name: db}]", "db"},
		{"AuthorizationPolicy", "shop", "targetRefs: [{kind: Gateway, name: web}]", "a b db"},
	} {
		cluster := load(objects)
		plan := translate.Translate(cluster, options(), nil)
		policy := decode("- {kind: " + c.kind + ", metadata: {namespace: " + c.namespace + ", name: p}, spec: {" + c.spec + "}, status: {conditions: [{observedGeneration: '1'}]}}")[0]
		cluster.Add(policy)
		plan.Update(cluster, []translate.Key{policy.Key()})
		if got := closedRoutes(plan); got != c.closed {
			t.Errorf("%+v: %q are closed", c, got)
		}
		if status := string(statusOf(plan)); strings.Contains(status, policy.Key().String()) != (c.closed != "") {
			t.Errorf("%+v: the status is\n%s", c, status)
		}
		cluster.Remove(policy)
		plan.Update(cluster, []translate.Key{policy.Key()})
		if closedRoutes(plan) != "" {
			t.Errorf("%+v: %q stay closed without it", c, closedRoutes(plan))
		}
	}
}

// closedRoutes returns the names of the objects whose routes lead to no backend.
func closedRoutes(plan *translate.Plan) string {
	var names []string
	for _, item := range plan.Items {
		route, stream := item.Resource.GetRoute(), item.Resource.GetStreamRoute()
		if (route != nil && route.GetUpstreamId() == "") || (stream != nil && len(stream.GetUpstream().GetNodes()) == 0) {
			names = append(names, item.Owners[0].Name)
		}
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}
