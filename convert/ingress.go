package convert

import (
	"cmp"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/closed"
	"github.com/musterhq/muster/internal/precedence"
	"github.com/musterhq/muster/resource"
)

// ingress is an Ingress with the annotations of ingress-nginx, and those of APISIX's
// controller, which has some under the same names.
type ingress struct {
	*manifest
	annotations *value
	// nginx says that the defaults of ingress-nginx hold.
	nginx bool
	// forNginx says that the Ingress was written for ingress-nginx: it has its class or annotations.
	forNginx bool
	// annotated says that it has annotations with the prefix of current versions of ingress-nginx.
	annotated bool
	// apisix says that its paths match as with APISIX's controller.
	apisix bool
	// policies are its HTTPRoutePolicies.
	policies []*manifest
}

// ingressClaim is what a path of an Ingress takes.
type ingressClaim struct {
	precedence.Claim
	owner *manifest
}

// ingressPath is a path of a host that an Ingress has taken.
type ingressPath struct {
	from    *value
	owner   *manifest
	service *kubeService
	// routes are one for each name of the host.
	routes    []*kubeRoute
	hasCanary bool
	// passthrough says that its host has ssl-passthrough.
	passthrough bool
	// hasPolicy says that an HTTPRoutePolicy may leave some of its requests to the same path of another Ingress.
	hasPolicy bool
	// leavesExact is set for a Prefix path that is a regular expression only because of other Ingresses.
	// ingress-nginx then gives it only what is below it, if the host has the same path as Exact.
	leavesExact bool
}

func (k *kubernetes) newIngress(m *manifest) ingress {
	i, class := ingress{manifest: m, annotations: m.get("metadata", "annotations"), annotated: m.hasAnnotations(nginxDomain)}, m.class()
	if i.apisix = strings.Contains(class, "apisix") || k.isAPISIXClass(class, i.annotated); k.live != nil {
		i.apisix = i.apisix || k.live.forAPISIX(i.annotated)
	}
	i.policies = k.policiesOf(policyTarget{routePolicyKind, "Ingress", m.namespace, m.name})
	i.forNginx = strings.Contains(class, "nginx") || i.annotated || k.live == nil && k.isNginxClass(class)
	i.nginx = !i.apisix && !strings.Contains(class, "apisix") && (i.forNginx || class == "" || k.live != nil)
	return i
}

func (m *manifest) hasAnnotations(domain string) bool {
	return slices.ContainsFunc(m.peek("metadata").peek("annotations").fields(), func(a member) bool { return isAnnotationOf(domain, a.name) })
}

// isAnnotationOf reports whether the gateway of a domain has an annotation.
func isAnnotationOf(domain, name string) bool {
	return strings.HasPrefix(name, domain+"/") && rowOf(name).names != ""
}

// isNginxClass reports whether the files show that ingress-nginx serves a class: by its IngressClass or,
// unless the name is that of another gateway, by one annotated Ingress or the ConfigMap.
func (k *kubernetes) isNginxClass(class string) bool {
	controller := k.find("IngressClass", "default", class).field("spec", "controller").text()
	other := class == "" || class != "muster" && isUsualClass(class)
	return strings.Contains(controller, "ingress-nginx") || !other && (k.annotatedClasses[class] || controller == "" && len(k.nginxSettings) > 0)
}

// note returns the first of the annotations that has a value. Later ones count as read if they agree.
func (i ingress) note(names ...string) (first *value) {
	for _, name := range names {
		for _, domain := range []string{nginxDomain, apisixDomain, legacyDomain} {
			switch v := i.annotations.peek(domain + "/" + name); {
			case v == nil || v.empty():
			case domain == nginxDomain && rowOf(domain+"/"+name).names == "": // only APISIX has it
			case first == nil && domain == legacyDomain && i.ignoresLegacy(name, v):
			case first == nil:
				first, v.read = v, true
			case !v.read:
				v.read = v.text() == first.text()
			}
		}
	}
	return first
}

