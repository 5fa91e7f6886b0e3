package translate_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/musterhq/muster/ingress/translate"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// targets lists each route with where its requests go, without those that end a host with 404.
func targets(plan *translate.Plan) (lines []string) {
	get := func(kind musterv1.Kind, id string) *musterv1.Resource {
		if item := plan.Items[resource.Key{Kind: kind, ID: id}]; item != nil {
			return item.Resource
		}
		return nil
	}
	for _, item := range plan.Items {
		r := item.Resource.GetRoute()
		if r == nil || strings.HasSuffix(r.Name, "not found") {
			continue
		}
		up := get(musterv1.Kind_KIND_UPSTREAM, r.UpstreamId).GetUpstream()
		target := up.GetScheme()
		for _, n := range up.GetNodes() {
			target += fmt.Sprintf(" %s:%d", n.Host, n.Port)
		}
		if r.Plugins["mocking"] != nil || get(musterv1.Kind_KIND_SERVICE, r.ServiceId).GetService().GetPlugins()["mocking"] != nil {
			target = "closed"
		}
		lines = append(lines, strings.TrimSpace(r.Name+": "+strings.TrimSpace(target)))
	}
	slices.Sort(lines)
	return lines
}

func TestTranslate_SSLPassthrough(t *testing.T) {
	const on, https, secret = "ssl-passthrough=true", "backend-protocol=HTTPS", "proxy-ssl-secret=a/tls"
	served := ingress("a/cd", 0, "h.test/", on, https)
	withDefault := func(options ...string) string {
		start, _, _ := strings.Cut(ingress("a/cd", 0, "h.test/", options...), "rules:")
		return start + "defaultBackend: {service: {name: web, port: {number: 80}}}}}\n"
	}
	canary := func(options ...string) string {
		return ingress("a/canary", 1, "h.test/", append(options, "canary=true", "canary-by-cookie=beta")...)
	}
	const policy = `- {kind: BackendTrafficPolicy, metadata: {namespace: a, name: p}, spec: {targetRefs: [{group: "", kind: Service, name: web}], tlsSecret: {name: tls}}}` + "\n"
	const split = `- {kind: ApisixPluginConfig, metadata: {namespace: a, name: split}, spec: {plugins: [{name: traffic-split, enable: true,
    config: {rules: [{weighted_upstreams: [{upstream: {nodes: [{host: 10.0.0.9, port: 80}]}}]}]}}]}}` + "\n"
	const mirroringClass = `- {kind: IngressClass, metadata: {name: muster}, spec: {controller: example.com/muster,
    parameters: {apiGroup: apisix.apache.org, kind: GatewayProxy, namespace: muster, name: p}}}
- {kind: GatewayProxy, metadata: {namespace: muster, name: p}, spec: {plugins: [{name: proxy-mirror, enabled: true, config: {host: "http://m.test"}}]}}` + "\n"
	for name, c := range map[string]struct {
		objects, want, says string
	}{
		"served":                {served, "h.test /*: https", "TLS ends at the data plane"},
		"gRPC":                  {ingress("a/cd", 0, "h.test/", on, "backend-protocol=GRPCS"), "h.test /*: grpcs", "TLS ends at the data plane"},
		"off":                   {ingress("a/cd", 0, "h.test/", "ssl-passthrough=false"), "h.test /*:", "!warning"},
		"plain backend":         {ingress("a/cd", 0, "h.test/", on) + ingress("a/more", 1, "h.test/x", https), "h.test /*: closed, h.test /x: closed", "set backend-protocol: HTTPS"},
		"client certificate":    {ingress("a/cd", 0, "h.test/", on, https, secret), "h.test /*: closed", "proxy-ssl-secret"},
		"certificate of policy": {served + policy, "h.test /*: closed", "the data plane's certificate"},
		"snippet":               {ingress("a/cd", 0, "h.test/", on, https, "configuration-snippet=proxy_ssl_certificate /a;"), "h.test /*: closed", "proxy_ssl_certificate"},
		"mirror":                {ingress("a/cd", 0, "h.test/", on, https, "mirror-target=http://m.test"), "h.test /*: closed", "other backends"},
		"mirror of the class":   {served + mirroringClass, "h.test /*: closed", "other backends"},
		"split":                 {strings.Replace(served, "annotations: {", "annotations: {k8s.apisix.apache.org/plugin-config-name: split, ", 1) + split, "h.test /*: closed", "other backends"},
		"default backend":       {withDefault(on, https), "default: https", "TLS ends at the data plane"},
		"plain default backend": {withDefault(on), "default: closed", "set backend-protocol: HTTPS"},
		"default with secret":   {withDefault(on, https, secret), "default: closed", "proxy-ssl-secret"},
		"other path":            {served + ingress("a/more", 1, "h.test/x", https), "h.test /*: https, h.test /x: https", "TLS ends"},
		"other plain path":      {served + ingress("a/more", 1, "h.test/x"), "h.test /*: https, h.test /x: closed", "its host has ssl-passthrough"},
		"other with secret":     {served + ingress("a/more", 1, "h.test/x", https, secret), "h.test /*: https, h.test /x: closed", "its host has ssl-passthrough"},
		"other namespace":       {served + ingress("b/more", 1, "h.test/x"), "h.test /*: https, h.test /x: closed", "its host has ssl-passthrough"},
		"ApisixRoute":           {served + prioritized("a/more", 1, 0, "hosts: [h.test], paths: [/x]"), "h.test /*: https, r: closed", "restricts all of h.test"},
		"challenge": {
			served + ingress("a/solver", 1, "h.test/.well-known/acme-challenge/t"), "h.test /*: https, h.test /.well-known/acme-challenge/t:", "TLS ends",
		},
		"rewritten challenge": {
			served + ingress("a/solver", 1, "h.test/.well-known/acme-challenge/(.*)", "rewrite-target=/$1"),
			"h.test /*: https, h.test /.well-known/acme-challenge/(.*): closed", "TLS ends",
		},
		"canary":                 {served + canary(on, "backend-protocol=HTTP", secret), "h.test /* canary by cookie: https, h.test /*: https", "TLS ends"},
		"only the canary has it": {ingress("a/cd", 0, "h.test/") + canary(on, https), "h.test /*:", "only the canary has it"},
	} {
		t.Run(name, func(t *testing.T) {
			got := translated(t, teams()+c.objects)
			if routes := strings.Join(targets(got.plan), ", "); routes != c.want {
				t.Errorf("got %q, want %q\n%s", routes, c.want, got.status)
			}
			wantIn(t, got.status, c.says)
			if !strings.Contains(c.want, "closed") {
				wantIn(t, got.group, "!client_cert")
			}
		})
	}
}

