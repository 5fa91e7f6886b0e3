package convert

import (
	"cmp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// ingress is an Ingress with the annotations of ingress-nginx, and those of APISIX's
// controller, which has some under the same names.
type ingress struct {
	*manifest
	annotations *value
	// nginx says that the defaults of ingress-nginx hold.
	nginx bool
}

// note returns the first annotation that there is.
func (i ingress) note(names ...string) *value {
	for _, name := range names {
		for _, prefix := range []string{"nginx.ingress.kubernetes.io/", "k8s.apisix.apache.org/", "ingress.kubernetes.io/"} {
			if v := i.annotations.get(prefix + name); v != nil {
				return v
			}
		}
	}
	return nil
}

func (k *kubernetes) ingress(m *manifest) {
	i := ingress{manifest: m, annotations: m.get("metadata", "annotations")}
	if i.note("canary").is(false) {
		i.annotations.plain() // all others are those of the Ingress that it goes with
		k.canaries = append(k.canaries, i)
		return
	}
	spec := m.get("spec")
	class := cmp.Or(spec.get("ingressClassName").text(), i.annotations.get("kubernetes.io/ingress.class").text())
	i.nginx = class == "" || strings.Contains(class, "nginx") || k.live != nil && !strings.Contains(class, "apisix")
	s := k.begin(m)
	s.EnableWebsocket = proto.Bool(i.nginx || i.note("enable-websocket").is(false))
	k.ingressTLS(i, s.GetPlugins())
	k.ingressPlugins(i, s.GetPlugins())
	rules := spec.get("rules").items()
	secure := k.live == nil && !slices.ContainsFunc(rules, func(rule *value) bool { return !k.toHTTPS(i, rule.get("host").text()) })
	if secure && s.GetPlugins()["redirect"] == nil && len(rules) > 0 {
		k.add(s.GetPlugins(), resource.WhereService, "redirect", map[string]any{"http_to_https": true}, m.value)
	}

	add := func(host string, path, backend *value) {
		up := k.ingressUpstream(i, backend)
		if _, err := withoutGroups(path.get("path").text()); err != nil && i.isRegex(path.get("path").text()) { // its route would take every path
			k.left(path, "is skipped: its path is not a valid RE2 regular expression", "")
			path.plain()
			return
		}
		r := &kubeRoute{from: cmp.Or(path, backend), at: host + " " + path.get("path").text(), Route: &musterv1.Route{Plugins: plugins{}, Upstream: up}}
		if host != "" {
			r.Hosts = append([]string{host}, i.note("server-alias").texts()...)
		}
		text := cmp.Or(path.get("path").text(), "/")
		// A certificate authority asks for its challenge before there is a certificate.
		if !secure && k.toHTTPS(i, host) && !strings.HasPrefix(text, "/.well-known/acme-challenge") && s.GetPlugins()["redirect"] == nil {
			k.add(r.GetPlugins(), resource.WhereRoute, "redirect", map[string]any{"http_to_https": true}, m.value)
		}
		k.ingressPath(i, r, s.GetPlugins(), text, path.get("pathType").text())
		switch {
		case k.live == nil:
		case path == nil: // the default backend
			r.Priority = proto.Int32(-1)
		case path.get("pathType").text() == "Exact":
			r.Priority = proto.Int32(1)
		}
		if r.Vars == nil {
			text = r.Uris[0]
		}
		r.Name = strings.TrimSpace(host + " " + text)
		if to := i.note("app-root"); to != nil && text == "/*" {
			root := &kubeRoute{from: to, Route: &musterv1.Route{Name: strings.TrimSpace(host + " root"), Hosts: r.Hosts, Uris: []string{"/"}, Plugins: plugins{}, Upstream: up}}
			k.add(root.GetPlugins(), resource.WhereRoute, "redirect", map[string]any{"uri": to.text(), "ret_code": 302.0}, to)
			s.routes = append(s.routes, root)
		}
		s.routes = append(s.routes, r)
	}
	for _, rule := range rules {
		for _, path := range rule.get("http", "paths").items() {
			add(rule.get("host").text(), path, path.get("backend"))
		}
	}
	if www := i.note("from-to-www-redirect"); www.is(false) {
		k.addWWW(s, rules, www)
	}
	if backend := cmp.Or(spec.get("defaultBackend"), spec.get("backend")); backend != nil {
		add("", nil, backend)
	}
}

// toHTTPS says whether plain requests for a host are redirected. ingress-nginx does so by
// default where there is a certificate.
func (k *kubernetes) toHTTPS(i ingress, host string) bool {
	if i.note("force-ssl-redirect", "http-to-https").is(false) {
		return true
	}
	_, parent, _ := strings.Cut(host, ".")
	return i.nginx && i.note("ssl-redirect").is(true) && (k.tls[host] || k.tls["*."+parent])
}

func (i ingress) isRegex(path string) bool {
	return i.note("use-regex").is(false) || i.note("rewrite-target") != nil && !isText(path) || strings.ContainsAny(path, "()[]^$|?+")
}

// ingressPath gives a route its paths, and what becomes of them. of are its service's plugins.
func (k *kubernetes) ingressPath(i ingress, r *kubeRoute, of plugins, path, kind string) {
	target := i.note("rewrite-target")
	switch {
	case i.isRegex(path):
		var condition string
		if r.Uris, condition = urisOf(path); condition != "" {
			r.Vars = listOf([]any{[]any{"uri", "~~", condition}})
		}
	case kind == "Exact":
		r.Uris = []string{path}
	case kind == "Prefix":
		r.Uris = prefix(path)
	default:
		r.Uris = []string{strings.TrimSuffix(path, "*") + "*"}
	}
	if target == nil || target.text() == path { // ingress-nginx leaves the path alone then
		return
	}
	rewrite := map[string]any{"uri": target.text()}
	if strings.Contains(target.text(), "$") {
		// The target replaces the whole path, not only what matched.
		pattern := "^" + strings.TrimPrefix(path, "^")
		if !strings.HasSuffix(pattern, ".*)") && !strings.HasSuffix(pattern, "$") {
			pattern += ".*"
		}
		rewrite = map[string]any{"regex_uri": []string{pattern, target.text()}}
	}
	if headers := of["proxy-rewrite"].GetFields()["headers"]; headers != nil { // the route's plugin replaces the service's
		rewrite["headers"] = headers.AsInterface()
	}
	k.add(r.GetPlugins(), resource.WhereRoute, "proxy-rewrite", rewrite, target)
}

// ingressNode returns the node of a backend, nil if it is not known.
func (k *kubernetes) ingressNode(i ingress, backend *value) *musterv1.Node {
	service := backend.get("service")
	name := cmp.Or(service.get("name").text(), backend.get("serviceName").text())
	if name == "" {
		k.left(cmp.Or(backend, i.value), "specifies no Service: its requests get 503", "")
		backend.plain()
		return nil
	}
	return k.node(i.namespace, name, cmp.Or(service.get("port", "number"), service.get("port", "name"), backend.get("servicePort")), backend)
}

// ingressUpstream returns where a backend's requests go.
func (k *kubernetes) ingressUpstream(i ingress, backend *value) *musterv1.Upstream {
	up := weighted([]*musterv1.Node{k.ingressNode(i, backend)}, []*value{nil}, 1)
	protocol := i.note("backend-protocol", "upstream-scheme")
	switch scheme := strings.ToLower(protocol.text()); scheme {
	case "", "http", "auto_http":
	case "https", "grpc", "grpcs":
		up.Scheme = scheme
	default:
		k.left(protocol, "is skipped: gateways support only HTTP and gRPC to Services", "")
	}
	seconds := func(names ...string) float64 {
		return cmp.Or(durationOf(i.note(names...)), 60)
	}
	if t := (&musterv1.Timeout{
		Connect: seconds("proxy-connect-timeout", "upstream-connect-timeout"),
		Send:    seconds("proxy-send-timeout", "upstream-send-timeout"),
		Read:    seconds("proxy-read-timeout", "upstream-read-timeout"),
	}); t.Connect != 60 || t.Send != 60 || t.Read != 60 {
		up.Timeout = t
	}
	if retries := i.note("upstream-retries"); retries != nil {
		up.Retries = proto.Int32(int32(retries.number(0)))
	}
	if tries := int32(i.note("proxy-next-upstream-tries").number(0)); tries > 0 {
		up.Retries = proto.Int32(tries - 1)
	}
	if host := i.note("upstream-vhost").text(); host != "" {
		up.PassHost, up.UpstreamHost = "rewrite", host
	}
	if i.note("proxy-ssl-verify").text() == "on" {
		up.Tls = &musterv1.UpstreamTls{Verify: proto.Bool(true)}
	}
	return up
}

// ingressTLS has certificates served. With auth-tls-secret, clients must show theirs: to gets
// what closes the service if that cannot be.
func (k *kubernetes) ingressTLS(i ingress, to plugins) {
	ca, verify, demanded := i.note("auth-tls-secret"), i.note("auth-tls-verify-client"), false
	for _, tls := range i.get("spec", "tls").items() {
		c := kubeCertificate{from: tls, secret: i.namespace + "/" + tls.get("secretName").text(), hosts: tls.get("hosts").texts()}
		if ca != nil && (verify == nil || verify.text() == "on") {
			c.ca = ca.text()
			if depth := i.note("auth-tls-verify-depth"); depth != nil {
				c.depth = proto.Int32(int32(depth.number(1)))
			}
		}
		if len(c.hosts) == 0 {
			for _, rule := range i.get("spec", "rules").items() {
				if host := rule.get("host").text(); host != "" {
					c.hosts = append(c.hosts, host)
				}
			}
		}
		if len(c.hosts) > 0 && !strings.HasSuffix(c.secret, "/") {
			k.serve(c)
			demanded = demanded || c.ca != "" && k.missing(c) == ""
		} else {
			k.left(tls, "is skipped: it specifies no Secret or no hosts", "add the certificate to `ssls`")
			if c.ca != "" {
				k.unserved = append(k.unserved, c.hosts...)
			}
		}
	}
	if ca != nil && !demanded && (verify == nil || verify.text() == "on") {
		k.close(to, resource.WhereService, "auth-tls-secret", "its certificates are not in the files", ca)
	}
	if verify != nil && strings.HasPrefix(verify.text(), "optional") {
		k.left(verify, "is skipped: optional client certificates are not supported", "")
	}
}

// addCanaries gives the routes of others the nodes of canaries that get a share of their
// requests. What goes to a canary by header or cookie has a route of its own, with the same
// plugins.
func (k *kubernetes) addCanaries() {
	for _, c := range k.canaries {
		c.get("spec").ignore("tls", "ingressClassName")
		for _, rule := range c.get("spec", "rules").items() {
			for _, path := range rule.get("http", "paths").items() {
				path.ignore("pathType")
				node, found := k.ingressNode(c, path.get("backend")), false
				for _, s := range k.services {
					for _, of := range slices.Clone(s.routes) {
						if node != nil && of.at == rule.get("host").text()+" "+path.get("path").text() {
							s.routes = append(s.routes, c.routes(of, node, path)...)
							found = true
						}
					}
				}
				if !found {
					k.left(path, "is skipped: no other Ingress has the same host and path", "pass all manifests to muster convert at once")
				}
			}
		}
	}
}

// routes gives a route the canary's node, and returns those that lead to it alone.
func (i ingress) routes(of *kubeRoute, node *musterv1.Node, from *value) []*kubeRoute {
	var conditions []any
	value, pattern := i.note("canary-by-header-value").text(), i.note("canary-by-header-pattern").text()
	if header := i.note("canary-by-header").text(); header != "" && value == "" && pattern != "" {
		conditions = append(conditions, headerCondition(header, []string{"~*" + pattern}))
	} else if header != "" {
		conditions = append(conditions, headerCondition(header, []string{cmp.Or(value, "always")}))
	}
	if cookie := i.note("canary-by-cookie").text(); cookie != "" {
		conditions = append(conditions, []any{"cookie_" + cookie, "==", "always"})
	}
	var routes []*kubeRoute
	for _, condition := range conditions {
		r := &kubeRoute{from: from, Route: proto.CloneOf(of.Route)}
		r.Name += " canary"
		r.Vars = listOf(append(r.GetVars().AsSlice(), condition))
		r.Upstream.Nodes = []*musterv1.Node{proto.CloneOf(node)}
		routes = append(routes, r)
	}
	share, total := int32(i.note("canary-weight").number(0)), int32(i.note("canary-weight-total").number(100))
	if nodes := of.GetUpstream().GetNodes(); share > 0 && len(nodes) == 1 {
		nodes[0].Weight, node.Weight = proto.Int32(total-share), proto.Int32(share)
		of.Upstream.Nodes = append(nodes, node)
	}
	return routes
}

// addWWW redirects the names of an Ingress's hosts with `www.` to those without, or the other
// way round.
func (k *kubernetes) addWWW(s *kubeService, rules []*value, from *value) {
	for _, rule := range rules {
		host := rule.get("host").text()
		other, found := strings.CutPrefix(host, "www.")
		if !found {
			other = "www." + host
		}
		r := &kubeRoute{from: from, Route: &musterv1.Route{Name: other, Hosts: []string{other}, Uris: []string{"/*"}, Plugins: plugins{}}}
		k.add(r.GetPlugins(), resource.WhereRoute, "redirect", map[string]any{"uri": "$scheme://" + host + "$request_uri", "ret_code": 308.0}, from)
		s.routes = append(s.routes, r)
	}
}
