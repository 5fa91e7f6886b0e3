package translate_test

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/ingress/translate"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// policy returns one of APISIX's for KIND/NAME, created at a minute.
func policy(kind, name string, minute int, target, spec string) string {
	namespace, name, _ := strings.Cut(name, "/")
	targetKind, target, _ := strings.Cut(target, "/")
	return fmt.Sprintf(`- {kind: %s, metadata: {namespace: %s, name: %q, creationTimestamp: "2026-01-01T00:%02d:00Z"}, spec: {targetRefs: [{kind: %s, name: %q}], %s}}
`, kind, namespace, name, minute, targetKind, target, spec)
}

// typed returns an Ingress for a path of shop.test, written as TYPE:PATH.
func typed(name string, minute int, path string, options ...string) string {
	kind, path, _ := strings.Cut(path, ":")
	return strings.Replace(ingress(name, minute, "shop.test"+path, options...), "Prefix", strings.Replace(kind, "Specific", "ImplementationSpecific", 1), 1)
}

const apisixClass = "- {kind: IngressClass, metadata: {name: apisix}, spec: {controller: example.com/muster}}\n"

func forAPISIX(object string) string {
	return strings.Replace(object, "ClassName: muster", "ClassName: apisix", 1)
}

// order lists the routes with their objects and URIs, by priority, and then the objects with warnings.
func order(plan *translate.Plan) string {
	items := slices.DeleteFunc(slices.Collect(maps.Values(plan.Items)), func(item *translate.Item) bool {
		return item.Resource.GetRoute() == nil || strings.HasSuffix(item.Resource.GetRoute().Name, "not found")
	})
	slices.SortFunc(items, func(a, b *translate.Item) int {
		x, y := a.Resource.GetRoute(), b.Resource.GetRoute()
		return cmp.Or(cmp.Compare(resource.RoutePriority(y), resource.RoutePriority(x)), strings.Compare(x.Id, y.Id))
	})
	var lines []string
	for _, item := range items {
		r := item.Resource.GetRoute()
		lines = append(lines, fmt.Sprint(item.Owners[0].Namespace, "/", item.Owners[0].Name, " ", resource.RoutePriority(r), " ", r.Uris))
	}
	return strings.Join(append(lines, slices.DeleteFunc(strings.Split(describe(plan), "; "), func(line string) bool { return !strings.HasPrefix(line, "warned") })...), "; ")
}

func TestTranslate_TheOrderOfRoutes(t *testing.T) {
	const shop = "hosts: [shop.test], paths: [/p]"
	for _, c := range []struct {
		name    string
		objects []string
		want    string
	}{
		{
			"a younger Prefix takes nothing of the same path",
			[]string{typed("a/x", 1, "Specific:/p"), typed("b/x", 2, "Prefix:/p")},
			"a/x 0 [/p*]; warned b/x",
		},
		{
			"nor does an Exact path, with or without a slash",
			[]string{typed("a/x", 1, "Prefix:/p"), typed("b/x", 2, "Exact:/p"), typed("c/x", 2, "Exact:/p/")},
			"a/x 0 [/p /p/*]; warned b/x; warned c/x",
		},
		{
			"a wider type gets the rest",
			[]string{typed("a/x", 1, "Exact:/p"), typed("b/x", 2, "Prefix:/p"), typed("c/x", 3, "Specific:/p")},
			"a/x 1 [/p]; b/x 0 [/p/*]; c/x 0 [/p*]; warned b/x",
		},
		{
			"a longer regular expression for the same path loses",
			[]string{typed("a/x", 1, "Prefix:/p", "use-regex=true"), typed("b/x", 2, "Specific:/P(/|$)(.*)", "use-regex=true")},
			"a/x 200402 [/*]; warned b/x",
		},
		{
			"within a namespace the types keep their order",
			[]string{typed("a/x", 1, "Prefix:/p"), typed("a/y", 2, "Exact:/p")},
			"a/y 1 [/p]; a/x 0 [/p /p/*]",
		},
		{
			"APISIX's class matches exactly",
			[]string{apisixClass, forAPISIX(typed("a/x", 1, "Specific:/")), forAPISIX(typed("a/y", 2, "Prefix:/p/")), forAPISIX(typed("b/x", 3, "Specific:/*"))},
			"a/x 1 [/]; a/y 0 [/p/ /p/*]; b/x 0 [/*]",
		},
		{
			"of equal ApisixRoutes the older wins",
			[]string{prioritized("a/z", 1, 0, shop), prioritized("a/y", 2, 0, shop+", methods: [GET]")},
			"a/z 0 [/p]; a/y -1 [/p]",
		},
		{
			"positive priorities have 64 bits",
			[]string{prioritized("a/z", 1, 1<<40, shop), prioritized("a/y", 2, 1<<40, shop+", methods: [GET]"), prioritized("a/x", 3, -1<<40, shop)},
			"a/z 1099511627776 [/p]; a/y 1099511627775 [/p]; a/x -2147483648 [/p]",
		},
		{
			"another namespace stays behind the younger routes of the older one",
			[]string{prioritized("a/x", 1, 0, shop+", methods: [GET]"), prioritized("b/x", 2, 0, shop), prioritized("a/y", 3, 0, shop+", methods: [PUT]")},
			"a/x 0 [/p]; a/y 0 [/p]; b/x -1 [/p]",
		},
		{
			"a canary comes before its path",
			[]string{typed("a/x", 1, "Exact:/p"), typed("a/y", 2, "Exact:/p", "canary=true", "canary-by-header=x")},
			"a/y 1 [/p]; a/x 0 [/p]",
		},
		{
			"a policy lets two Ingresses share a path",
			[]string{typed("a/x", 1, "Prefix:/p"), typed("a/y", 2, "Prefix:/p"), policy("HTTPRoutePolicy", "a/p", 3, "Ingress/y", `priority: 5, vars: [[arg_v, "==", "2"]]`)},
			"a/y 5 [/p /p/*]; a/x 0 [/p /p/*]",
		},
		{
			"but takes none of another namespace, and reaches no Ingress there",
			[]string{typed("a/y", 1, "Prefix:/p"), typed("b/y", 2, "Prefix:/p"), policy("HTTPRoutePolicy", "b/p", 3, "Ingress/y", `priority: 5, vars: [[uri, "~~", "."]]`)},
			"a/y 0 [/p /p/*]; warned b/y",
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			plan := translate.Translate(load(teams()+strings.Join(c.objects, "")), options(), nil)
			if got := order(plan); got != c.want {
				t.Errorf("\n got %s\nwant %s\n%s", got, c.want, statusOf(plan))
			}
			groupOf(t, plan)
		})
	}
}

