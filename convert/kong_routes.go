package convert

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/closed"
	"github.com/musterhq/muster/internal/manual"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

type kongRoute struct {
	kongObject
	service *kongService
	// paths are nil for a route that takes no HTTP requests.
	paths     []*kongPath
	keepsHost bool
	httpsOnly bool
	rewriting kongRewriting
}

// readRoute adds a route to a service.
func (k *kong) readRoute(s *kongService, v *value) {
	r := &kongRoute{kongObject: kongObject{value: v, name: v.get("name").text(), plugins: kongPlugins{}}, service: s}
	if r.name == "" {
		parts := []string{strings.Join(v.get("methods").texts(), ","), strings.Join(v.get("hosts").texts(), ","), strings.Join(v.get("paths").texts(), ",")}
		r.name = cmp.Or(strings.Join(slices.DeleteFunc(parts, func(s string) bool { return s == "" }), " "), "all")
	}
	s.routes = append(s.routes, r)
	k.routesByName.add(v, r)
	field := func(name string) *value { return k.field(v, "route", name) }
	v.ignore("id", "created_at", "updated_at", "ws_id", "_comment", "_ignore")
	k.servicesByName.find(v.get("service"))
	v.get("tags").texts()
	field("request_buffering").is(true)
	field("response_buffering").is(true)
	protocols := field("protocols").texts()
	if onlyKongStreams(protocols) {
		k.left(v, "is skipped: routes for TCP, TLS and UDP are not converted", "")
		k.omit(musterv1.Kind_KIND_STREAM_ROUTE, r.name, v)
		v.plain()
		return
	}
	r.httpsOnly = !slices.ContainsFunc(protocols, func(p string) bool { return p == "http" || p == "grpc" || p == "ws" })
	var hint string
	if len(protocols) == 0 {
		r.httpsOnly, hint = !k.oldKong, "it has no `protocols`; for a file of Kong before 3.14, pass --old-kong-defaults"
	}
	if status := field("https_redirect_status_code").number(426); r.httpsOnly && status != 301 && status != 308 {
		k.left(v, "redirects plain HTTP to HTTPS with 301 or 308, where Kong responds with "+formatKongNumber(status), hint)
	}
	r.keepsHost = field("preserve_host").is(false)
	r.rewriting = kongRewriting{strip: field("strip_path").is(true), joined: field("path_handling").text() == "v1"}
	r.paths = k.match(r).split()
	r.refuseUnread("plugins")
}

func isKongStream(protocol string) bool {
	return slices.Contains([]string{"tcp", "tls", "udp", "tls_passthrough"}, protocol)
}

func onlyKongStreams(protocols []string) bool {
	return len(protocols) > 0 && !slices.ContainsFunc(protocols, func(p string) bool { return !isKongStream(p) })
}

