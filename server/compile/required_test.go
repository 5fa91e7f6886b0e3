package compile_test

import (
	"slices"
	"testing"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	headermutationv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/header_mutation/v3"
	rbacv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/rbac/v3"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/wire"
)

// routingOf compiles a file, and returns the route configuration and the route r, if any.
func routingOf(t *testing.T, text string) (config *routev3.RouteConfiguration, route *routev3.Route) {
	t.Helper()
	view, _ := newStore(t).commitYAML("{" + text + "}")
	_, delta, problems := compile.Full(view)
	if problems, _ = problems.Warnings(); len(problems) > 0 {
		t.Fatal(problems)
	}
	for _, r := range delta.Upsert {
		switch r.TypeURL {
		case wire.RouteConfigurationType:
			config = message(t, r).(*routev3.RouteConfiguration)
		case wire.VirtualHostType:
			for _, one := range message(t, r).(*routev3.VirtualHost).GetRoutes() {
				if one.GetName() == "r" && one.GetRoute() != nil {
					route = one
				}
			}
		}
	}
	return config, route
}

// missingHeaders returns the headers that the route's restrictions demand and the route configuration does not write.
func missingHeaders(t *testing.T, config *routev3.RouteConfiguration, route *routev3.Route) (missing []string) {
	t.Helper()
	written, demanded := &headermutationv3.HeaderMutationPerRoute{}, &rbacv3.RBACPerRoute{}
	if err := proto.Unmarshal(config.GetTypedPerFilterConfig()["global.request-id"].GetValue(), written); err != nil {
		t.Fatal(err)
	}
	if err := proto.Unmarshal(route.GetTypedPerFilterConfig()["ip-restriction"].GetValue(), demanded); err != nil {
		t.Fatal(err)
	}
	for _, policy := range demanded.GetRbac().GetRules().GetPolicies() {
		for _, p := range policy.GetPermissions() {
			if h := p.GetNotRule().GetHeader(); h.GetPresentMatch() {
				missing = append(missing, h.GetName())
			}
		}
	}
	for _, m := range written.GetMutations().GetRequestMutations() {
		name := m.GetAppend().GetHeader().GetKey()
		if !slices.Contains(config.GetRequestHeadersToRemove(), name) {
			t.Errorf("%s goes upstream", name)
		}
		missing = slices.DeleteFunc(missing, func(demanded string) bool { return demanded == name })
	}
	return missing
}

// Envoy can combine a route with the route configuration of an earlier or a later revision.
func TestFull_RouteRefusesWithoutItsScript(t *testing.T) {
	const forwardAuth, csrf, method = `forward-auth: {uri: "http://auth.test/"}`, `csrf: {key: secret}`, `proxy-rewrite: {method: GET}`
	const body = `response-rewrite: {body: closed}`
	for _, c := range []struct {
		plugin, others string
	}{
		{body, csrf},
		{forwardAuth, csrf + "," + method},
		{csrf, forwardAuth + "," + method},
		{method, forwardAuth + "," + csrf},
	} {
		own, route := routingOf(t, withPlugins(c.plugin))
		if missing := missingHeaders(t, own, route); len(missing) > 0 {
			t.Errorf("%s: with its script the route lacks %q", c.plugin, missing)
		}
		for _, others := range []string{"", c.others} {
			if other, _ := routingOf(t, withPlugins(others)); len(missingHeaders(t, other, route)) == 0 {
				t.Errorf("%s: requests pass with the route configuration for {%s}", c.plugin, others)
			}
		}
	}
}

func TestFull_GuardedRealIPRouteRefusesWithoutItsReader(t *testing.T) {
	text := withPlugins(`real-ip: {source: http_x_client_ip, trusted_addresses: [0.0.0.0/0, '::/0']}, ip-restriction: {blacklist: [192.0.2.1]}`)
	own, route := routingOf(t, text)
	other, _ := routingOf(t, withPlugins(""))
	if len(missingHeaders(t, own, route)) > 0 || len(missingHeaders(t, other, route)) == 0 {
		t.Errorf("the route lacks %q with its reader and %q without", missingHeaders(t, own, route), missingHeaders(t, other, route))
	}
}

// While consumer-headers is on, an ECDS update alone exempts a consumer from the restrictions of routes.
func TestFull_ConsumersRestrictionsAreOnBeforeTheFirstArrives(t *testing.T) {
	config, _ := routingOf(t, `consumers: [{username: ann, plugins: {proxy-rewrite: {headers: {set: {X-Role: guest}}}}}]`)
	if filters := config.GetTypedPerFilterConfig(); filters["consumer-headers"] == nil || filters["own-restrictions"] == nil {
		t.Errorf("the route configuration has %v", filters)
	}
}
