package translate_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/ingress/translate"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// teams gives the namespaces a, b and c a Service web and a Secret tls, each with a certificate of its own.
func teams() (list string) {
	for _, namespace := range []string{"a", "b", "c"} {
		cert, key := keyPair(namespace)
		list += fmt.Sprintf(`- {kind: Service, metadata: {namespace: %s, name: web}, spec: {ports: [{port: 80}]}}
- {kind: Secret, metadata: {namespace: %[1]s, name: tls}, data: {tls.crt: %[2]s, tls.key: %[3]s, ca.crt: %[2]s}}
- {kind: Secret, metadata: {namespace: %[1]s, name: broken}, data: {tls.crt: %[2]s, tls.key: $key}}
`, namespace, cert, key)
	}
	return list
}

// ingress returns one with a rule for HOST/PATH, created at a minute. Options are tls=HOST[:SECRET] and
// NAME=VALUE of annotations.
func ingress(name string, minute int, rule string, options ...string) string {
	namespace, name, _ := strings.Cut(name, "/")
	host, path, _ := strings.Cut(rule, "/")
	var annotations, tls string
	for _, option := range options {
		if name, value, _ := strings.Cut(option, "="); name == "tls" {
			host, secret, _ := strings.Cut(value, ":")
			tls += fmt.Sprintf("{hosts: [%q], secretName: %q},", host, secret)
		} else {
			annotations += fmt.Sprintf("nginx.ingress.kubernetes.io/%s: %q,", name, value)
		}
	}
	return fmt.Sprintf(`- {kind: Ingress, metadata: {namespace: %s, name: %q, creationTimestamp: "2026-01-01T00:%02d:00Z", annotations: {%s}}, spec: {ingressClassName: muster, tls: [%s],
    rules: [{host: %q, http: {paths: [{path: "/%s", pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]}}
`, namespace, name, minute, annotations, tls, host, path)
}

func apisixTLS(name string, minute int, host, ca string) string {
	namespace, name, _ := strings.Cut(name, "/")
	return fmt.Sprintf(`- {kind: ApisixTls, metadata: {namespace: %s, name: %q, creationTimestamp: "2026-01-01T00:%02d:00Z"},
    spec: {ingressClassName: muster, hosts: [%q], secret: {name: tls}, client: {caSecret: {name: %s}}}}
`, namespace, name, minute, host, ca)
}

// prioritized returns an ApisixRoute with a rule of a priority.
func prioritized(name string, minute, priority int, match string) string {
	namespace, name, _ := strings.Cut(name, "/")
	return fmt.Sprintf(`- {kind: ApisixRoute, metadata: {namespace: %s, name: %q, creationTimestamp: "2026-01-01T00:%02d:00Z"},
    spec: {ingressClassName: muster, http: [{name: r, priority: %d, match: {%s}, backends: [{serviceName: web, servicePort: 80}]}]}}
`, namespace, name, minute, priority, match)
}

// httpRoute returns one with a Gateway of its own, of a class.
func httpRoute(namespace string, minute int, host, class string) string {
	return fmt.Sprintf(`- {kind: Gateway, metadata: {namespace: %s, name: web}, spec: {gatewayClassName: %s, listeners: [{name: http, port: 80, protocol: HTTP}]}}
- {kind: HTTPRoute, metadata: {namespace: %[1]s, name: route, creationTimestamp: "2026-01-01T00:%02[3]d:00Z"},
    spec: {parentRefs: [{name: web}], hostnames: [%q], rules: [{matches: [{path: {type: Exact, value: /gateway}}], backendRefs: [{name: web, port: 80}]}]}}
`, namespace, class, minute, host)
}

func withFallback() translate.Options {
	o := options()
	cert, key := keyPair("fallback")
	o.FallbackCertificate = &musterv1.Ssl{Cert: decoded(cert), Key: decoded(key)}
	return o
}