// writeRoute makes a route of each path, and copies of it where Kong's order needs them.
func (k *kong) writeRoute(service *musterv1.Service, r *kongRoute, keepsHost bool) {
	template := &musterv1.Route{Name: r.name, Labels: labels(r.get("tags")), Plugins: plugins{}}
	all := k.global.with(r.service.plugins).with(r.plugins)
	k.placeOwn(template.GetPlugins(), resource.WhereRoute, r.value, r.plugins, all)
	if limit := template.GetPlugins()["limit-count"]; limit != nil && (len(r.paths) > 1 || len(r.paths[0].onHosts) > 0) {
		shareCounter(limit, resource.GeneratedID(service.GetName(), r.name))
	}
	if r.httpsOnly && all["redirect"] == nil {
		k.add(template.GetPlugins(), resource.WhereRoute, "redirect", map[string]any{"http_to_https": true}, r.value)
	}
	if r.keepsHost != keepsHost && len(service.GetUpstream().GetNodes()) > 0 {
		template.Upstream = proto.CloneOf(service.GetUpstream())
		template.Upstream.PassHost, template.Upstream.UpstreamHost = r.service.passHost, r.service.hostHeader
		if r.keepsHost {
			passClientHost(template.GetUpstream())
		}
	}
	if r.fault != nil {
		k.closeRoute(template, r.reason, r.fault)
	}
	r.rewriting.base = r.service.base
	for _, p := range r.paths {
		route := proto.CloneOf(template)
		if route.Plugins == nil { // a clone has no empty maps
			route.Plugins = plugins{}
		}
		if p.fault != nil {
			k.closeRoute(route, "a path is not supported, since RE2 has no lookaround and no backreferences: "+p.fault.Error(), cmp.Or(r.get("paths"), r.value))
		} else {
			k.rewriteRequests(route, r.value, all, k.pathChanges(r, p))
			inheritRewrite(service, route)
		}
		if p.needsRegex() && p.regex != "" {
			p.vars = append(p.vars, []any{"uri", "~~", "^" + p.regex})
		}
		route.Hosts, route.Methods, route.Uris, route.Vars = p.hosts, p.methods, append([]string{p.uri}, p.uris...), listOf(p.vars)
		if p.priority != 0 {
			route.Priority = proto.Int32(p.priority)
		}
		if len(route.GetPlugins()) == 0 {
			route.Plugins = nil
		}
		keepRewrittenHost(service, route)
		// Kong prefers the older of two equal routes. Only dumps have the time.
		created, _ := r.get("created_at").asNumber()
		k.ranks[route] = fmt.Sprintf("%020.3f", cmp.Or(created, math.MaxUint32))
		k.route(service, route, r.value)
		p.copies(func(hosts, uris []string) {
			other := proto.CloneOf(route)
			other.Name, other.Hosts, other.Uris = route.GetName()+" on "+hosts[0], hosts, uris
			k.ranks[other] = k.ranks[route]
			k.route(service, other, r.value)
		})
	}
}

// withoutForwardedPaths returns the changes that all routes make. Kong lets no client set these headers, so upstreams trust them.
func withoutForwardedPaths() *requestChanges {
	changes := &requestChanges{}
	changes.headers.remove("X-Forwarded-Prefix")
	changes.headers.remove("X-Forwarded-Path")
	return changes
}

// inheritRewrite moves a route's proxy-rewrite to its service if it makes no other changes than all routes do.
func inheritRewrite(service *musterv1.Service, route *musterv1.Route) {
	const name = "proxy-rewrite"
	common, err := structpb.NewStruct(listsOf(withoutForwardedPaths().config()).(map[string]any))
	if err == nil && proto.Equal(route.GetPlugins()[name], common) {
		service.Plugins[name] = common
		delete(route.GetPlugins(), name)
	}
}

// pathChanges returns how the path changes on the way to the service, and the header that has the
// stripped part.
func (k *kong) pathChanges(r *kongRoute, p *kongPath) *requestChanges {
	changes := withoutForwardedPaths()
	changes.regexURI, changes.pathLost = r.rewriting.of(p), strings.ContainsAny(r.rewriting.base, "?$")
	const header = "X-Forwarded-Prefix"
	switch {
	case !r.rewriting.strip || p.prefix == "/":
	case p.prefix != "" && !strings.Contains(p.prefix, "$"):
		changes.headers.set(header, p.prefix)
	case endsPath(p.regex):
		changes.headers.set(header, "$uri")
	default:
		k.left(cmp.Or(r.get("paths"), r.value), "the upstream gets no "+header+" for a regular expression that does not end with $", "")
	}
	return changes
}

// rewriteRequests adds the one plugin that makes all changes to a route's requests. all are Kong's
// plugins that apply to the route.
func (k *kong) rewriteRequests(route *musterv1.Route, owner *value, all kongPlugins, changes *requestChanges) {
	from, authenticates := owner, len(all.authentication()) > 0
	if authenticates {
		for _, header := range kongIdentityHeaders {
			changes.headers.remove(header)
		}
		if k.files[owner.file].old {
			changes.headers.remove("X-Credential-Username")
		}
	}
	if p := all[requestTransformer]; p != nil {
		if k.usePlugin(owner, p); p.fault != nil { // it may give the upstream credentials, or take headers away that it trusts
			k.close(route.GetPlugins(), resource.WhereRoute, p.name, p.reason, p.fault)
			return
		}
		if k.transformRequest(p, changes); authenticates {
			k.noteIdentityChanges(p)
		}
		from = p.value
	}
	k.addRewrite(route, changes, from)
	if at := changes.headers.lostAuthorization(); at != nil {
		k.closeForAuthorization(route, at)
	}
}

