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
		level               uint32
		objects, want, says string
	}{
		"served":                {7, served, "h.test /*: https", "TLS ends at the data plane"},
		"gRPC":                  {7, ingress("a/cd", 0, "h.test/", on, "backend-protocol=GRPCS"), "h.test /*: grpcs", "TLS ends at the data plane"},
		"off":                   {7, ingress("a/cd", 0, "h.test/", "ssl-passthrough=false"), "h.test /*:", "!warning"},
		"below the level":       {6, served + ingress("a/more", 1, "h.test/x", https), "h.test /*: closed, h.test /x: closed", "level 7"},
		"plain backend":         {7, ingress("a/cd", 0, "h.test/", on) + ingress("a/more", 1, "h.test/x", https), "h.test /*: closed, h.test /x: closed", "set backend-protocol: HTTPS"},
		"client certificate":    {7, ingress("a/cd", 0, "h.test/", on, https, secret), "h.test /*: closed", "proxy-ssl-secret"},
		"certificate of policy": {7, served + policy, "h.test /*: closed", "the data plane's certificate"},
		"snippet":               {7, ingress("a/cd", 0, "h.test/", on, https, "configuration-snippet=proxy_ssl_certificate /a;"), "h.test /*: closed", "proxy_ssl_certificate"},
		"mirror":                {7, ingress("a/cd", 0, "h.test/", on, https, "mirror-target=http://m.test"), "h.test /*: closed", "other backends"},
		"mirror of the class":   {7, served + mirroringClass, "h.test /*: closed", "other backends"},
		"split":                 {7, strings.Replace(served, "annotations: {", "annotations: {k8s.apisix.apache.org/plugin-config-name: split, ", 1) + split, "h.test /*: closed", "other backends"},
		"default backend":       {7, withDefault(on, https), "default: https", "TLS ends at the data plane"},
		"plain default backend": {7, withDefault(on), "default: closed", "set backend-protocol: HTTPS"},
		"default with secret":   {7, withDefault(on, https, secret), "default: closed", "proxy-ssl-secret"},
		"other path":            {7, served + ingress("a/more", 1, "h.test/x", https), "h.test /*: https, h.test /x: https", "TLS ends"},
		"other plain path":      {7, served + ingress("a/more", 1, "h.test/x"), "h.test /*: https, h.test /x: closed", "its host has ssl-passthrough"},
		"other with secret":     {7, served + ingress("a/more", 1, "h.test/x", https, secret), "h.test /*: https, h.test /x: closed", "its host has ssl-passthrough"},
		"other namespace":       {7, served + ingress("b/more", 1, "h.test/x"), "h.test /*: https, h.test /x: closed", "its host has ssl-passthrough"},
		"ApisixRoute":           {7, served + prioritized("a/more", 1, 0, "hosts: [h.test], paths: [/x]"), "h.test /*: https, r: closed", "restricts all of h.test"},
		"challenge": {
			7, served + ingress("a/solver", 1, "h.test/.well-known/acme-challenge/t"), "h.test /*: https, h.test /.well-known/acme-challenge/t:", "TLS ends",
		},
		"rewritten challenge": {
			7, served + ingress("a/solver", 1, "h.test/.well-known/acme-challenge/(.*)", "rewrite-target=/$1"),
			"h.test /*: https, h.test /.well-known/acme-challenge/(.*): closed", "TLS ends",
		},
		"canary":                 {7, served + canary(on, "backend-protocol=HTTP", secret), "h.test /* canary by cookie: https, h.test /*: https", "TLS ends"},
		"only the canary has it": {7, ingress("a/cd", 0, "h.test/") + canary(on, https), "h.test /*:", "only the canary has it"},
	} {
		t.Run(name, func(t *testing.T) {
			got := translateAt(t, c.level, teams()+c.objects)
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
		got := translateAt(t, 0, teams()+ingress("a/cd", 0, "h.test/", append(options, "ssl-passthrough=true", "backend-protocol=HTTPS")...))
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
		level                  uint32
		spec, port, want, says string
	}{
		"a targetPort's number":       {6, "ports: [{name: a, port: 80, targetPort: 8080}]", "number: 8080", " 10.0.2.1:8080", "!warning"},
		"a targetPort's name":         {6, "ports: [{name: a, port: 80, targetPort: web}]", "name: web", " 10.0.2.1:8080", "!warning"},
		"a port comes first":          {7, "ports: [{name: a, port: 80, targetPort: 8080}, {name: b, port: 8080, targetPort: 9000}]", "number: 8080", " 10.0.2.1:9000", "!warning"},
		"UDP":                         {7, "ports: [{name: a, port: 80, targetPort: 8080, protocol: UDP}]", "number: 8080", "", "has no TCP port 8080"},
		"external":                    {7, external("{name: a, port: 80, targetPort: 8080}"), "name: a", " out.test:8080", "!warning"},
		"external below the level":    {6, external("{name: a, port: 80, targetPort: 8080}"), "name: a", " out.test:80", "level 7"},
		"external with equal ports":   {6, external("{name: a, port: 80, targetPort: 80}"), "name: a", " out.test:80", "!warning"},
		"external with a name":        {7, external("{name: a, port: 80, targetPort: web}"), "number: 80", " out.test:80", "!warning"},
		"external to the admin port":  {7, external("{name: a, port: 80, targetPort: 9901}"), "number: 80", "", "the data plane itself"},
		"external by its target port": {6, external("{name: a, port: 80, targetPort: 8080}"), "number: 8080", " out.test:8080", "!warning"},
	} {
		t.Run(name, func(t *testing.T) {
			got := translateAt(t, c.level, "- {kind: Service, metadata: {namespace: shop, name: app}, spec: {"+c.spec+"}}\n"+slice+ingressTo("app", "app", c.port))
			if diff := cmp.Diff([]string{"h.test /*:" + c.want}, targets(got.plan)); diff != "" {
				t.Errorf("(-want +got)\n%s", diff)
			}
			wantIn(t, got.status, c.says)
		})
	}
}

func TestTranslate_RoutesHaveTheConnectTimeoutOfIngresses(t *testing.T) {
	const policy = `- {kind: BackendTrafficPolicy, metadata: {namespace: shop, name: p}, spec: {targetRefs: [{group: "", kind: Service, name: orders}], timeout: {connect: 20s}}}`
	wantIn(t, translateAt(t, 7, routes(1)).group, `"connect":5,`)
	wantIn(t, translateAt(t, 7, strings.Replace(routes(1), "HTTPRoute", "GRPCRoute", 1)).group, `"connect":5,`)
	wantIn(t, translateAt(t, 7, routes(1)+policy).group, `"connect":20`, `!"connect":5`)
	wantIn(t, translateAt(t, 6, routes(1)).group, `!"connect"`)
}