// describe lists each ssl with the subjects of its certificate and CA, each route with its object and
// plugins, and the objects with warnings. It leaves out the routes that end a host with 404.
func describe(plan *translate.Plan) string {
	var lines []string
	for _, item := range plan.Items {
		if s := item.Resource.GetSsl(); s != nil {
			lines = append(lines, strings.TrimSpace(fmt.Sprint("tls ", s.Snis[0], " ", subject(s.Cert), " ", subject(s.Client.GetCa()))))
		}
		r := item.Resource.GetRoute()
		plugins := strings.Join(slices.Sorted(maps.Keys(r.GetPlugins())), " ")
		mocking := r.GetPlugins()["mocking"]
		if service := plan.Items[resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: r.GetServiceId()}]; service != nil && mocking == nil {
			mocking = service.Resource.GetService().Plugins["mocking"]
		}
		switch status := mocking.GetFields()["response_status"].GetNumberValue(); {
		case r == nil || r.GetPriority() == -2:
			continue
		case status >= 500:
			plugins = "closed"
		case status > 0:
			plugins = fmt.Sprint(status)
		}
		lines = append(lines, strings.TrimSpace(fmt.Sprint(item.Owners[0].Namespace, " ", strings.Join(r.Hosts, ","), r.Uris[0], " ", plugins)))
	}
	for key, report := range plan.Reports {
		status := report.Status(translate.Status{}, translate.Delivery{}, report.Object.CreationTimestamp.Time)
		if len(report.Warnings) > 0 || (key.Kind != "Gateway" && len(status.Conditions) > 0 && status.Conditions[0].Message != "") {
			lines = append(lines, "warned "+key.Namespace+"/"+key.Name)
		}
	}
	slices.Sort(lines)
	return strings.Join(lines, "; ")
}