// ignoresLegacy reports whether an annotation has no effect under the prefix of early versions. ingress-nginx
// reads only one prefix, but what restricts access is kept under either.
func (i ingress) ignoresLegacy(name string, v *value) bool {
	row, _ := rowIn(nginxAnnotations, name)
	return i.annotated && (row.treatment == carried || name == "auth-tls-verify-client" && v.content() != "on" || name == "enable-global-auth")
}

// flag returns a boolean annotation as ingress-nginx reads it.
func (i ingress) flag(fallback bool, names ...string) bool {
	v := i.note(names...)
	b, err := strconv.ParseBool(strings.TrimSpace(v.text()))
	if v.text() == "on" && strings.Contains(v.path, apisixDomain) {
		return true
	}
	if err != nil {
		v.expect("true or false")
		return fallback
	}
	return b
}

// expand replaces the variables that ingress-nginx defines by their values for a backend, which may be
// nil, or by muster's names for them.
func (i ingress) expand(text string, backend *value) string {
	return replaceVariables(text, func(name string) (string, bool) {
		service, port := serviceOf(backend)
		replacement, known := map[string]string{
			"namespace": i.namespace, "ingress_name": i.name, "service_name": service, "service_port": port.text(),
			"req_id": "${request_id}", "best_http_host": "${http_host}", "pass_access_scheme": "${scheme}",
			"binary_remote_addr": "${remote_addr}", "the_real_ip": "${remote_addr}",
		}[name]
		return replacement, known
	})
}

// ingresses converts Ingresses, the oldest first: it keeps what two of them claim.
func (k *kubernetes) ingresses(manifests []*manifest) {
	slices.SortStableFunc(manifests, func(a, b *manifest) int {
		rank := func(m *manifest) string {
			return strconv.FormatBool(m.private) + cmp.Or(m.created(), "not yet")
		}
		return strings.Compare(rank(a), rank(b))
	})
	for _, m := range manifests {
		k.annotatedClasses[m.class()] = k.annotatedClasses[m.class()] || m.hasAnnotations(nginxDomain)
		k.apisixClasses[m.class()] = k.apisixClasses[m.class()] || m.hasAnnotations(apisixDomain)
	}
	var mains, canaries []ingress
	for _, m := range manifests {
		k.current = m.value
		i := k.newIngress(m)
		if i.flag(false, "canary") {
			canaries = append(canaries, i)
			continue
		}
		mains = append(mains, i)
		claims := i.claims()
		if len(claims) == 0 { // its default backend takes all hosts
			claims[""] = Host{}
		}
		for name, h := range claims {
			if m.private {
				h = Host{}
			}
			k.hosts[name] = k.hosts[name].Merge(h)
		}
	}
	services := make([]*kubeService, len(mains))
	for n, i := range mains {
		k.current = i.value
		services[n] = k.ingress(i)
	}
	for _, i := range canaries {
		k.current = i.value
		k.canary(i)
	}
	for n, i := range mains {
		k.addNotFound(i, services[n])
	}
}

