package convert

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// Host holds the settings that ingress-nginx applies to all paths of a host, whichever Ingress has them.
type Host struct {
	// Regex makes every path a case-insensitive regular expression.
	Regex bool
	// TLS is set if the host has a certificate, and Secret names it as namespace/name, if known.
	TLS    bool
	Secret string
	// Aliases are more names of the host, separated by commas.
	Aliases string
	// Closed is the reason why all routes of the host are closed.
	Closed string
	Client ClientAuth
	// Snippet is the server-snippet.
	Snippet string
	// Passthrough is set if an Ingress has ssl-passthrough and is served. All backends of the host must then have TLS.
	Passthrough bool
}

// ClientAuth is what the auth-tls annotations require of a host's clients. The zero value is nothing.
type ClientAuth struct {
	// CA names the Secret of the certificate authority, as namespace/name.
	CA string
	// Depth is the longest chain to accept; 0 is the default.
	Depth int32
	// Subject is a regular expression for the subject of certificates.
	Subject string
	// Optional admits clients without a certificate.
	Optional bool
	// PassCertificate sends the certificate to backends.
	PassCertificate bool
}

func (c ClientAuth) required() bool { return c.CA != "" && !c.Optional }

// Merge adds the settings of a younger Ingress. Of two that conflict, the older is kept, unless only the
// younger requires client certificates.
func (h Host) Merge(younger Host) Host {
	if h.Client.CA == "" || (h.Client.Optional && younger.Client.required()) {
		h.Client = younger.Client
	}
	h.Regex, h.TLS = h.Regex || younger.Regex, h.TLS || younger.TLS
	h.Secret, h.Aliases, h.Closed = cmp.Or(h.Secret, younger.Secret), cmp.Or(h.Aliases, younger.Aliases), cmp.Or(h.Closed, younger.Closed)
	h.Snippet, h.Passthrough = cmp.Or(h.Snippet, younger.Snippet), h.Passthrough || younger.Passthrough
	return h
}

// claims returns what an Ingress asks of the hosts of its rules.
func (i ingress) claims() map[string]Host {
	if i.flag(false, "canary") {
		return nil
	}
	shared, claims := Host{Client: i.clientAuth(), Closed: i.closesHosts(), Snippet: i.note("server-snippet").text()}, map[string]Host{}
	shared.Passthrough = i.passthrough() != nil && shared.Closed == ""
	target, useRegex, secrets := i.note("rewrite-target").text(), i.flag(false, "use-regex"), i.tlsSecrets()
	for _, rule := range i.get("spec", "rules").items() {
		name, h := hostOf(rule), shared
		for _, path := range rule.get("http", "paths").items() {
			h.Regex = h.Regex || (i.nginx && (useRegex || (target != "" && target != pathOf(path))))
		}
		if aliases := i.note("server-alias"); name != "" {
			h.Aliases = strings.ToLower(strings.Join(slices.DeleteFunc(aliases.texts(), isRegexName), ","))
			h.Secret, h.TLS = secretFor(secrets, name)
		}
		claims[name] = claims[name].Merge(h)
	}
	return claims
}

func hostOf(rule *value) string { return strings.ToLower(rule.get("host").text()) }

// isRegexName reports whether a server name of nginx is more than a host or a leading wildcard.
func isRegexName(name string) bool {
	return strings.ContainsAny(strings.TrimPrefix(name, "*."), "~*") || strings.HasPrefix(name, ".")
}

// closesHosts returns why an Ingress closes its hosts, or "".
func (i ingress) closesHosts() string {
	of := " of the Ingress " + i.namespace + "/" + i.name + " is not supported"
	if i.passthroughProblem() != "" {
		return "the ssl-passthrough" + of
	}
	if parseSnippet(i.note("server-snippet").text()).refused != "" {
		return "the server-snippet" + of
	}
	return ""
}

// inheritSnippet applies the server-snippet of another Ingress to a path: the request headers that it
// replaces are removed, since backends may trust them.
func (k *kubernetes) inheritSnippet(i ingress, h Host, headers map[string]string, from *value) {
	if h.Snippet == "" || h.Snippet == i.note("server-snippet").text() {
		return
	}
	s := parseSnippet(h.Snippet)
	lost := s.changesResponses()
	for name, text := range s.input {
		lost = lost || text != ""
		if !hasHeader(headers, name) {
			headers[name] = ""
		}
	}
	if lost && s.refused == "" {
		k.left(from, "does not get the headers that the server-snippet of another Ingress sets for its host", "set them in a configuration-snippet")
	}
}

// host returns the settings of a host.
func (k *kubernetes) host(name string) Host {
	if k.live != nil && k.live.Host != nil {
		return k.live.Host(name)
	}
	return k.hosts[name]
}

// namesOf returns a host with its aliases. An alias that is the host of a rule stays that rule's.
func (k *kubernetes) namesOf(host string) []string {
	names := []string{host}
	for _, alias := range splitList(k.host(host).Aliases) {
		if _, taken := k.hosts[alias]; !taken && !slices.Contains(names, alias) {
			names = append(names, alias)
		}
	}
	return names
}

