package convert

import (
	"cmp"
	"encoding/json"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/catalog"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// gatewayAPI is the group of Gateway and HTTPRoute.
const gatewayAPI = "gateway.networking.k8s.io"

// isRoute says whether an object routes requests for a Gateway.
func isRoute(v *value) bool {
	return v.get("kind").text() == "HTTPRoute" || v.get("kind").text() == "GRPCRoute"
}

func (k *kubernetes) httpRoute(m *manifest) {
	if parents := m.get("spec", "parentRefs").items(); len(parents) > 0 && !slices.ContainsFunc(parents, isGatewayRef) {
		k.left(m.value, "is skipped: it belongs to a service mesh, not to a Gateway", "")
		m.plain()
		return
	}
	at := k.attach(m)
	s := k.begin(m)
	s.EnableWebsocket, s.age = proto.Bool(m.kind == "HTTPRoute"), m.age()
	for _, g := range at.gateways {
		k.useProxy(s, g)
	}
	for _, rule := range m.get("spec").get("rules").items() {
		if toHTTPSOnly(rule) {
			if !at.nowhere { // it must not redirect the routes of other Gateways
				k.plain = append(k.plain, plainHosts{service: s, rule: rule, hosts: at.hosts})
			}
			continue
		}
		k.current = rule
		k.rule(s, m, rule, at.hosts)
	}
	at.splitByScheme(s)
	k.refuse(s.GetPlugins(), resource.WhereService, append(at.refusals, unknownFields(m.get("spec"))...))
}

// plainHosts are hosts whose requests without TLS a rule redirects; none are all.
type plainHosts struct {
	service *kubeService
	rule    *value
	hosts   []string
}

// redirectToHTTPS gives the routes that serve these hosts the plugin that redirects. Other routes of
// HTTPS listeners do not match plain requests.
func (k *kubernetes) redirectToHTTPS() {
	var routes []*kubeRoute
	byHost := map[string][]*kubeRoute{} // also by the wildcard that covers it
	for _, s := range k.services {
		for _, r := range s.routes {
			if !isRoute(s.from) {
				continue
			}
			routes = append(routes, r)
			for _, host := range r.Hosts {
				_, parent, _ := strings.Cut(host, ".")
				byHost[host], byHost["*."+parent] = append(byHost[host], r), append(byHost["*."+parent], r)
			}
		}
	}
	byHost[""] = routes
	found := map[string]bool{}
	for _, p := range k.plain {
		hosts, served := p.hosts, false
		if len(hosts) == 0 {
			hosts = []string{""}
		}
		for _, host := range hosts {
			for _, r := range byHost[host] {
				if r.Upstream != nil && r.Plugins["redirect"] == nil {
					k.add(r.GetPlugins(), resource.WhereRoute, "redirect", map[string]any{"http_to_https": true}, p.rule)
					r.httpsOnly = false
				}
				found[host] = found[host] || r.Upstream != nil
			}
			delete(byHost, host)
			served = served || found[host]
		}
		if !served { // whatever serves HTTPS is not in the files
			r := &kubeRoute{from: p.rule, fallback: true, Route: &musterv1.Route{Name: "https", Hosts: p.hosts, Uris: []string{"/*"}, Plugins: plugins{}}}
			to := p.rule.get("filters").items()[0].get("requestRedirect")
			k.add(r.GetPlugins(), resource.WhereRoute, "redirect", redirectOf(to, "", Listener{Scheme: "http", Port: 80}), p.rule)
			p.service.routes = append(p.service.routes, r)
		}
	}
	for _, r := range routes {
		if r.httpsOnly {
			r.require("scheme", "==", "https")
		}
	}
}

// toHTTPSOnly says whether a rule redirects all requests to the same address with HTTPS.
// Such rules are for the listener without TLS; others serve what comes with it.
func toHTTPSOnly(rule *value) bool {
	filters := rule.get("filters").items()
	if len(filters) != 1 || len(rule.get("backendRefs").items()) > 0 {
		return false
	}
	to := filters[0].peek("requestRedirect")
	if to.get("scheme").text() != "https" || to.has("hostname") || to.has("path") {
		return false
	}
	for _, match := range rule.get("matches").items() {
		if path := match.get("path", "value"); path != nil && path.text() != "/" || len(match.fields()) > 1 {
			return false
		}
		match.get("path", "type")
	}
	rule.ignore("name")
	filters[0].ignore("type")
	to.ignore("statusCode", "port")
	return true
}

// rule makes a route for the matches of a rule that differ in their paths only.
func (k *kubernetes) rule(s *kubeService, m *manifest, rule *value, hosts []string) {
	shared := &musterv1.Route{Name: rule.get("name").text(), Hosts: hosts, Plugins: plugins{}}
	timeout := cmp.Or(rule.get("timeouts", "backendRequest"), rule.get("timeouts", "request"))
	if seconds := durationOf(timeout); seconds > 0 {
		shared.Timeout = &musterv1.Timeout{Send: seconds, Read: seconds}
		k.left(timeout, "becomes the idle timeout of the response", "")
	}
	for _, name := range []string{"retry", "sessionPersistence"} {
		if v := rule.get(name); v != nil {
			k.left(v, "was not converted", "")
			v.plain()
		}
	}
	var refusals []refusal
	var backends []weightedUpstream
	for _, ref := range rule.get("backendRefs").items() {
		ref.ignore("group")
		if kind := ref.get("kind").text(); kind != "" && kind != "Service" {
			k.left(ref, "is skipped: backends of the kind "+kind+" are not converted", "")
			ref.plain()
			continue
		}
		namespace, name := cmp.Or(ref.get("namespace").text(), m.namespace), ref.get("name").text()
		port := k.servicePort(namespace, name, ref.get("port"))
		up := k.routeBackend(m.kind, namespace, name, port.get("name").text(), port.get("appProtocol").text())
		up.Nodes, refusals = []*musterv1.Node{k.node(namespace, name, ref.get("port"), ref)}, append(refusals, k.serviceRefusals(namespace, name, ref)...)
		fields, refused := k.backendFilters(ref)
		refusals = append(refusals, refused...)
		if weight := ref.get("weight"); up.Nodes[0] != nil {
			backends = append(backends, weightedUpstream{up, name, weight, fields})
		}
	}
	var split map[string]any
	if shared.Upstream = merge(backends); shared.Upstream == nil && len(backends) > 0 {
		shared.Upstream, split = s.splitTraffic(backends, 1)
	}
	matches := rule.get("matches").items()
	if len(matches) == 0 {
		matches = []*value{nil}
	}
	var routes []*kubeRoute
	for _, match := range matches {
		r := &kubeRoute{from: cmp.Or(match, rule), Route: proto.CloneOf(shared)}
		r.Plugins, r.Priority = plugins{}, matchPriority(match)
		path := k.match(r.Route, match)
		k.filters(r, m, rule.get("filters"), path, Listener{})
		k.applyRulePolicies(r, m, shared.Name)
		if split != nil {
			k.addOnce(r.GetPlugins(), "traffic-split", split, rule)
		}
		if r.Upstream == nil && r.Plugins["redirect"] == nil {
			k.left(rule, "has no backend: its requests get 503", "")
			r.Upstream = &musterv1.Upstream{}
		}
		routes = append(routes, r)
	}
	refusals = append(refusals, unknownFields(rule)...)
	for _, r := range routes {
		k.uses(r.from, rule)
		k.refuse(r.GetPlugins(), resource.WhereRoute, refusals)
		s.add(r)
	}
}

// add adds a route, or its paths to the one before if they differ in nothing else.
func (s *kubeService) add(r *kubeRoute) {
	if len(s.routes) > 0 {
		last := s.routes[len(s.routes)-1]
		other := proto.CloneOf(r.Route)
		other.Uris, other.Name = last.Uris, last.Name
		if proto.Equal(other, last.Route) {
			last.Uris = append(last.Uris, r.Uris...)
			return
		}
	}
	if r.Name == "" {
		r.Name = strings.Join(append(slices.Clone(r.Methods), r.Uris[0]), " ")
	}
	s.routes = append(s.routes, r)
}

// match gives a route the conditions of a match. It returns the path that filters may
// replace: a prefix, else "".
func (k *kubernetes) match(r *musterv1.Route, match *value) string {
	path := cmp.Or(match.get("path", "value").text(), "/")
	var vars []any
	replaced := ""
	set := func(uri, condition string) {
		if r.Uris = []string{uri}; condition != "" {
			vars = append(vars, []any{"uri", "~~", condition})
		}
	}
	switch kind := oneOf(match.get("path", "type"), "PathPrefix", "Exact", "RegularExpression"); {
	case kind == "RegularExpression":
		set(wholePath(path))
	case kind == "Exact" && isText(path):
		r.Uris = []string{path}
	case kind == "Exact":
		set(wholePath("(?:" + regexp.QuoteMeta(path) + ")"))
	case isText(path):
		r.Uris, replaced = prefix(path), path
	default:
		set(wholePath(regexp.QuoteMeta(strings.TrimSuffix(path, "/")) + "(?:/.*)?"))
		replaced = path
	}
	if method := match.get("method"); method.has("service") || method.has("method") { // of a GRPCRoute
		set(grpcURI(method))
	} else if method != nil {
		r.Methods = []string{method.text()}
	}
	condition := func(v *value, variable string) []any {
		if oneOf(v.get("type"), "Exact", "RegularExpression") == "RegularExpression" {
			return []any{variable, "~~", "^(?:" + strings.TrimSuffix(strings.TrimPrefix(v.get("value").text(), "^"), "$") + ")$"}
		}
		return []any{variable, "==", v.get("value").text()}
	}
	for _, v := range match.get("headers").items() {
		vars = append(vars, condition(v, variableOf(v.get("name").text())))
	}
	for _, v := range match.get("queryParams").items() {
		vars = append(vars, condition(v, "arg_"+v.get("name").text()))
	}
	r.Vars = listOf(vars)
	return replaced
}

// grpcURI returns the URI for the methods of gRPC that a match names, and a condition where it
// alone would take more.
func grpcURI(v *value) (uri, condition string) {
	service, method := v.get("service").text(), v.get("method").text()
	switch {
	case v.get("type").text() == "RegularExpression":
		return wholePath("/" + grouped(cmp.Or(service, "[^/]+")) + "/" + grouped(cmp.Or(method, "[^/]+")))
	case method == "":
		return "/" + service + "/*", ""
	}
	return "/" + cmp.Or(service, ":service") + "/" + method, ""
}

// filters makes plugins of a rule's filters.
func (k *kubernetes) filters(r *kubeRoute, m *manifest, filters *value, path string, at Listener) {
	rewrite := map[string]any{}
	var mirrors []any
	for _, f := range filters.items() {
		add := func(name string, config map[string]any) { k.addOnce(r.GetPlugins(), name, config, f) }
		switch kind := f.get("type").text(); kind {
		case "RequestHeaderModifier":
			rewrite["headers"] = headerChanges(f.get("requestHeaderModifier"), false)
		case "ResponseHeaderModifier":
			headers := headerChanges(f.get("responseHeaderModifier"), true)
			k.warnOnly(func() { add("response-rewrite", map[string]any{"headers": headers}) })
			noteUnderscores(headers, f, k.warn)
		case "RequestRedirect":
			config := redirectOf(f.get("requestRedirect"), path, at)
			add("redirect", config)
			k.keepTarget(r.GetPlugins(), "redirect", config, f)
		case "URLRewrite":
			to := f.get("urlRewrite")
			if host := to.get("hostname").text(); host != "" {
				rewrite["host"] = host
			}
			if whole := to.get("path", "replaceFullPath"); whole != nil {
				rewrite["uri"] = whole.text()
			}
			if start := to.get("path", "replacePrefixMatch"); start != nil {
				rewrite["regex_uri"] = replacePrefix(path, start.text())
			}
			if to.get("path", "type"); !isPlainPath(to.get("path", "replaceFullPath").text() + to.get("path", "replacePrefixMatch").text()) {
				k.closeRoute(r.Route, "its new path must have %3F for ? and %24 for $", f)
			}
		case "CORS":
			k.warnOnly(func() { add("cors", k.corsFilter(f.get("cors"))) }) // without it, browsers allow less
		case "RequestMirror":
			if config := k.mirror(m, f); config != nil {
				mirrors = append(mirrors, config)
			}
		case "ExtensionRef":
			if k.extension(r.GetPlugins(), m, f.get("extensionRef")) {
				break
			}
			fallthrough
		default: // of what is not known, it may be a guard
			k.close(r.GetPlugins(), resource.WhereRoute, kind, "filters of this type are not converted", f)
			f.plain()
		}
	}
	if headers, _ := json.Marshal(rewrite["headers"]); rewrite["regex_uri"] != nil && groupReference.Match(headers) {
		k.closeRoute(r.Route, "beside replacePrefixMatch a header's value cannot have a $ before a digit", filters)
	}
	if len(rewrite) > 0 {
		k.addOnce(r.GetPlugins(), "proxy-rewrite", rewrite, filters)
		k.keepTarget(r.GetPlugins(), "proxy-rewrite", rewrite, filters)
	}
	if len(mirrors) > 0 {
		config := mirrors[0].(map[string]any)
		if len(mirrors) > 1 {
			config["others"] = mirrors[1:]
		}
		k.warnOnly(func() { k.addOnce(r.GetPlugins(), "proxy-mirror", config, filters) })
	}
}

// groupReference matches what proxy-rewrite takes for a group of regex_uri.
var groupReference = regexp.MustCompile(`\$\{?\d`)

// isPlainPath reports whether proxy-rewrite finds no query in a new path, and no variable but those for the old path.
func isPlainPath(path string) bool {
	return !strings.Contains(path, "?") && !slices.ContainsFunc(catalog.References(path), func(name string) bool { return name != "uri" && name != "0" })
}

// keepTarget closes a route whose proxy-rewrite or redirect was added without the new path. The backend would
// get paths that the route never sends to it.
func (k *kubernetes) keepTarget(to plugins, name string, config map[string]any, from *value) {
	wanted, got := config["uri"] != nil || config["regex_uri"] != nil, to[name].GetFields()
	if wanted && got["uri"] == nil && got["regex_uri"] == nil && (name == "proxy-rewrite" || name == "redirect") {
		k.closeRoute(&musterv1.Route{Plugins: to}, "the new path of "+name+" was not converted", from)
	}
}

// addOnce gives a route a plugin, unless another filter has done so.
func (k *kubernetes) addOnce(to plugins, name string, config map[string]any, from *value) {
	if to[name] != nil && IsGuard(name) {
		k.close(to, resource.WhereRoute, name, "another filter already uses this plugin", from)
		return
	}
	if to[name] != nil {
		k.left(from, "is skipped: another filter already uses the plugin "+name, "")
		return
	}
	k.add(to, resource.WhereRoute, name, config, from)
}

// mirror returns a server of proxy-mirror, nil if it gets no copies.
func (k *kubernetes) mirror(m *manifest, filter *value) map[string]any {
	v := filter.get("requestMirror")
	ref, share := v.get("backendRef"), v.get("percent").number(100)/100
	ref.ignore("group", "kind")
	if fraction := v.get("fraction"); fraction != nil {
		share = fraction.get("numerator").number(0) / fraction.get("denominator").number(100)
	}
	n := k.node(cmp.Or(ref.get("namespace").text(), m.namespace), ref.get("name").text(), ref.get("port"), filter)
	if n == nil || share == 0 {
		return nil
	}
	if policies := k.policiesFor("Service", ref.get("name").text()); len(policies) > 0 {
		k.left(filter, "is skipped: its copies would bypass the "+policies[0].name+" of the Service", "add proxy-mirror if the Service may get copies without it")
		return nil
	}
	scheme, host := "http://", n.GetHost()
	if m.kind == "GRPCRoute" {
		scheme = "grpc://"
	}
	if strings.Contains(host, ":") {
		host = "[" + host + "]"
	}
	return map[string]any{"host": scheme + host + ":" + strconv.Itoa(int(n.GetPort())), "sample_ratio": share}
}

// PluginsKey is the entry of a ConfigMap that an ExtensionRef filter reads: plugin name to
// configuration.
const PluginsKey = "plugins.yaml"

// extension adds the plugins that an ExtensionRef names, and reports whether it found them.
func (k *kubernetes) extension(to plugins, m *manifest, ref *value) bool {
	ref.ignore("group")
	config := k.find(ref.get("kind").text(), m.namespace, ref.get("name").text())
	switch {
	case config == nil:
		return false
	case config.kind == "ConfigMap":
		members := k.parse(File{Name: config.name, Data: []byte(config.get("data", PluginsKey).text())}).members()
		for _, p := range members {
			k.addOnce(to, p.name, p.object(), ref)
		}
		return len(members) > 0
	case config.group == apisixGroup && strings.HasSuffix(config.kind, "PluginConfig"):
		k.pluginsOfConfig(to, config)
		return true
	}
	return false
}

// replacePrefix is regex_uri for a path whose first segments are replaced by others.
func replacePrefix(old, replacement string) []string {
	old, replacement = strings.TrimSuffix(old, "/"), strings.TrimSuffix(replacement, "/")
	if replacement == "" {
		return []string{"^" + regexp.QuoteMeta(old) + "/?", "/"}
	}
	return []string{"^" + regexp.QuoteMeta(old), replacement}
}

// headerChanges translates lists of names and values.
func headerChanges(v *value, response bool) map[string]any {
	headers := map[string]any{}
	set, add := map[string]any{}, map[string]any{}
	var lines []string
	for _, h := range v.get("set").items() {
		set[h.get("name").text()] = h.get("value").text()
	}
	for _, h := range v.get("add").items() {
		add[h.get("name").text()] = h.get("value").text()
		lines = append(lines, h.get("name").text()+": "+h.get("value").text())
	}
	if len(set) > 0 {
		headers["set"] = set
	}
	if len(lines) > 0 && response {
		headers["add"] = lines
	} else if len(lines) > 0 {
		headers["add"] = add
	}
	if names := v.get("remove").texts(); len(names) > 0 {
		headers["remove"] = names
	}
	return headers
}

// redirectOf is the plugin redirect for a new scheme, host, port or path.
func redirectOf(to *value, path string, at Listener) map[string]any {
	scheme, host, port := to.get("scheme").text(), to.get("hostname").text(), to.get("port").text()
	code := to.get("statusCode").number(302)
	whole, start := to.get("path", "replaceFullPath"), to.get("path", "replacePrefixMatch")
	to.get("path", "type")
	if at.Port == 0 && scheme == "https" && host == "" && whole == nil && start == nil && (port == "" || port == "443") {
		return map[string]any{"http_to_https": true}
	}
	if scheme == "" && at.Port != 0 {
		scheme, port = at.Scheme, cmp.Or(port, strconv.Itoa(int(at.Port)))
	}
	address := cmp.Or(scheme, "$scheme") + "://" + cmp.Or(host, "$host")
	if port != "" && scheme+port != "http80" && scheme+port != "https443" {
		address += ":" + port
	}
	switch {
	case whole != nil:
		return map[string]any{"uri": address + whole.text(), "ret_code": code, "append_query_string": true}
	case start != nil:
		pair := replacePrefix(path, start.text())
		return map[string]any{"regex_uri": []string{pair[0] + "(.*)", address + pair[1] + "$1"}, "ret_code": code, "append_query_string": true}
	}
	return map[string]any{"uri": address + "$request_uri", "ret_code": code}
}

func (k *kubernetes) corsFilter(v *value) map[string]any {
	config := map[string]any{"allow_origins": "", "allow_methods": "", "allow_headers": ""} // the plugin's defaults allow all
	for field, name := range map[string]string{"allowOrigins": "allow_origins", "allowMethods": "allow_methods", "allowHeaders": "allow_headers", "exposeHeaders": "expose_headers"} {
		if names := v.get(field).texts(); len(names) > 0 {
			config[name] = strings.Join(names, ",")
		}
	}
	if config["allow_headers"] == "*" { // for browsers a literal * does not include Authorization
		config["allow_headers"] = "**"
	}
	if v.get("allowCredentials").is(false) {
		allowCredentials(config)
	}
	if age := v.get("maxAge"); age != nil {
		config["max_age"] = age.number(5)
	}
	return withWildOrigins(config, `[^/]+`)
}