func (k *kubernetes) ingress(i ingress) *kubeService {
	spec, s := i.get("spec"), k.begin(i.manifest)
	s.EnableWebsocket = proto.Bool(i.flag(false, "enable-websocket") || i.nginx)
	k.useProxy(s, k.class(i.class()))
	if v := i.note("svc-namespace"); v != nil && v.text() != k.backendNamespace(i) {
		k.close(s.GetPlugins(), resource.WhereService, "svc-namespace", "backends must be in the Ingress's namespace", v)
	}
	k.ingressTLS(i)
	k.endPassthrough(i, s)
	shared := k.ingressPlugins(i, s)
	var hosts []string
	for _, rule := range spec.get("rules").items() {
		host := hostOf(rule)
		for _, path := range rule.get("http", "paths").items() {
			k.addPath(i, s, shared, host, path, path.get("backend"))
		}
		k.addRedirects(i, s, host)
		hosts = append(hosts, host)
	}
	if backend := cmp.Or(spec.get("defaultBackend"), spec.get("backend")); backend != nil {
		if len(hosts) == 0 {
			hosts = []string{""}
		}
		if i.apisix {
			k.left(backend, "is served, although APISIX's controller ignores it", "")
		}
		slices.Sort(hosts)
		for _, host := range slices.Compact(hosts) {
			k.addPath(i, s, shared, host, nil, backend)
		}
	}
	if aliases := i.note("server-alias"); slices.ContainsFunc(aliases.texts(), isRegexName) {
		k.left(aliases, "is converted without the names that are patterns", "list the hosts, or use a leading *.")
	}
	for _, a := range i.annotations.fields() {
		if a.read && i.forNginx && !i.annotated && strings.HasPrefix(a.name, legacyDomain+"/") && rowOf(a.name).treatment == carried {
			k.left(a.value, "is applied, although ingress-nginx ignores this prefix by default", "remove it, or use the prefix "+nginxDomain)
		}
	}
	k.refuse(s.GetPlugins(), resource.WhereService, slices.Concat(k.review(i.manifest), unknownFields(spec)))
	for _, setting := range k.nginxSettings {
		if i.nginx && !i.replaces(setting.name) {
			k.close(s.GetPlugins(), resource.WhereService, setting.name, setting.reason, setting.from)
		}
	}
	k.guardLiterals(s)
	return s
}

// addPath adds the routes of a path of a rule, or with nil those of the default backend.
func (k *kubernetes) addPath(i ingress, s *kubeService, shared pathPlugins, host string, path, backend *value) {
	from, h, key := cmp.Or(path, backend), k.host(host), k.pathKey(i, host, path)
	kind := path.get("pathType").text()
	taken := &ingressPath{from: from, owner: i.manifest, service: s, hasPolicy: len(i.policies) > 0, leavesExact: kind == "Prefix" && !i.usesRegex() && !strings.HasSuffix(pathOf(path), "/")}
	taken.passthrough = h.Passthrough || i.passthrough() != nil
	besidePrefix := kind == "Exact" && k.paths[key] != nil && k.paths[key].leavesExact
	if besidePrefix {
		key += " Exact"
	}
	switch first := k.paths[key]; {
	case i.repeated && path != nil: // its routes are closed, and take no path from another Ingress
	case first != nil && (first.hasPolicy || taken.hasPolicy) && first.owner != i.manifest: // priorities decide
	case first != nil:
		k.losePath(i, from, first)
		return
	default:
		k.paths[key] = taken
	}
	for _, name := range k.namesOf(host) {
		r := hostRoute(host, name, from)
		if i.apisix { // where a wildcard covers any number of labels
			r.Vars = nil
		}
		k.ingressUpstream(i, r, shared.upstream, backend)
		if path == nil {
			r.Name, r.Priority = strings.TrimSpace(name+" default"), proto.Int32(defaultBackendPriority)
			r.fallback = true
		} else {
			if k.matchPath(i, r, h, path); besidePrefix {
				r.Priority = proto.Int32(r.GetPriority() + exactPriority)
				r.require("uri", "!", "~*", "^"+regexp.QuoteMeta(pathOf(path))+"/")
			}
			if r.Name = strings.TrimSpace(name + " " + r.Uris[0]); r.Vars != nil {
				r.Name = strings.TrimSpace(name + " " + pathOf(path))
			}
			if !k.yield(i, r, name, path) {
				continue
			}
		}
		k.complete[host] = k.complete[host] || !taken.hasPolicy && (path == nil || pathOf(path) == "/" && r.Uris[0] == "/*")
		if priority := k.applyRoutePolicies(r, i.policies); priority != nil && path != nil {
			if !i.byRegex(h, pathOf(path)) { // else the priority also stands for the length of the path
				r.Priority = nil
			}
			prioritize(r, resource.RoutePriority(r.Route), priority.integer())
		}
		headers := maps.Clone(shared.headers)
		k.inheritSnippet(i, h, headers, from)
		// A certificate authority fetches its challenge over plain HTTP, without credentials.
		if !isChallenge(pathOf(path)) {
			k.pathAuth(i, r, shared, h, name, backend)
			k.verifyClient(i, r, name, h.Client, headers)
			if i.toHTTPS(h) && s.GetPlugins()["redirect"] == nil {
				k.add(r.GetPlugins(), resource.WhereRoute, "redirect", map[string]any{"http_to_https": true}, from)
			}
		} else if h.Client.CA != "" {
			withoutCertificate(headers, "NONE")
		}
		k.addRewrite(i, r, headers, shared.forwarded, path, backend)
		if h.Closed != "" && !closed.Is(s.GetPlugins()) {
			k.closeRoute(r.Route, h.Closed, from)
		} else if taken.passthrough {
			k.guardPassthrough(i, s, r, path)
		}
		s.routes, taken.routes = append(s.routes, r), append(taken.routes, r)
	}
	k.addSlashRedirect(i, s, host, path)
}