func TestTranslate_AHostBelongsToOneNamespace(t *testing.T) {
	const (
		snippet = "server-snippet=if ($http_x) { return 403; }"
		secure  = "tls=shop.test:tls"
		guarded = "whitelist-source-range=10.0.0.0/8"
		shop    = "hosts: [shop.test], paths: "
	)
	for _, c := range []struct {
		name    string
		objects []string
		want    string
	}{
		{
			"a missing CA under a wildcard closes only the hosts of the rules",
			[]string{ingress("a/x", 1, "shop.test/", secure), ingress("b/x", 2, "mine.test/", "tls=*.test:tls", "auth-tls-secret=b/gone")},
			"a shop.test/* redirect; b mine.test/* closed; tls shop.test a; warned b/x",
		},
		{
			"a younger certificate loses",
			[]string{ingress("b/x", 1, "shop.test/", secure), ingress("a/x", 2, "shop.test/a", secure)},
			"a shop.test/a redirect; b shop.test/* redirect; tls shop.test b; warned a/x",
		},
		{
			"a host that is only listed goes to who has a rule for it",
			[]string{ingress("b/x", 1, "mine.test/", secure), ingress("a/x", 2, "shop.test/", secure)},
			"a shop.test/* redirect; b mine.test/*; tls shop.test a; warned b/x",
		},
		{
			"a broken certificate does not displace a good one",
			[]string{ingress("b/x", 1, "shop.test/b", "tls=shop.test:broken"), ingress("a/x", 2, "shop.test/", secure)},
			"a shop.test/* redirect; b shop.test/b redirect; tls shop.test a; warned b/x",
		},
		{
			"each namespace keeps its wildcard certificate for its hosts",
			[]string{ingress("a/x", 1, "a.test/", "tls=*.test:tls"), ingress("b/x", 2, "b.test/", "tls=*.test:tls")},
			"a a.test/* redirect; b b.test/* redirect; tls *.test a; tls b.test b; warned b/x",
		},
		{
			"a younger demand for client certificates closes its own routes",
			[]string{ingress("a/x", 1, "shop.test/"), ingress("b/x", 2, "shop.test/b", secure, "auth-tls-secret=b/tls")},
			"a shop.test/*; b shop.test/b closed; warned b/x",
		},
		{
			"so does that of an ApisixTls",
			[]string{ingress("a/x", 1, "shop.test/"), ingress("b/x", 2, "shop.test/b"), apisixTLS("b/tls", 3, "shop.test", "tls")},
			"a shop.test/*; b shop.test/b closed; warned b/tls; warned b/x",
		},
		{
			"within the namespace a demand holds for the host",
			[]string{ingress("a/x", 1, "shop.test/", secure), ingress("a/y", 2, "shop.test/y", secure, "auth-tls-secret=a/tls")},
			"a shop.test/* client-cert-auth redirect; a shop.test/y client-cert-auth redirect; tls shop.test a a; warned a/x",
		},
		{
			"another namespace's path is redirected and needs the client certificates",
			[]string{ingress("a/x", 1, "shop.test/", secure, "auth-tls-secret=a/tls", "auth-tls-match-cn=CN=ann"), ingress("b/x", 2, "shop.test/b")},
			"a shop.test/* client-cert-auth redirect; b shop.test/b client-cert-auth redirect; tls shop.test a a",
		},
		{
			"and is closed while the CA is missing",
			[]string{ingress("a/x", 1, "shop.test/", secure, "auth-tls-secret=a/gone"), ingress("b/x", 2, "shop.test/b")},
			"a shop.test/* closed; b shop.test/b closed; warned a/x; warned b/x",
		},
		{
			"a younger certificate does not redirect an older path",
			[]string{ingress("a/x", 1, "shop.test/"), ingress("b/x", 2, "shop.test/b", secure)},
			"a shop.test/*; b shop.test/b redirect; tls shop.test b",
		},
		{
			"a host-wide guard of the owner closes all paths",
			[]string{ingress("a/x", 1, "shop.test/", snippet), ingress("b/x", 2, "shop.test/b")},
			"a shop.test/* closed; b shop.test/b closed; warned a/x; warned b/x",
		},
		{
			"that of another namespace closes its own",
			[]string{ingress("a/x", 1, "shop.test/"), ingress("b/x", 2, "shop.test/b", snippet)},
			"a shop.test/*; b shop.test/b closed; warned b/x",
		},
		{
			"the loser of a path has no routes for it, not even its canary's",
			[]string{ingress("b/x", 1, "shop.test/p"), ingress("a/x", 2, "shop.test/p/"), ingress("a/y", 3, "shop.test/p", "canary=true", "canary-by-header=x")},
			"b shop.test/p; warned a/x",
		},
		{
			"app-root does not redirect the root of another namespace's host",
			[]string{ingress("a/x", 1, "shop.test/", "server-alias=www.test"), ingress("b/x", 2, "shop.test/b", "app-root=/b")},
			"a shop.test/*; a www.test/*; b shop.test/b; b www.test/b; warned b/x",
		},
		{
			"nor that of its rule without a host",
			[]string{ingress("a/x", 1, "/"), ingress("b/x", 2, "/b", "app-root=/b")},
			"a /*; b /b; warned b/x",
		},
		{
			"app-root applies where its namespace serves the root",
			[]string{ingress("a/x", 1, "shop.test/a"), ingress("b/x", 2, "shop.test/", "app-root=/b")},
			"a shop.test/a; b shop.test/ redirect; b shop.test/*",
		},
		{
			"unless the host's namespace has one",
			[]string{ingress("a/x", 1, "shop.test/a", "app-root=/a"), ingress("b/x", 2, "shop.test/", "app-root=/b")},
			"a shop.test/ redirect; a shop.test/a; b shop.test/*; warned b/x",
		},
		{
			"as regular expressions, paths differ by a final slash",
			[]string{ingress("a/x", 1, "shop.test/p", "use-regex=true"), ingress("a/y", 2, "shop.test/p/", "auth-url=http://auth.test")},
			"a shop.test/*; a shop.test/* auth-request",
		},
		{
			"an Exact path is served beside a Prefix that only other Ingresses make a regular expression",
			[]string{
				ingress("a/r", 1, "shop.test/r", "use-regex=true"), ingress("a/x", 1, "shop.test/p"),
				strings.Replace(ingress("a/y", 2, "shop.test/p", "auth-url=http://auth.test"), "Prefix", "Exact", 1),
			},
			"a shop.test/*; a shop.test/*; a shop.test/* auth-request",
		},
		{
			"a regular expression for all paths is the same as /",
			[]string{ingress("a/x", 1, "shop.test/"), ingress("b/x", 2, "shop.test/(.*)", "rewrite-target=/$1")},
			"a shop.test/*; warned b/x",
		},
		{
			"a guarded path that is also matched as a pattern does not take /",
			[]string{ingress("a/x", 1, "shop.test/"), ingress("b/x", 2, "shop.test/*", guarded), ingress("c/x", 2, "shop.test/.*", guarded)},
			"a shop.test/*; b shop.test/%2A; c shop.test/.%2A; warned b/x; warned c/x",
		},
		{
			"nor another prefix",
			[]string{ingress("a/x", 1, "shop.test/p"), ingress("b/x", 2, "shop.test/p/*", guarded), ingress("c/x", 2, "shop.test/p/.*", guarded)},
			"a shop.test/p; b shop.test/p/%2A; c shop.test/p/.%2A; warned b/x; warned c/x",
		},
		{
			"a priority takes no path of an older namespace, but its other hosts and paths are served",
			[]string{ingress("a/x", 1, "shop.test/p"), prioritized("b/x", 2, 9, "hosts: [Shop.test, mine.test], paths: [/%70/*, /q]")},
			"a shop.test/p; b Shop.test/q; b mine.test/%70/*; warned b/x",
		},
		{
			"nor does a condition, or the name of a parameter",
			[]string{prioritized("a/x", 1, 0, shop+"['/p/:id']"), prioritized("b/x", 2, 0, shop+"['/p/:name'], methods: [GET]")},
			"a shop.test/p/:id; warned b/x",
		},
		{
			"nor a path that the older namespace matches as a regular expression",
			[]string{ingress("a/x", 1, "shop.test/p", "use-regex=true"), prioritized("b/x", 2, 0, shop+"[/p/*]")},
			"a shop.test/*; warned b/x",
		},
		{
			"an Ingress loses to an older ApisixRoute of a lower priority",
			[]string{prioritized("a/x", 1, -5, shop+"[/*]"), ingress("b/x", 2, "shop.test/")},
			"a shop.test/*; warned b/x",
		},
		{
			"an older default backend does not lose",
			[]string{
				classed("Ingress", "a", "x", "defaultBackend: {service: {name: web, port: {number: 80}}}"), prioritized("b/x", 2, -5, "paths: [/*]"),
			},
			"a /*; b /*",
		},
		{
			"priorities work within the older namespace",
			[]string{ingress("a/x", 1, "shop.test/"), prioritized("b/x", 2, 9, shop+"[/*]"), prioritized("a/y", 3, 9, shop+"[/*]")},
			"a shop.test/*; a shop.test/*; warned b/x",
		},
		{
			"what an older route with conditions leaves is served by routes that cannot precede it, and closed for others",
			[]string{
				prioritized("a/x", 1, 0, shop+"[/p, /q, /r], methods: [GET]"), prioritized("b/x", 2, 9, shop+"[/p], methods: [PUT]"),
				prioritized("b/y", 2, 0, shop+"[/q]"), prioritized("b/z", 2, 9, shop+"[/r]"),
			},
			"a shop.test/p; b shop.test/p; b shop.test/q; b shop.test/r closed; warned b/z",
		},
		{
			"an alias does not take another's host",
			[]string{ingress("a/x", 1, "shop.test/a"), ingress("b/x", 2, "mine.test/", "server-alias=shop.test")},
			"a shop.test/a; b mine.test/*; warned b/x",
		},
		{
			"nor does a redirect from www",
			[]string{ingress("a/x", 1, "www.shop.test/a"), ingress("b/x", 2, "shop.test/", "from-to-www-redirect=true")},
			"a www.shop.test/a; b shop.test/*; warned b/x",
		},
		{
			"a younger demand for a wildcard leaves out an older host, which does not lead to the wildcard's routes",
			[]string{ingress("a/x", 1, "shop.test/a"), apisixTLS("b/tls", 2, "*.test", "tls")},
			"a shop.test/* 404; a shop.test/a; tls *.test b b; tls shop.test fallback",
		},
		{
			"the routes of the wildcard's namespace on that host are closed",
			[]string{ingress("a/x", 1, "shop.test/a"), apisixTLS("b/tls", 2, "*.test", "tls"), ingress("b/x", 3, "shop.test/b"), ingress("b/y", 3, "mine.test/")},
			"a shop.test/* 404; a shop.test/a; b mine.test/*; b shop.test/b closed; tls *.test b b; tls shop.test fallback; warned b/x",
		},
		{
			"so they are if a younger namespace takes the host with a certificate",
			[]string{apisixTLS("b/tls", 1, "*.test", "tls"), ingress("a/x", 2, "shop.test/a", secure), ingress("b/x", 3, "shop.test/b")},
			"a shop.test/* 404; a shop.test/a redirect; b shop.test/b closed; tls *.test b b; tls shop.test a; warned b/x",
		},
		{
			"a namespace can exempt a host from its own wildcard",
			[]string{apisixTLS("b/tls", 1, "*.test", "tls"), ingress("b/x", 2, "shop.test/", secure)},
			"b shop.test/* redirect; tls *.test b b; tls shop.test b",
		},
		{
			"a younger demand does not block an HTTPRoute",
			[]string{httpRoute("a", 1, "shop.test", "muster"), ingress("b/x", 2, "shop.test/b", secure, "auth-tls-secret=b/tls"), ingress("c/x", 3, "shop.test/c")},
			"a shop.test/gateway proxy-rewrite; b shop.test/b closed; c shop.test/c closed; warned b/x; warned c/x",
		},
		{
			"nor does one for a wildcard",
			[]string{httpRoute("a", 1, "shop.test", "muster"), apisixTLS("b/tls", 2, "*.test", "tls"), ingress("b/x", 3, "shop.test/b", "tls=*.test:tls")},
			"a shop.test/* 404; a shop.test/gateway proxy-rewrite; b shop.test/b closed; tls *.test b b; tls shop.test fallback; warned b/x",
		},
		{
			"an older demand blocks it, with a warning",
			[]string{apisixTLS("b/tls", 1, "*.test", "tls"), httpRoute("a", 2, "shop.test", "muster")},
			"a shop.test/gateway proxy-rewrite; tls *.test b b; warned a/route",
		},
		{
			"an HTTPRoute of another controller has no host",
			[]string{httpRoute("a", 1, "shop.test", "other"), apisixTLS("b/tls", 2, "shop.test", "tls")},
			"tls shop.test b b",
		},
		{
			"an HTTPRoute changes nothing else for Ingresses",
			[]string{httpRoute("a", 1, "shop.test", "muster"), ingress("b/x", 2, "shop.test/", secure)},
			"a shop.test/gateway proxy-rewrite; b shop.test/* redirect; tls shop.test b",
		},
		{
			"a tls entry without a Secret gets the default certificate",
			[]string{ingress("a/x", 1, "shop.test/", "tls=shop.test")},
			"a shop.test/* redirect; tls shop.test fallback",
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			plan := translate.Translate(load(teams()+strings.Join(c.objects, "")), withFallback(), nil)
			if got := describe(plan); got != c.want {
				t.Errorf("\n got %s\nwant %s\n%s", got, c.want, statusOf(plan))
			}
			groupOf(t, plan)
		})
	}
}