func TestTranslate_SSLPassthroughGetsACertificate(t *testing.T) {
	for want, options := range map[string][]string{"tls h.test fallback": nil, "tls h.test a": {"tls=h.test:tls"}} {
		got := translated(t, teams()+ingress("a/cd", 0, "h.test/", append(options, "ssl-passthrough=true", "backend-protocol=HTTPS")...))
		wantIn(t, describe(got.plan), want)
	}
}

// ingressTo returns an Ingress of the namespace shop for a port of a Service.
func ingressTo(name, service, port string, options ...string) string {
	return strings.Replace(ingress("shop/"+name, 0, "h.test/", options...), "name: web, port: {number: 80}", "name: "+service+", port: {"+port+"}", 1)
}

func TestPlan_TheMainBackendServesWhileACanaryHasNoEndpoints(t *testing.T) {
	const main, next = "10.0.0.1:8080 10.0.0.2:8080", "10.0.2.1:8080"
	objects := "- {kind: Service, metadata: {namespace: shop, name: next}, spec: {ports: [{port: 80}]}}\n" + ingressTo("main", "orders", "number: 80") +
		ingressTo("next", "next", "number: 80", "canary=true", "canary-by-header=X-Canary", "canary-weight=100")
	const pod = `- {kind: EndpointSlice, metadata: {namespace: shop, name: next, labels: {kubernetes.io/service-name: next}},
    addressType: IPv4, ports: [{port: 8080}], endpoints: [{addresses: [10.0.2.1]}]}`
	plan := translate.Translate(load(objects), options(), nil)
	for _, step := range []struct{ slice, canary string }{{"", main}, {pod, next}, {"", main}} {
		plan.Refresh(load(objects+step.slice), translate.Key{Kind: "Service", Namespace: "shop", Name: "next"})
		want := []string{"h.test /* canary: " + step.canary, "h.test /* stable: " + main, "h.test /*: " + step.canary}
		if diff := cmp.Diff(want, targets(plan)); diff != "" {
			t.Errorf("(-want +got)\n%s", diff)
		}
	}
}

