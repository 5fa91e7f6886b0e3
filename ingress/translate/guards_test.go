package translate_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/convert"
	"github.com/musterhq/muster/ingress/translate"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

func classed(kind, namespace, name, spec string) string {
	return fmt.Sprintf("- {kind: %s, metadata: {namespace: %s, name: %s}, spec: {ingressClassName: muster, %s}}\n", kind, namespace, name, spec)
}

const toOrders = "backends: [{serviceName: orders, servicePort: 80}]"

func apisixRoute(namespace, name, hosts, more string) string {
	return classed("ApisixRoute", namespace, name, fmt.Sprintf("http: [{name: %s, match: {hosts: [%s], paths: [/*]}, %s}]", name, hosts, more))
}

// wantGuards compares each route's name, and what keeps callers out of it.
func wantGuards(t *testing.T, plan *translate.Plan, want string) {
	t.Helper()
	groupOf(t, plan)
	var lines []string
	for _, item := range plan.Items {
		if rule := item.Resource.GetGlobalRule(); rule != nil {
			lines = append(lines, "global "+rule.Id)
		}
		r, plugins := item.Resource.GetRoute(), map[string]*structpb.Struct{}
		if service := plan.Items[resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: r.GetServiceId()}]; service != nil {
			maps.Copy(plugins, service.Resource.GetService().Plugins)
		}
		if maps.Copy(plugins, r.GetPlugins()); plugins["mocking"] != nil {
			lines = append(lines, r.Name+" closed")
		} else if r != nil {
			guards := slices.DeleteFunc(slices.Sorted(maps.Keys(plugins)), func(name string) bool { return !convert.IsGuard(name) })
			lines = append(lines, strings.Join(append([]string{r.Name}, guards...), " "))
		}
	}
	slices.Sort(lines)
	if got := strings.Join(lines, ", "); got != want {
		t.Errorf("got %q, want %q\n%s", got, want, statusOf(plan))
	}
}

func TestTranslate_ARuleThatLacksSomethingIsClosed(t *testing.T) {
	for _, rule := range []string{
		toOrders + ", plugin_config_name: gone",
		toOrders + ", plugins: [{name: key-auth, secretRef: gone}]",
		"upstreams: [{name: gone}]",
		"backends: []",
		toOrders + ", plugins: [{name: acl, config: {allow_labels: {team: [a]}}}]",
		toOrders + ", plugins: [{name: company-sso}]",
	} {
		wantGuards(t, translate.Translate(load(apisixRoute("shop", "a", "", rule)), options(), nil), "a closed")
	}
}

func TestTranslate_GuardsOfOtherGatewaysCloseHTTPRoutes(t *testing.T) {
	const guarded = "annotations: {konghq.com/plugins: key-auth}, name: "
	wantGuards(t, translate.Translate(load(strings.Replace(routes(2), "name: r0", guarded+"r0", 1)), options(), nil), "HTTPRoute/shop/r0/0 closed, HTTPRoute/shop/r1/0")
	service := "- {kind: Service, metadata: {namespace: shop, " + guarded + "orders}, spec: {ports: [{name: http, port: 80}]}}"
	wantGuards(t, translate.Translate(load(routes(1)+service), options(), nil), "HTTPRoute/shop/r0/0 closed")
}

func TestTranslate_ParametersOfAnIngressClassCloseItsRoutes(t *testing.T) {
	const class = "- {kind: IngressClass, metadata: {name: muster}, spec: {controller: example.com/muster, parameters: {kind: GatewayProxy, name: all}}}\n"
	wantGuards(t, translate.Translate(load(class+routes(1)+apisixRoute("shop", "a", "", toOrders)), options(), nil), "HTTPRoute/shop/r0/0, a closed")
}