func TestTranslate_TheDefaultCertificate(t *testing.T) {
	cluster := load(teams() + ingress("a/x", 1, "plain.test/") + ingress("a/y", 2, "listed.test/", "tls=listed.test") + ingress("a/z", 3, "sso.test/", "auth-tls-secret=a/tls", "auth-tls-match-cn=x"))
	const routes = "a listed.test/* redirect; a plain.test/*; a sso.test/* "
	for _, c := range []struct {
		secret, want string
	}{
		{"tls", routes + "client-cert-auth; tls * c; tls listed.test c; tls sso.test c a"},
		{"gone", routes + "client-cert-auth; tls listed.test fallback; tls sso.test fallback a; warned a/y; warned a/z"},
	} {
		o := withFallback()
		o.DefaultCertificate = translate.Key{Kind: "Secret", Namespace: "c", Name: c.secret}
		plan := translate.Translate(cluster, o, nil)
		if describe(plan) != c.want {
			t.Errorf("Secret %s:\n got %s\nwant %s\n%s", c.secret, describe(plan), c.want, statusOf(plan))
		}
	}
}

// randomObject returns one of a few objects that compete for a few hosts and paths.
func randomObject(r *rand.Rand, namespaces ...string) string {
	pick := func(choices ...string) string { return choices[r.IntN(len(choices))] }
	namespace, minute := pick(namespaces...), 10+r.IntN(5)
	name, host := namespace+"/"+pick("x", "y", "z"), pick("shop.test", "www.shop.test", "api.test", "*.test", "")
	switch r.IntN(16) {
	case 14:
		return policy("HTTPRoutePolicy", name, minute, pick("Ingress/x", "Ingress/y", "HTTPRoute/route"), pick("priority: 9", "priority: -2", `vars: [[uri, "~~", "."]], priority: 99999999999`))
	case 15:
		return policy("BackendTrafficPolicy", name, minute, "Service/web", pick("scheme: https", "retries: 1"))
	case 0:
		return apisixTLS(name, minute, pick("shop.test", "*.test"), pick("tls", "gone"))
	case 2:
		return httpRoute(namespace, minute, pick("shop.test", "api.test", "*.test"), pick("muster", "muster", "other"))
	case 1, 3, 4:
		return prioritized(name, minute, r.IntN(3)-1, fmt.Sprintf("hosts: [%s], paths: [%s], %s",
			pick("shop.test", "api.test", "shop.test, api.test", ""), pick("/*", "/p", "/p/*, /q"),
			pick("", "methods: [GET]", "exprs: [{subject: {scope: Header, name: x}, op: Equal, value: one}]")))
	}
	var options []string
	for _, option := range []string{
		"tls=" + pick("shop.test", "*.test", "api.test") + ":" + pick("tls", "tls", "broken", "gone", ""),
		pick("auth-tls-secret="+namespace+pick("/tls", "/gone"), "server-snippet=deny all;", "use-regex=true", "server-alias=api.test", "from-to-www-redirect=true", "canary=true",
			"app-root=/p"),
	} {
		if r.IntN(3) > 0 {
			options = append(options, option)
		}
	}
	return strings.Replace(ingress(name, minute, host+pick("/", "/p", "/p/", "/q"), append(options, "canary-weight=10")...), "Prefix", pick("Prefix", "Prefix", "Exact", "ImplementationSpecific"), 1)
}