// closeForAuthorization closes a route whose Authorization is lost. The route keeps its other changes, so that the hint is all that it needs.
func (k *kong) closeForAuthorization(route *musterv1.Route, from *value) {
	response := route.GetPlugins()[closed.Plugin]
	switch {
	case closed.Is(route.GetPlugins()):
	case response != nil && response.GetFields()["_meta"] == nil:
		return // no request reaches the upstream
	default:
		k.setClosed(route.GetPlugins(), "its header Authorization was not converted", from)
	}
	hint := "give the route serverless-pre-function with " +
		`{functions: ["return function() ngx.req.set_header('Authorization', VALUE) end"]}, then remove ` + "`mocking`; for Supabase, see " +
		manual.URL("docs/moving/from-kong.md#self-hosted-supabase")
	k.left(from, "its route responds with 503: "+authorizationLost, hint)
}

func (k *kong) addRewrite(route *musterv1.Route, changes *requestChanges, from *value) {
	config := changes.config()
	if len(config) > 0 {
		k.add(route.GetPlugins(), resource.WhereRoute, "proxy-rewrite", config, from)
	}
	// Without its new path a request could reach parts of the upstream that Kong does not expose.
	written := route.GetPlugins()["proxy-rewrite"].GetFields()
	if lost := changes.pathLost || (config["uri"] != nil || config["regex_uri"] != nil) && written["uri"] == nil && written["regex_uri"] == nil; lost && !closed.Is(route.GetPlugins()) {
		k.closeRoute(route, "the path that the upstream gets cannot be converted", from)
	}
}

// kongRewriting is how the path that a service gets is made of the request's.
type kongRewriting struct {
	// strip takes the part that matched off.
	strip bool
	// base is the path of the service's address.
	base string
	// joined is path_handling v1: base and path are written one after the other.
	joined bool
}

// escapedBraces lets a regular expression find literal braces as clients send them.
var escapedBraces = strings.NewReplacer(`\{`, `(?:\{|%7[Bb])`, `\}`, `(?:\}|%7[Dd])`, " ", "%20")

// What follows a stripped part may begin with dots that were no segment before. Kong drops them: else
// /public../admin would reach the upstream as /base/../admin, outside the service's path.
const (
	dots      = `\.{0,2}`
	separator = `(?:` + dots + `(?:/|$))?`
)

// of returns the regular expression and the replacement for a path, nil if requests keep theirs. The
// cases are those of Kong's documentation of path_handling.
func (w kongRewriting) of(p *kongPath) []string {
	base, regex := strings.TrimSuffix(w.base, "/"), p.regex
	if p.prefix != "" {
		regex = escapedBraces.Replace(regex)
	}
	if !w.strip || p.prefix == "/" {
		switch {
		case base == "":
			return nil
		case w.joined || base != w.base:
			return []string{"^/", w.base}
		}
		return []string{"^/$|^(/.+)", base + "$1"}
	}
	rest, rooted := strings.CutPrefix(regex, "/")
	switch {
	case w.joined && base == w.base && base != "":
		return []string{"^" + regex, base}
	case w.joined && !endsPath(regex):
		return []string{"^" + regex + separator, base + "/"}
	case strings.HasSuffix(p.prefix, "/"):
		return []string{"^" + regex, base + "/"}
	case endsPath(regex):
		return []string{"^" + regex, cmp.Or(base, "/")}
	case base == "":
		return []string{"^" + regex + separator + "(.*)", "/$1"}
	case !rooted:
		return []string{"^" + regex + dots + "(/.*)?$", base + "$1"}
	}
	// A path that goes on without a slash gets one: that with which it began.
	return []string{"^/" + rest + dots + "(/.*)?$|^(/)" + rest + "(.+)", base + "$1$2$3"}
}

// endsPath reports whether a regular expression matches up to the end of the path.
func endsPath(regex string) bool {
	return strings.HasSuffix(regex, "$") && !strings.HasSuffix(regex, `\$`)
}

func anyOf(regexes []string) string {
	if len(regexes) == 1 {
		return regexes[0]
	}
	return "(?:" + strings.Join(regexes, "|") + ")"
}
