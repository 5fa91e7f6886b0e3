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
}

// ingressPath is a path of a host that an Ingress has taken.
type ingressPath struct {
	from    *value
	owner   *manifest
	service *kubeService
	// routes are one for each name of the host.
	routes    []*kubeRoute
	hasCanary bool
	// leavesExact is set for a Prefix path that is a regular expression only because of other Ingresses.
	// ingress-nginx then gives it only what is below it, if the host has the same path as Exact.
	leavesExact bool
}

func (k *kubernetes) newIngress(m *manifest) ingress {
	i, class := ingress{manifest: m, annotations: m.get("metadata", "annotations"), annotated: m.hasNginxAnnotations()}, m.class()
	i.forNginx = strings.Contains(class, "nginx") || i.annotated || k.live == nil && k.isNginxClass(class)
	i.nginx = !strings.Contains(class, "apisix") && (i.forNginx || class == "" || k.live != nil)
	return i
}

func (m *manifest) hasNginxAnnotations() bool {
	return slices.ContainsFunc(m.peek("metadata").peek("annotations").fields(), func(a member) bool { return strings.HasPrefix(a.name, nginxDomain+"/") })
}

// isNginxClass reports whether the files show that ingress-nginx serves a class: by its IngressClass or,
// unless the name is that of another gateway, by one annotated Ingress or the ConfigMap.
func (k *kubernetes) isNginxClass(class string) bool {
	controller := k.find("IngressClass", "default", class).field("spec", "controller").text()
	other := class == "" || class != "muster" && slices.Contains(usualClasses, class)
	return strings.Contains(controller, "ingress-nginx") || !other && (k.annotatedClasses[class] || controller == "" && len(k.nginxSettings) > 0)
}

// note returns the first of the annotations that has a value. Later ones count as read if they agree.
func (i ingress) note(names ...string) (first *value) {
	for _, name := range names {
		for _, domain := range []string{nginxDomain, apisixDomain, legacyDomain} {
			switch v := i.annotations.peek(domain + "/" + name); {
			case v == nil || v.empty():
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
		if m.hasNginxAnnotations() {
			k.annotatedClasses[m.class()] = true
		}
	}
	var mains, canaries []ingress
	for _, m := range manifests {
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
		services[n] = k.ingress(i)
	}
	for _, i := range canaries {
		k.canary(i)
	}
	for n, i := range mains {
		k.addNotFound(i, services[n])
	}
}

func (k *kubernetes) ingress(i ingress) *kubeService {
	spec, s := i.get("spec"), k.begin(i.manifest)
	s.EnableWebsocket = proto.Bool(i.flag(false, "enable-websocket") || i.nginx)
	k.ingressTLS(i)
	shared := k.ingressPlugins(i, s.GetPlugins())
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
	taken := &ingressPath{from: from, owner: i.manifest, service: s, leavesExact: kind == "Prefix" && !i.usesRegex() && !strings.HasSuffix(pathOf(path), "/")}
	besidePrefix := kind == "Exact" && k.paths[key] != nil && k.paths[key].leavesExact
	if besidePrefix {
		key += " Exact"
	}
	switch first := k.paths[key]; {
	case i.repeated && path != nil: // its routes are closed, and take no path from another Ingress
	case first != nil:
		k.losePath(i, from, first)
		return
	default:
		k.paths[key] = taken
	}
	for _, name := range k.namesOf(host) {
		r := hostRoute(host, name, from)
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
		}
		k.complete[host] = k.complete[host] || path == nil || pathOf(path) == "/" && r.Uris[0] == "/*"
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
		}
		s.routes, taken.routes = append(s.routes, r), append(taken.routes, r)
	}
	k.addSlashRedirect(i, s, host, path)
}

// losePath skips a path that another Ingress has taken. If the files do not say which is older, the
// loser may be the one in force, so the path is closed unless it has the loser's access controls.
func (k *kubernetes) losePath(i ingress, from *value, first *ingressPath) {
	from.plain()
	k.left(from, "is skipped: "+first.from.file+":"+strconv.Itoa(first.from.line)+" has the same host and path", "remove one of them")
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

// toHTTPS reports whether plain requests for a host are redirected. ingress-nginx does so by
// default where there is a certificate.
func (i ingress) toHTTPS(h Host) bool {
	return i.flag(false, "force-ssl-redirect", "http-to-https") || i.flag(true, "ssl-redirect") && i.nginx && h.TLS
}