func summary(plan *translate.Plan) map[string]string {
	all := map[string]string{"status": string(statusOf(plan))}
	for key, item := range plan.Items {
		all[key.String()] = fmt.Sprintf("%x %x %v", item.Digest, resource.Digest(item.Resource), item.Owners)
	}
	return all
}

func objectsOf(c translate.Cluster) (objects []*translate.Object) {
	for _, shelf := range c {
		objects = slices.AppendSeq(objects, maps.Values(shelf))
	}
	slices.SortFunc(objects, func(a, b *translate.Object) int { return strings.Compare(a.Key().String(), b.Key().String()) })
	return objects
}

func TestUpdate_EqualsATranslationFromScratch(t *testing.T) {
	fixed := objectsOf(load(teams() + routes(2) + httpRoute("a", 1, "shop.test", "muster") + httpRoute("b", 12, "api.test", "muster") +
		classed("ApisixGlobalRule", "muster", "all", "plugins: [{name: jwt-auth}]") +
		classed("ApisixConsumer", "a", "ann.b", "authParameter: {keyAuth: {value: {key: one}}}") +
		classed("ApisixConsumer", "a", "ann_b", "authParameter: {keyAuth: {value: {key: two}}}")))
	for seed := range uint64(18) {
		r, o := rand.New(rand.NewPCG(seed, 0)), withFallback()
		o.DefaultCertificate = translate.Key{Kind: "Secret", Namespace: "c", Name: "tls"}
		cluster, present := translate.Cluster{}, map[translate.Key]*translate.Object{}
		for _, object := range fixed {
			cluster.Add(object)
			present[object.Key()] = object
		}
		plan := translate.Translate(cluster, o, nil)
		for step := range 40 {
			digests, reports := map[resource.Key]string{}, maps.Clone(plan.Reports)
			for key, item := range plan.Items {
				digests[key] = item.Digest
			}
			var changed []translate.Key
			var endpoints []translate.Key
			for range 1 + r.IntN(3) {
				object := fixed[r.IntN(len(fixed))]
				if r.IntN(5) > 0 {
					objects := decode(randomObject(r, "a", "b", "c"))
					object = objects[r.IntN(len(objects))]
				}
				if old := present[object.Key()]; old != nil && r.IntN(3) == 0 {
					cluster.Remove(old)
					delete(present, old.Key())
				} else {
					cluster.Add(object)
					present[object.Key()] = object
				}
				changed = append(changed, object.Key())
				if object.Kind == "EndpointSlice" {
					endpoints = append(endpoints, translate.ServiceOf(object))
				}
			}
			changes := plan.Update(cluster, changed)
			for _, service := range endpoints {
				changes.Items = append(changes.Items, plan.Refresh(cluster, service)...)
			}
			if diff := cmp.Diff(summary(translate.Translate(cluster, o, nil)), summary(plan)); diff != "" {
				t.Fatalf("seed %d, step %d, %v (-from scratch +updated)\n%s", seed, step, changed, diff)
			}
			for _, key := range changes.Items {
				delete(digests, key)
				if plan.Items[key] != nil {
					digests[key] = plan.Items[key].Digest
				}
			}
			for _, key := range changes.Reports {
				delete(reports, key)
				if plan.Reports[key] != nil {
					reports[key] = plan.Reports[key]
				}
			}
			if !maps.Equal(reports, plan.Reports) || !maps.EqualFunc(digests, plan.Items, func(digest string, item *translate.Item) bool { return digest == item.Digest }) {
				t.Fatalf("seed %d, step %d, %v: the changes are incomplete", seed, step, changed)
			}
		}
	}
}