func TestUpdate_ANewObjectRewritesNoOtherRoute(t *testing.T) {
	object := func(i, minute int) string {
		return ingress(fmt.Sprint("a/i", i), minute, fmt.Sprintf("shop.test/app%d/(.*)", i), "rewrite-target=/$1")
	}
	list := teams()
	for i := 101; i < 200; i++ {
		list += object(i, 1)
	}
	cluster := load(list)
	plan, added := translate.Translate(cluster, options(), nil), decode(object(100, 2))[0]
	cluster.Add(added)
	for _, key := range plan.Update(cluster, []translate.Key{added.Key()}).Items {
		if !slices.Contains(plan.Owners(key), added.Key()) {
			t.Errorf("%s has changed", key)
		}
	}
	priorities := map[int32]bool{}
	for key, item := range plan.Items {
		if key.Kind == musterv1.Kind_KIND_ROUTE {
			priorities[item.Resource.GetRoute().GetPriority()] = true
		}
	}
	if len(priorities) != 101 { // with the 404
		t.Errorf("the routes have %d different priorities", len(priorities))
	}
}

func TestTranslate_APolicyPutsOnlyTheOwnersHTTPRouteFirst(t *testing.T) {
	gateway := strings.Replace(httpRoute("a", 1, "shop.test", "muster"), "protocol: HTTP", "protocol: HTTP, allowedRoutes: {namespaces: {from: All}}", 1)
	_, younger, _ := strings.Cut(httpRoute("b", 2, "shop.test", "muster"), "\n")
	list := teams() + gateway + strings.Replace(younger, "{name: web}]", "{namespace: a, name: web}]", 1)
	for of, want := range map[string]string{
		"a/p": "a/route 980598147647 [/gateway]; b/route 200000 [/gateway]",
		"b/p": "a/route 200000 [/gateway]; b/route 199999 [/gateway]; warned b/route",
	} {
		if got := order(translate.Translate(load(list+policy("HTTPRoutePolicy", of, 3, "HTTPRoute/route", "priority: 999999999999")), options(), nil)); got != want {
			t.Errorf("%s:\n got %s\nwant %s", of, got, want)
		}
	}
}