func TestTranslate_TargetPorts(t *testing.T) {
	external := func(ports string) string { return "type: ExternalName, externalName: out.test, ports: [" + ports + "]" }
	const slice = `- {kind: EndpointSlice, metadata: {namespace: shop, name: app, labels: {kubernetes.io/service-name: app}},
    addressType: IPv4, ports: [{name: a, port: 8080}, {name: b, port: 9000}], endpoints: [{addresses: [10.0.2.1]}]}` + "\n"
	for name, c := range map[string]struct {
		spec, port, want, says string
	}{
		"a targetPort's number":       {"ports: [{name: a, port: 80, targetPort: 8080}]", "number: 8080", " 10.0.2.1:8080", "!warning"},
		"a targetPort's name":         {"ports: [{name: a, port: 80, targetPort: web}]", "name: web", " 10.0.2.1:8080", "!warning"},
		"a port comes first":          {"ports: [{name: a, port: 80, targetPort: 8080}, {name: b, port: 8080, targetPort: 9000}]", "number: 8080", " 10.0.2.1:9000", "!warning"},
		"UDP":                         {"ports: [{name: a, port: 80, targetPort: 8080, protocol: UDP}]", "number: 8080", "", "has no TCP port 8080"},
		"external":                    {external("{name: a, port: 80, targetPort: 8080}"), "name: a", " out.test:8080", "!warning"},
		"external with equal ports":   {external("{name: a, port: 80, targetPort: 80}"), "name: a", " out.test:80", "!warning"},
		"external with a name":        {external("{name: a, port: 80, targetPort: web}"), "number: 80", " out.test:80", "!warning"},
		"external to the admin port":  {external("{name: a, port: 80, targetPort: 9901}"), "number: 80", "", "the data plane itself"},
		"external by its target port": {external("{name: a, port: 80, targetPort: 8080}"), "number: 8080", " out.test:8080", "!warning"},
	} {
		t.Run(name, func(t *testing.T) {
			got := translated(t, "- {kind: Service, metadata: {namespace: shop, name: app}, spec: {"+c.spec+"}}\n"+slice+ingressTo("app", "app", c.port))
			if diff := cmp.Diff([]string{"h.test /*:" + c.want}, targets(got.plan)); diff != "" {
				t.Errorf("(-want +got)\n%s", diff)
			}
			wantIn(t, got.status, c.says)
		})
	}
}

func TestTranslate_RoutesHaveTheConnectTimeoutOfIngresses(t *testing.T) {
	const policy = `- {kind: BackendTrafficPolicy, metadata: {namespace: shop, name: p}, spec: {targetRefs: [{group: "", kind: Service, name: orders}], timeout: {connect: 20s}}}`
	wantIn(t, translated(t, routes(1)).group, `"connect":5,`)
	wantIn(t, translated(t, strings.Replace(routes(1), "HTTPRoute", "GRPCRoute", 1)).group, `"connect":5,`)
	wantIn(t, translated(t, routes(1)+policy).group, `"connect":20`, `!"connect":5`)
}