func TestTranslate_YoungerNamespacesChangeNothingInAnOlderOne(t *testing.T) {
	base := objectsOf(load(teams() + ingress("a/shop", 1, "shop.test/", "tls=shop.test:tls") + ingress("a/api", 1, "api.test/p") +
		prioritized("a/route", 1, 0, "hosts: [shop.test], paths: [/q]")))
	taken := map[string][]string{"shop.test": {"/", "/*", "/q"}, "api.test": {"/p", "/p/*"}}
	of := func(plan *translate.Plan) map[string]string {
		all := map[string]string{}
		for key, item := range plan.Items {
			// A host without a certificate may get one, and with it a route for what none of its own matches.
			if item.Owners[0].Namespace == "a" && !strings.Contains(key.ID, "--api.test-") && !strings.HasPrefix(key.ID, "unmatched") {
				r := proto.CloneOf(item.Resource)
				if strings.HasSuffix(r.GetRoute().GetName(), "not found") { // it stays behind whatever is added
					r.GetRoute().Priority = nil
				}
				all[key.String()] = fmt.Sprintf("%x", resource.Digest(r))
			}
			if r := item.Resource.GetRoute(); r != nil && item.Owners[0].Namespace != "a" && slices.Contains(r.ListenerIds, "http") {
				for _, host := range r.Hosts {
					shared := slices.ContainsFunc(r.Uris, func(uri string) bool { return slices.Contains(taken[host], uri) })
					if owner := item.Owners[0]; shared && (owner.Kind == "ApisixRoute" || (host == "shop.test" && r.Uris[0] != "/*")) {
						all[host] = "has a path that " + owner.String() + " competes for"
					}
				}
			}
			if s := item.Resource.GetSsl(); s.GetClient() != nil && (s.Snis[0] == "api.test" || (s.Snis[0] == "*.test" && !hasSsl(plan, "api.test"))) {
				all["api.test"] = "needs client certificates"
			}
		}
		for key, report := range plan.Reports {
			if key.Namespace == "a" {
				all[key.String()] = fmt.Sprint(report.Warnings)
			}
		}
		return all
	}
	o := withFallback()
	var want map[string]string
	for seed := range uint64(200) {
		r, cluster, list := rand.New(rand.NewPCG(seed, 1)), translate.Cluster{}, ""
		for range min(seed, 4) {
			list += randomObject(r, "b", "c")
		}
		for _, object := range slices.Concat(base, decode(list)) {
			cluster.Add(object)
		}
		if got := of(translate.Translate(cluster, o, nil)); seed == 0 {
			want = got
		} else if diff := cmp.Diff(want, got); diff != "" {
			t.Fatalf("seed %d:\n%s%s", seed, list, diff)
		}
	}
}