func TestTranslate_AGlobalGuardHoldsForAllRoutes(t *testing.T) {
	others := routes(1) + apisixRoute("shop", "a", "", toOrders) +
		"- {kind: Secret, metadata: {namespace: muster, name: csrf}, data: {key: c2VjcmV0}}\n" +
		"- {kind: Secret, metadata: {namespace: muster, name: auth}, data: {uri: aHR0cDovL2F1dGgudGVzdA==}}\n"
	for plugins, want := range map[string]string{
		"{name: jwt-auth}":                                        "HTTPRoute/shop/r0/0 jwt-auth, a jwt-auth",
		"{name: jwt-auth, enable: false}":                         "HTTPRoute/shop/r0/0, a",
		"{name: csrf, secretRef: csrf}":                           "HTTPRoute/shop/r0/0 csrf, a csrf",
		"{name: forward-auth, secretRef: auth}":                   "HTTPRoute/shop/r0/0, a, global forward-auth",
		"{name: key-auth, secretRef: gone}":                       "HTTPRoute/shop/r0/0 closed, a closed",
		"{name: ip-restriction, config: {whitelist: [x]}}":        "HTTPRoute/shop/r0/0 closed, a closed",
		"{name: jwt-auth}, {name: jwt-auth, config: {header: x}}": "HTTPRoute/shop/r0/0 closed, a closed",
		"{name: ip-restriction, config: {whitelist: [10.0.0.0/8]}}, {name: ip-restriction, config: {blacklist: [10.0.0.1]}}": "HTTPRoute/shop/r0/0 ip-restriction, a ip-restriction, global ip-restriction",
	} {
		cluster := load(others + classed("ApisixGlobalRule", "muster", "all", "plugins: ["+plugins+"]"))
		plan := translate.Translate(cluster, options(), nil)
		wantGuards(t, plan, want)
		cluster.Remove(plan.Reports[translate.Key{Kind: "ApisixGlobalRule", Namespace: "muster", Name: "all"}].Object)
		wantGuards(t, translate.Translate(cluster, options(), plan), "HTTPRoute/shop/r0/0, a")
	}
}

func TestTranslate_HostsThatCannotVerifyClientsAreClosed(t *testing.T) {
	cluster := load(classed("ApisixTls", "shop", "tls", `hosts: ["*.A.test"], secret: {name: tls}, client: {caSecret: {name: gone}}`) +
		apisixRoute("shop", "a", "x.a.test", toOrders) + apisixRoute("shop", "all", "", toOrders) + apisixRoute("shop", "b", "b.test", toOrders) +
		apisixRoute("team", "team-a", "y.a.test", toOrders) + strings.Replace(apisixRoute("team", "team-all", "", toOrders), "/*", "/team/*", 1) +
		classed("ApisixRoute", "shop", "acme", "http: [{name: acme, match: {paths: [/.well-known/acme-challenge/x]}, "+toOrders+"}]"))
	wantGuards(t, translate.Translate(cluster, options(), nil), "a closed, acme, all closed, b, team-a closed, team-all")

	cluster = load(classed("ApisixTls", "shop", "tls", `hosts: ["*"], secret: {name: tls}, client: {caSecret: {name: gone}}`) +
		apisixRoute("shop", "a", "a.test", toOrders) + apisixRoute("team", "b", "b.test", toOrders))
	wantGuards(t, translate.Translate(cluster, options(), nil), "a closed, b")

	cluster = load(`- kind: Ingress
  metadata: {namespace: shop, name: web, annotations: {nginx.ingress.kubernetes.io/auth-tls-secret: shop/tls}}
  spec:
    ingressClassName: muster
    tls: [{hosts: [a.test], secretName: tls}, {hosts: [b.test], secretName: gone}, {hosts: [c.test]}]
    rules:
      - {host: a.test, http: &http {paths: [{path: /, backend: {service: {name: orders, port: {number: 80}}}}]}}
      - {host: b.test, http: *http}
      - {host: c.test, http: *http}`)
	wantGuards(t, translate.Translate(cluster, options(), nil), "a.test /* client-cert-auth, b.test /* closed, c.test /* closed")
}