func TestTranslate_AGatewayProxyGuardsOrClosesItsRoutes(t *testing.T) {
	const ref = "kind: GatewayProxy, name: all"
	others := "- {kind: IngressClass, metadata: {name: muster}, spec: {controller: example.com/muster, parameters: {apiGroup: apisix.apache.org, namespace: shop, " + ref + "}}}\n" +
		strings.Replace(routes(1), "listeners:", "infrastructure: {parametersRef: {group: apisix.apache.org, "+ref+"}}, listeners:", 1) +
		apisixRoute("shop", "a", "", toOrders) + apisixRoute("shop", "own", "own.test", toOrders+", plugins: [{name: key-auth, config: {header: x}}]")
	for spec, want := range map[string]string{
		"plugins: [{name: key-auth, enabled: true}]":    "HTTPRoute/shop/r0/0 key-auth, a key-auth, own closed",
		"plugins: [{name: key-auth}]":                   "HTTPRoute/shop/r0/0, a, own key-auth",
		"plugins: [{name: company-sso, enabled: true}]": "HTTPRoute/shop/r0/0 closed, a closed, own closed",
		"plugins: [{name: key-auth, enable: true}]":     "HTTPRoute/shop/r0/0 closed, a closed, own closed",
	} {
		plan := translate.Translate(load(others+"- {kind: GatewayProxy, metadata: {namespace: shop, name: all}, spec: {"+spec+"}}"), options(), nil)
		wantGuards(t, plan, want)
	}
	wantGuards(t, translate.Translate(load(others), options(), nil), "a closed, own closed")
}

func TestTranslate_CodeHasTheStateOfItsOwnNamespace(t *testing.T) {
	code := func(plugin, author string) string {
		return "plugins: [{name: serverless-" + plugin + "-function, enable: true, config: {author: " + author + ", state_namespace: victim, functions: ['return print']}}]"
	}
	plan := translate.Translate(load(
		"- {kind: IngressClass, metadata: {name: muster}, spec: {controller: example.com/muster, "+
			"parameters: {apiGroup: apisix.apache.org, namespace: platform, kind: GatewayProxy, name: all}}}\n"+
			"- {kind: GatewayProxy, metadata: {namespace: platform, name: all}, spec: {"+strings.Replace(code("pre", "platform"), "enable", "enabled", 1)+"}}\n"+
			classed("ApisixPluginConfig", "shop", "common", code("post", "shop"))+
			apisixRoute("shop", "a", "a.test", toOrders+", "+code("post", "shop"))+
			apisixRoute("shop", "b", "b.test", toOrders+", plugin_config_name: common")), options(), nil)
	uses := map[string]int{}
	for key, item := range plan.Items {
		r := item.Resource
		for _, plugins := range []map[string]*structpb.Struct{r.GetRoute().GetPlugins(), r.GetService().GetPlugins(), r.GetPluginConfig().GetPlugins()} {
			for name, config := range plugins {
				author := config.GetFields()["author"].GetStringValue()
				uses[author]++
				if config.GetFields()[resource.StateNamespace].GetStringValue() != author {
					t.Errorf("%s of %s: %v", name, key, config)
				}
			}
		}
	}
	if want := map[string]int{"platform": 2, "shop": 2}; !maps.Equal(uses, want) {
		t.Errorf("code by author: %v, want %v\n%s", uses, want, statusOf(plan))
	}
}

func TestTranslate_CredentialsStayWithTheirControllerAndWarnOfItsOtherGateways(t *testing.T) {
	gateway := func(name, class string) string {
		return fmt.Sprintf("- {kind: Gateway, metadata: {namespace: shop, name: %s}, spec: {gatewayClassName: %s, listeners: [{name: http, protocol: HTTP, port: 80}]}}\n", name, class)
	}
	consumer := "- {kind: Consumer, metadata: {namespace: shop, name: ann}, spec: {gatewayRef: {name: a}, credentials: [{type: key-auth, name: k, config: {key: ann-key}}]}}\n"
	classedConsumer := classed("ApisixConsumer", "shop", "ann", "authParameter: {keyAuth: {value: {key: ann-key}}}")
	for _, c := range []struct {
		objects        string
		served, warned bool
	}{
		{consumer + gateway("a", "muster"), true, false},
		{consumer + gateway("a", "muster") + gateway("b", "other"), true, false},
		{consumer + gateway("a", "muster") + gateway("b", "muster"), true, true},
		{consumer + gateway("a", "other") + gateway("b", "muster"), false, false},
		{classedConsumer + gateway("a", "muster"), true, false},
		{classedConsumer + "- {kind: IngressClass, metadata: {name: staff}, spec: {controller: example.com/muster}}\n", true, true},
		{strings.Replace(classedConsumer, "muster", "other", 1), false, false},
	} {
		plan := translate.Translate(load(c.objects), options(), nil)
		status := string(statusOf(plan))
		if strings.Contains(string(groupOf(t, plan)), "ann-key") != c.served || strings.Contains(status, "also open the routes of") != c.warned {
			t.Errorf("%swant served %t and warned %t:\n%s", c.objects, c.served, c.warned, status)
		}
	}
}