// Whatever other namespaces do, a route that a namespace puts under its own demand is closed or verified.
func TestTranslate_OtherNamespacesLiftNoDemand(t *testing.T) {
	base := objectsOf(load(teams() + ingress("a/x", 12, "shop.test/a") + ingress("a/y", 12, "www.shop.test/a", "tls=*.shop.test:tls") + ingress("a/z", 12, "api.test/a") +
		apisixTLS("a/wide", 12, "*.test", "tls") + apisixTLS("a/exact", 12, "www.shop.test", "tls")))
	o := withFallback()
	for seed := range uint64(300) {
		r, cluster, list := rand.New(rand.NewPCG(seed, 2)), translate.Cluster{}, ""
		for range 1 + seed%4 {
			list += randomObject(r, "b", "c")
		}
		for _, object := range slices.Concat(base, decode(list)) {
			cluster.Add(object)
		}
		lines := strings.Split(describe(translate.Translate(cluster, o, nil)), "; ")
		find := func(prefix string) string {
			if at := slices.IndexFunc(lines, func(line string) bool { return strings.HasPrefix(line, prefix) }); at >= 0 {
				return lines[at]
			}
			return ""
		}
		for _, host := range []string{"shop.test", "www.shop.test", "api.test"} {
			ssl := find("tls " + host + " ")
			if ssl == "" {
				ssl = find("tls *." + strings.SplitN(host, ".", 2)[1] + " ")
			}
			open := slices.ContainsFunc(lines, func(line string) bool {
				return strings.HasPrefix(line, "a "+host+"/") && !strings.HasSuffix(line, " closed") && !strings.HasSuffix(line, " 404")
			})
			if fields := strings.Fields(ssl); open && (len(fields) < 4 || fields[3] != "a") {
				t.Fatalf("seed %d: %s is open with %q:\n%s%s", seed, host, ssl, list, strings.Join(lines, "\n"))
			}
		}
	}
}

