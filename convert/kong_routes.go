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

type kongRoute struct {
	*value
	name      string
	plugins   kongPlugins
	keepsHost bool
}

func newKongRoute(r *value) *kongRoute {
	route := &kongRoute{value: r, plugins: kongPlugins{}, name: r.get("name").text()}
	if route.name == "" {
		parts := []string{strings.Join(r.get("methods").texts(), ","), strings.Join(r.get("hosts").texts(), ","), strings.Join(r.get("paths").texts(), ",")}
		route.name = cmp.Or(strings.Join(slices.DeleteFunc(parts, func(s string) bool { return s == "" }), " "), "all")
	}
	return route
}

// writeRoute makes a route of the plain paths, and one of each regular expression.
func (k *kong) writeRoute(service *musterv1.Service, s *kongService, r *kongRoute, base string, keeps bool) {
	field := func(name string) *value { return k.field(r.value, "route", name) }
	r.ignore("id", "created_at", "updated_at", "ws_id", "service", "https_redirect_status_code", "regex_priority", "request_buffering", "response_buffering")
	if expression := r.get("expression"); expression != nil {
		k.left(expression, "is not supported; its route is skipped", "write the route with hosts, paths, methods and headers")
		r.plain()
		return
	}
	if snis := r.get("snis"); snis != nil {
		k.left(snis, "is skipped: the route matches requests by their host", "")
		snis.plain()
	}
	r.ignore("sources", "destinations")
	protocols := field("protocols").texts()
	if slices.ContainsFunc(protocols, func(p string) bool { return slices.Contains([]string{"tcp", "tls", "udp", "tls_passthrough"}, p) }) {
		k.left(r.value, "is skipped: routes for TCP, TLS and UDP are not converted", "")
		r.plain()
		return
	}
	one := &musterv1.Route{Name: r.name, Labels: labels(r.get("tags")), Methods: r.get("methods").texts(), Plugins: plugins{}}
	var vars []any
	for _, header := range r.get("headers").members() {
		vars = append(vars, headerCondition(header.name, header.texts()))
	}
	one.Hosts, vars = hosts(r.get("hosts").texts(), vars)
	on := s.auth(r, k.global)
	for _, p := range r.plugins.sorted() {
		if p.name != requestTransformer {
			k.place(one.GetPlugins(), resource.WhereRoute, p, on)
		}
	}
	if len(protocols) > 0 && !slices.Contains(protocols, "http") && !slices.Contains(protocols, "grpc") && one.GetPlugins()["redirect"] == nil {
		k.add(one.GetPlugins(), resource.WhereRoute, "redirect", map[string]any{"http_to_https": true}, r.value)
	}
	if r.keepsHost != keeps && service.GetUpstream() != nil {
		one.Upstream = proto.CloneOf(service.GetUpstream())
		one.Upstream.PassHost, one.Upstream.UpstreamHost = "node", ""
		if r.keepsHost {
			one.Upstream.PassHost = ""
		}
	}

	var texts, expressions []string
	for _, path := range r.get("paths").texts() {
		switch regex, marked := strings.CutPrefix(path, "~"); {
		case marked && k.regexes:
			expressions = append(expressions, regex)
		case !k.regexes && !onlyText.MatchString(path):
			expressions = append(expressions, path)
		case !isText(path):
			expressions = append(expressions, regexp.QuoteMeta(path))
		default:
			texts = append(texts, path)
		}
	}
	if len(texts)+len(expressions) == 0 {
		texts = []string{"/"}
	}
	rewriting := kongRewriting{strip: field("strip_path").is(true), base: base, joined: field("path_handling").text() == "v1"}
	if len(texts) > 0 {
		route := proto.CloneOf(one)
		for _, path := range texts {
			route.Uris = append(route.Uris, path+"*")
		}
		route.Vars = listOf(vars)
		k.finish(service, s, r, route, rewriting.texts(texts))
	}
	for _, expression := range expressions {
		regex, err := withoutGroups(expression)
		if err != nil {
			k.left(r.get("paths"), "the path "+expression+" is skipped: "+err.Error(), "the syntax is RE2, without lookaround and backreferences")
			continue
		}
		route := proto.CloneOf(one)
		uri, condition := uriOf(expression)
		route.Uris = []string{uri}
		all := slices.Clone(vars)
		if condition != "" {
			all = append(all, []any{"uri", "~~", condition})
		}
		route.Vars = listOf(all)
		k.finish(service, s, r, route, rewriting.regex(regex))
	}
}