// yield takes the URIs from a route with which it would get requests of the same path, of another type, in an older
// Ingress of another namespace. It reports whether any is left. In a cluster that is up to the caller.
func (k *kubernetes) yield(i ingress, r *kubeRoute, host string, path *value) bool {
	if k.live != nil || i.created() == "" || len(i.policies) > 0 {
		return true
	}
	r.Uris = slices.DeleteFunc(r.Uris, func(uri string) bool {
		claim := precedence.ClaimOf(r.Route, uri, pathOf(path))
		key := [2]string{host, claim.Path()}
		for _, older := range k.claimed[key] {
			if older.owner.namespace == i.namespace {
				break
			}
			if older.owner.created() < i.created() && claim.Takes(older.Claim) {
				k.left(path, "is skipped for "+host+uri+": the Ingress "+older.owner.namespace+"/"+older.owner.name+" is older and has the same path", "remove one of them")
				return true
			}
		}
		k.claimed[key] = append(k.claimed[key], ingressClaim{claim, i.manifest})
		return false
	})
	return len(r.Uris) > 0
}

// losePath skips a path that another Ingress has taken. If the files do not say which is older, the
// loser may be the one in force, so the path is closed unless it has the loser's access controls.
func (k *kubernetes) losePath(i ingress, from *value, first *ingressPath) {
	from.plain()
	k.left(from, "is skipped: "+first.from.position()+" has the same host and path", "remove one of them")
	otherClass := i.class() != first.owner.class() && i.class() != "" && first.owner.class() != "" // none may be the default class
	if k.live != nil || otherClass || i.created() != first.owner.created() && i.created() != "" {
		return
	}
	for _, a := range i.annotations.fields() {
		text, _ := a.content().(string)
		kept := reflect.DeepEqual(a.content(), first.owner.peek("metadata").peek("annotations").peek(a.name).content())
		if t, _ := treatmentOf(i.kind, a.name, text); !kept && !a.empty() && (t == guarding || t >= closing) {
			for _, r := range first.routes {
				k.closeRoute(r.Route, "the Ingress "+i.namespace+"/"+i.name+" has the same path with "+a.name+", and may be the older one", first.from)
			}
			return
		}
	}
}

// created returns the creationTimestamp of an object, which files from outside a cluster lack.
func (m *manifest) created() string { return m.get("metadata", "creationTimestamp").text() }

// age sorts the oldest object first. Those without a creationTimestamp come last, and are equal.
func (m *manifest) age() string {
	if m.created() == "" {
		return "not yet"
	}
	return m.created() + " " + m.namespace + " " + m.name
}

// toHTTPS reports whether plain requests for a host are redirected. ingress-nginx does so by
// default where there is a certificate.
func (i ingress) toHTTPS(h Host) bool {
	return i.flag(false, "force-ssl-redirect", "http-to-https") || i.flag(true, "ssl-redirect") && i.nginx && h.TLS
}