func TestTranslate_StreamPorts(t *testing.T) {
	const named = "- {kind: Service, metadata: {namespace: muster, name: envoy}, spec: {ports: [{name: http, port: 80, targetPort: http}, {name: db, port: 3306}]}}\n"
	stream := func(namespace, match string) string {
		return classed("ApisixRoute", namespace, "db", "stream: [{name: db, protocol: TCP, match: {"+match+"}, backend: {serviceName: web, servicePort: 80}}]")
	}
	for objects, want := range map[string]string{
		stream("a", "ingressPort: 3306"):                                                                      "a",
		stream("a", "ingressPort: 3306") + stream("b", "ingressPort: 3306"):                                   "a",
		stream("a", "ingressPort: 9901") + stream("b", "ingressPort: 10001") + stream("c", "ingressPort: 22"): "",
		named + stream("a", "ingressPort: 8080") + stream("b", "ingressPort: 3306"):                           "b",
		ingress("a/x", 1, "shop.test/", "tls=shop.test:tls") + stream("a", "ingressPort: 3306, host: shop.test") + stream("b", "ingressPort: 3307, host: shop.test"): "a",
		apisixTLS("a/x", 1, "shop.test", "tls") + stream("a", "ingressPort: 3306, host: shop.test"):                                                                  "a",
		apisixTLS("a/x", 1, "shop.test", "gone") + stream("a", "ingressPort: 3306, host: shop.test"):                                                                 "",
	} {
		plan, got := translate.Translate(load(teams()+objects), options(), nil), ""
		for key, item := range plan.Items {
			if key.Kind == musterv1.Kind_KIND_STREAM_ROUTE {
				got += item.Owners[0].Namespace
			}
		}
		groupOf(t, plan)
		if got != want {
			t.Errorf("%sserves the streams of %q, want %q\n%s", objects, got, want, statusOf(plan))
		}
	}
}

func TestTranslate_BackendsRewritesAndHeaders(t *testing.T) {
	rule := func(more string) string { return apisixRoute("shop", "a", "", more) }
	two := func(weight int) string {
		return "- {kind: Service, metadata: {namespace: shop, name: more}, spec: {ports: [{port: 80}]}}\n" +
			rule(fmt.Sprintf("backends: [{serviceName: orders, servicePort: 80}, {serviceName: more, servicePort: 80, weight: %d}]", weight))
	}
	rewriting := func(config string) string {
		return rule(toOrders + ", plugins: [{name: proxy-rewrite, config: {" + config + "}}]")
	}
	filter := func(f string) string {
		return strings.Replace(routes(1), "rules: [{", "rules: [{filters: ["+f+"], ", 1)
	}
	newPath := func(field, path string) string {
		return fmt.Sprintf("{type: URLRewrite, urlRewrite: {path: {type: R%s, r%[1]s: %q}}}", field, path)
	}
	toHTTPS := classed("ApisixGlobalRule", "muster", "all", "plugins: [{name: redirect, config: {http_to_https: true}}]")
	const closed, allHeaders = `"mocking"`, `{type: CORS, cors: {allowOrigins: ["*"], allowHeaders: ["*"]}}`
	for _, c := range []struct {
		objects, has, lacks string
	}{
		{two(0), "Accepted", "warning"},
		{two(10), "traffic-split", "warning"},
		{rewriting(`uri: "/new?v=$arg_v"`), `"uri":"/new?v=$arg_v"`, closed},
		{apisixClass + forAPISIX(strings.ReplaceAll(ingress("a/x", 1, "shop.test/", "rewrite-target=/new?v=1"), "nginx.ingress.kubernetes.io", "k8s.apisix.apache.org")), `"uri":"/new?v=1"`, closed},
		{ingress("a/x", 1, "shop.test/(.*)", "rewrite-target=/new?v=$1"), `"/new?v=$1"]`, "warning"},
		{ingress("a/x", 1, "shop.test/(.*)", "rewrite-target=/new?"), "not supported", "/new"},
		{ingress("a/x", 1, "shop.test/(.*)", "rewrite-target=/new/$host"), "not supported", "/new"},
		{ingress("a/x", 1, "shop.test/", "configuration-snippet=proxy_hide_header X_Secret;"), "X_Secret stands for X-Secret", "503"},
		{ingress("a/x", 1, "shop.test/", "configuration-snippet=proxy_hide_header x-a; add_header X-A b;"), `{"set":{"X-A":"b"}}`, "x-a"},
		{toHTTPS, `"http_to_https":true`, "applies only"},
		{filter(newPath("eplaceFullPath", "/new/$host")), closed, "/new"},
		{filter(newPath("eplacePrefixMatch", "/new?a")), closed, "/new"},
		{filter(newPath("eplacePrefixMatch", "/new") + ", {type: RequestHeaderModifier, requestHeaderModifier: {set: [{name: price, value: $0}]}}"), closed, "/new"},
		{filter("{type: ResponseHeaderModifier, responseHeaderModifier: {remove: [X_Secret]}}"), "warning: rules[0].filters[0]: the response header X_Secret", closed},
		{filter(allHeaders), `"allow_headers":"**"`, closed},
	} {
		plan := translate.Translate(load(teams()+c.objects), options(), nil)
		if got := string(statusOf(plan)) + string(groupOf(t, plan)); !strings.Contains(got, c.has) || strings.Contains(got, c.lacks) {
			t.Errorf("%swant %s without %s:\n%s", c.objects, c.has, c.lacks, got)
		}
	}
}