// finish adds what a request's path and headers become.
func (k *kong) finish(service *musterv1.Service, s *kongService, r *kongRoute, route *musterv1.Route, pair []string) {
	if route.Plugins == nil { // a clone has no empty maps
		route.Plugins = plugins{}
	}
	rewrite := map[string]any{}
	if pair != nil {
		rewrite["regex_uri"] = pair
	}
	from := r.value
	if p := cmp.Or(r.plugins[requestTransformer], s.plugins[requestTransformer], k.global[requestTransformer]); p != nil {
		k.transformRequest(p, rewrite)
		from = p.value
	}
	if len(rewrite) > 0 {
		k.add(route.GetPlugins(), resource.WhereRoute, "proxy-rewrite", rewrite, from)
	}
	if len(route.GetPlugins()) == 0 {
		route.Plugins = nil
	}
	k.route(service, route, r.value)
}

// onlyText matches the paths that were not regular expressions before format 3.0.
var onlyText = regexp.MustCompile(`^[a-zA-Z0-9._~/%-]*$`)

// kongRewriting is how the path that a service gets is made of the request's.
type kongRewriting struct {
	// strip takes the part that matched off.
	strip bool
	// base is the path of the service's address.
	base string
	// joined is path_handling v1: base and path are written one after the other.
	joined bool
}

// texts returns the regular expression and the replacement for a route of prefixes, nil if
// the path stays as it is. The cases are those of Kong's documentation of path_handling.
func (w kongRewriting) texts(paths []string) []string {
	base := strings.TrimSuffix(w.base, "/")
	if !w.strip {
		switch {
		case base == "":
			return nil
		case w.joined || strings.HasSuffix(w.base, "/") || !slices.Contains(paths, "/"):
			return []string{"^/", base + "/"}
		}
		return []string{"^/$|^(/.+)", base + "$1"}
	}
	if slices.Equal(paths, []string{"/"}) {
		w.strip = false
		return w.texts(paths)
	}
	var quoted []string
	slashes := true
	for _, path := range longestFirst(paths) {
		quoted = append(quoted, regexp.QuoteMeta(path))
		slashes = slashes && strings.HasSuffix(path, "/")
	}
	if slashes {
		return []string{"^" + anyOf(quoted), base + "/"}
	}
	return w.regex(anyOf(quoted))
}

// regex is texts for a route of one regular expression without groups.
func (w kongRewriting) regex(regex string) []string {
	if !w.strip {
		return w.texts([]string{"/..."})
	}
	base := strings.TrimSuffix(w.base, "/")
	regex = strings.TrimPrefix(regex, "^")
	switch {
	case strings.HasSuffix(regex, "$") && !strings.HasSuffix(regex, `\$`):
		return []string{"^" + regex, cmp.Or(base, "/")}
	case w.joined && base != "":
		return []string{"^" + regex, w.base}
	case base == "":
		return []string{"^" + regex + "/?(.*)", "/$1"}
	}
	rest, cut := strings.CutPrefix(regex, "/")
	if !cut {
		return []string{"^" + regex + "(/.*)?$", base + "$1"}
	}
	// A path that goes on without a slash gets one: that with which it began.
	return []string{"^/" + rest + "(/.*)?$|^(/)" + rest + "(.+)", base + "$1$2$3"}
}

func longestFirst(paths []string) []string {
	return slices.SortedStableFunc(slices.Values(paths), func(a, b string) int { return len(b) - len(a) })
}

func anyOf(regexes []string) string {
	if len(regexes) == 1 {
		return regexes[0]
	}
	return "(?:" + strings.Join(regexes, "|") + ")"
}