func hasSsl(plan *translate.Plan, sni string) bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(plan.Items)), func(item *translate.Item) bool { return slices.Contains(item.Resource.GetSsl().GetSnis(), sni) })
}

func TestTranslate_PlainHTTPBesideClientCertificates(t *testing.T) {
	const gateway = `- {kind: Gateway, metadata: {namespace: a, name: web}, spec: {gatewayClassName: muster,
    tls: {frontend: {default: {validation: {caCertificateRefs: [{group: '', kind: Secret, name: tls}]}}}},
    listeners: [{name: a, port: 443, protocol: HTTPS, hostname: shop.test, tls: {certificateRefs: [{name: tls}]}}]}}
`
	for name, c := range map[string]struct {
		objects string
		allowed bool
	}{
		"a Gateway":                     {gateway, true},
		"an Ingress without a redirect": {ingress("a/x", 1, "shop.test/", "tls=shop.test:tls", "auth-tls-secret=a/tls", "ssl-redirect=false"), false},
	} {
		var got []bool
		for _, item := range translate.Translate(load(teams()+c.objects), options(), nil).Items {
			if s := item.Resource.GetSsl(); s.GetClient() != nil && s.Snis[0] == "shop.test" {
				got = append(got, s.Client.GetAllowPlainHttp())
			}
		}
		if !slices.Equal(got, []bool{c.allowed}) {
			t.Errorf("%s: allow_plain_http %v, want %v", name, got, c.allowed)
		}
	}
}