// Priorities of the routes that take what no path of a host matches.
const (
	defaultBackendPriority = -1
	notFoundPriority       = -2
	slashPriority          = -3
)

// hostRoute returns a route for all requests to a name of a host, and its conditions.
func hostRoute(host, name string, from *value) *kubeRoute {
	r := &kubeRoute{from: from, Route: &musterv1.Route{Uris: []string{"/*"}, Plugins: plugins{}}}
	if name != "" {
		r.Hosts = []string{name}
	}
	if parent, wildcard := strings.CutPrefix(host, "*."); wildcard && name == host {
		// The wildcard of an Ingress is one label, that of a route any number.
		r.require("host", "~*", `^[^.]+\.`+strings.ReplaceAll(parent, ".", `\.`)+`\.?$`)
	}
	return r
}

// require adds a condition to a route.
func (r *kubeRoute) require(condition ...any) {
	r.Vars = listOf(append(r.GetVars().AsSlice(), condition))
}

// hasWiderRule reports whether a wildcard or hostless rule may match a host. In a cluster that depends on
// objects that are not at hand.
func (k *kubernetes) hasWiderRule(host string) bool {
	_, parent, _ := strings.Cut(host, ".")
	_, wildcard := k.hosts["*."+parent]
	_, hostless := k.hosts[""]
	return k.live != nil || hostless || (wildcard && !strings.HasPrefix(host, "*"))
}

// addNotFound responds with 404 to the requests for a host that none of its paths matches. nginx
// chooses the server first, so they never reach a wildcard or hostless rule.
func (k *kubernetes) addNotFound(i ingress, s *kubeService) {
	for _, rule := range i.get("spec", "rules").items() {
		host := hostOf(rule)
		if !i.nginx || host == "" || k.complete[host] || !slices.ContainsFunc(k.namesOf(host), k.hasWiderRule) {
			continue
		}
		k.complete[host] = true
		for _, name := range k.namesOf(host) {
			r := hostRoute(host, name, rule)
			r.Name, r.Priority, r.fallback = name+" not found", proto.Int32(notFoundPriority), true
			k.add(r.GetPlugins(), resource.WhereRoute, "mocking", map[string]any{
				"response_status": 404.0, "response_example": "404 Not Found\n", "content_type": "text/plain", "with_mock_header": false,
			}, rule)
			s.routes = append(s.routes, r)
		}
	}
}

// addRedirects adds the routes of app-root and from-to-www-redirect for a host.
func (k *kubernetes) addRedirects(i ingress, s *kubeService, host string) {
	add := func(r *kubeRoute, to string, code float64) {
		if k.paths[r.Name] == nil {
			k.paths[r.Name] = &ingressPath{from: r.from}
			k.add(r.GetPlugins(), resource.WhereRoute, "redirect", map[string]any{"uri": to, "ret_code": code}, r.from)
			s.routes = append(s.routes, r)
		}
	}
	if to := i.note("app-root"); to != nil {
		for _, name := range k.namesOf(host) {
			r := hostRoute(host, name, to)
			r.Name, r.Uris, r.Priority = strings.TrimSpace(name+" root"), []string{"/"}, proto.Int32(exactPriority+1)
			add(r, to.text(), 302)
		}
	}
	other, found := strings.CutPrefix(host, "www.")
	if !found {
		other = "www." + host
	}
	if _, taken := k.hosts[other]; i.flag(false, "from-to-www-redirect") && !taken && host != "" && host[0] != '*' {
		r := hostRoute(other, other, i.note("from-to-www-redirect"))
		r.Name, r.Priority = other, proto.Int32(defaultBackendPriority)
		add(r, "$scheme://"+host+"$request_uri", 308)
	}
}

// addSlashRedirect redirects /dir to the path /dir/, as nginx does unless /dir is a path too. A wider path
// would serve it without the access controls of /dir/.
func (k *kubernetes) addSlashRedirect(i ingress, s *kubeService, host string, path *value) {
	text, kind := pathOf(path), path.get("pathType").text()
	dir, found := strings.CutSuffix(text, "/")
	if !found || dir == "" || kind == "Prefix" || kind == "Exact" || !i.forNginx || i.apisix || k.host(host).Regex || !plainPath.MatchString(text) {
		return
	}
	for _, name := range k.namesOf(host) {
		// An exact URI would win over the prefix /dir of another Ingress.
		r := hostRoute(host, name, path)
		r.Name, r.Uris, r.Priority, r.fallback = strings.TrimSpace(name+" "+dir+" redirect"), []string{dir + "*"}, proto.Int32(slashPriority), true
		r.require("uri", "==", dir)
		k.add(r.GetPlugins(), resource.WhereRoute, "redirect", map[string]any{"uri": text, "ret_code": 301.0, "append_query_string": true}, path)
		s.routes = append(s.routes, r)
	}
}

// plainPath matches the paths that need no escaping in a URI or a redirect.
var plainPath = regexp.MustCompile(`^(/[\w.~@-]+)+/$`)