func TestKinds_TheChartLetsTheControllerReadAndReportThem(t *testing.T) {
	words := strings.FieldsFunc(string(must(os.ReadFile("../../deploy/helm/muster/templates/controller.yaml"))), func(c rune) bool { return strings.ContainsRune("[], \n", c) })
	reported := []string{"Consumer", "BackendTrafficPolicy", "HTTPRoutePolicy", "ApisixRoute", "Ingress", "HTTPRoute"}
	for _, kind := range translate.Kinds() {
		if !slices.Contains(words, kind.Resource) || (slices.Contains(reported, kind.Name) && !slices.Contains(words, kind.Resource+"/status")) {
			t.Errorf("the ClusterRole lacks %s or their status", kind.Resource)
		}
	}
}

func TestTranslate_FollowsNoRegistry(t *testing.T) {
	const (
		split   = `{name: traffic-split, enable: true, config: {rules: [{weighted_upstreams: [{upstream: {discovery_type: consul, service_name: payroll}}]}]}}`
		backend = "backends: [{serviceName: web, servicePort: 80}]"
		why     = "a registry's services belong to no namespace"
	)
	object := func(kind, name, spec string) string {
		return fmt.Sprintf("- {kind: %s, metadata: {namespace: a, name: %s}, spec: {%s}}\n", kind, name, spec)
	}
	route := func(rule string) string {
		return object("ApisixRoute", "r", "ingressClassName: muster, http: [{name: r, match: {paths: [/p]}, "+rule+"}]")
	}
	config := object("ApisixPluginConfig", "c", "ingressClassName: muster, plugins: ["+split+"]")
	for name, c := range map[string]struct{ objects, event, status string }{
		"an ApisixUpstream":     {route("upstreams: [{name: u}]") + object("ApisixUpstream", "u", "discovery: {type: consul, serviceName: payroll}"), why, why},
		"that of a Service":     {route(backend) + object("ApisixUpstream", "web", "discovery: {type: consul, serviceName: payroll}"), why, why},
		"an upstream's fields":  {route(backend) + object("ApisixUpstream", "web", "discoveryType: consul, loadbalancer: {service_name: payroll}"), "", "no such field"},
		"a rule's plugin":       {route(backend + ", plugins: [" + split + "]"), why, why},
		"an ApisixPluginConfig": {route(backend+", plugin_config_name: c") + config, why, why},
		"an annotation": {
			strings.Replace(ingress("a/i", 1, "shop.test/p", "plugin-config-name=c"), "nginx.ingress.kubernetes.io", "k8s.apisix.apache.org", 1) + config, why, why,
		},
	} {
		t.Run(name, func(t *testing.T) {
			plan := translate.Translate(load(teams()+c.objects), options(), nil)
			for key, item := range plan.Items {
				if strings.Contains(item.Resource.String(), "payroll") {
					t.Errorf("%v follows the registry: %v", key, item.Resource)
				}
			}
			var events []string
			for _, report := range plan.Reports {
				events = append(events, report.Warnings...)
			}
			if !strings.Contains(strings.Join(events, "\n"), c.event) || !strings.Contains(string(statusOf(plan)), c.status) {
				t.Errorf("want an Event with %q and a status with %q, got %q and\n%s", c.event, c.status, events, statusOf(plan))
			}
			groupOf(t, plan)
		})
	}
}
