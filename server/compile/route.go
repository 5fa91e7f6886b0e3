package compile

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	owners "github.com/musterhq/muster/internal/owner"
	"github.com/musterhq/muster/internal/radix"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/wire"
)

// placedRoute is what a compilation keeps of a route.
type placedRoute struct {
	placements []*placement
	// size is the route's part of the compiled size, without its resources and parts.
	size int64
}

// compiledRoute is what a route is compiled to.
type compiledRoute struct {
	placedRoute
	// resources are those of its own clusters.
	resources []Resource
	// parts are what it adds to shared configurations.
	parts []plugin.Part
	// skipped are the problems of the plugins that it is served without.
	skipped resource.Problems
}

// routeCompiler compiles one route of one service.
type routeCompiler struct {
	plugins *plugin.Plugins
	view    state.View
	service *musterv1.Service // reduced, see inherited.go; nil without one
	route   *musterv1.Route
	key     resource.Key
	inheritance

	problems resource.Problems
	warnings resource.Problems
	// resources are those of the route's own cluster.
	resources []Resource
	// clusters are the names of all that it sends requests to.
	clusters []string
	// programs are the parts that any of its variants needs, such as those that deliver code.
	programs []plugin.Part
	// unclear are the requests that its conditions, and those of its plugins, cannot judge.
	unclear map[string]*conditions
	// oneCookie is that of all its conditions.
	oneCookie bool
	// responds is set once a variant has a plugin that responds. The first variant has all plugins.
	responds bool

	// bodyLimit is that of the global rules.
	bodyLimit plugin.GlobalBodyLimit
	// index holds what global rules and consumers say about routes: see established.go.
	index *radix.Tree[part]

	// rejected is why data planes would reject one of the routes that have been placed.
	rejected   error
	acceptance acceptance

	meter *meter
	// size is what has been counted, and expected the size of Envoy routes that are not placed yet.
	size, expected int64
}

func (c *routeCompiler) problem(path, code, message, hint string) {
	c.problems = append(c.problems, resource.Problem{Object: c.key, Path: path, Code: code, Message: message, Hint: hint})
}

// failed reports whether the route has a problem that is not tolerated.
func (c *routeCompiler) failed() bool {
	return slices.ContainsFunc(c.problems, func(p resource.Problem) bool { return !p.Warning })
}

// conditions returns those of the route's conditions that can be compiled.
func (c *routeCompiler) conditions() *conditions {
	conditions := &conditions{oneCookie: c.oneCookie}
	problems := conditions.addRoute(c.route)
	c.noteUnclear(conditions)
	for _, p := range problems {
		p.Object = c.key
		c.problems = append(c.problems, p)
	}
	conditions.onListeners(listenersOf(c.service, c.route))
	return conditions
}

// compile compiles the route. The result is of no use if the route has failed.
func (c *routeCompiler) compile(conditions *conditions) compiledRoute {
	configs := pluginsOf(c.view, c.service, c.route)
	variants := c.variants(c.withoutGRPCBuffering(configs))
	all := variants[0].output
	c.warnings = append(c.warnings, all.Warnings...)
	brought, problems := clustersOf(all, c.meter, c.key, c.hostsOf(c.key))
	c.problems = append(c.problems, problems...)
	reads := slices.Concat(c.checkConditions(configs), c.checkForwarded(configs), c.checkRewrites(configs), c.checkRenaming(configs), c.checkCombinations(configs, all), c.checkCode(configs), c.replaceableLimits(configs))
	c.checkComparisons(configs)
	if c.failed() {
		return compiledRoute{}
	}
	vars, _ := resource.ParseVars(c.route.GetVars())
	c.checkUpgrades(vars, false, all)
	placements := c.place(variants, conditions)
	if err := cmp.Or(c.rejected, c.acceptance.parts(all.Parts)); err != nil {
		c.problems = append(c.problems, rejection(c.key, err))
	}
	// Each route reads the plugins that it inherits, even those that compile to little.
	var inherited int64
	for _, p := range configs {
		switch {
		case p.Origin == c.key:
		case resource.IsInlineCode(p.Name): // it is only passed over: the service has scanned and delivered it
			inherited += int64(proto.Size(p.Config)) / 32
		default:
			inherited += int64(proto.Size(p.Config))
		}
	}
	return compiledRoute{placedRoute{placements, max(c.size, inherited)}, append(c.resources, brought...), slices.Concat(all.Parts, c.programs, reads), all.Skipped}
}

// listenersOf lists the listeners whose requests a route takes, none for all.
func listenersOf(service *musterv1.Service, route *musterv1.Route) []string {
	if ids := route.GetListenerIds(); len(ids) > 0 {
		return ids
	}
	return service.GetListenerIds()
}

// upstreamOf returns the upstream of a service or route: its own, or the shared one that it
// names, whose key is owner then.
func upstreamOf(v state.View, own *musterv1.Upstream, id string) (u *musterv1.Upstream, owner resource.Key) {
	if own != nil || id == "" {
		return own, resource.Key{}
	}
	owner = resource.Key{Kind: musterv1.Kind_KIND_UPSTREAM, ID: id}
	if e, found := v.Get(owner); found {
		u = e.Served().GetUpstream()
	}
	return u, owner
}

// pluginsOf lists the plugins that act on a route. Its own replace those of the same names of
// its plugin config, and these the service's.
func pluginsOf(v state.View, service *musterv1.Service, route *musterv1.Route) []plugin.Configured {
	all := plugin.Merge(service, route)
	key := resource.Key{Kind: musterv1.Kind_KIND_PLUGIN_CONFIG, ID: route.GetPluginConfigId()}
	e, found := v.Get(key)
	if !found {
		return all
	}
	shared := plugin.Of(key, resource.WhereRoute, e.Served().GetPluginConfig().GetPlugins())
	shared = slices.DeleteFunc(shared, func(c plugin.Configured) bool { return route.GetPlugins()[c.Name] != nil })
	all = slices.DeleteFunc(all, func(c plugin.Configured) bool {
		return slices.ContainsFunc(shared, func(s plugin.Configured) bool { return s.Name == c.Name })
	})
	return append(all, shared...)
}

// upstream finds where the route goes. A route whose connect timeout differs from that of the
// upstream of its service, or of a shared one, has a copy of the cluster, for in Envoy that
// timeout belongs to the cluster. So has one with plugins that count what happens there.
func (c *routeCompiler) upstream(output *plugin.Output) (*routeUpstream, string, []Resource) {
	c.responds = c.responds || output.Aborts || output.NewStatus || len(output.Answers) > 0
	if output.Answered() {
		return noUpstream(), "", nil
	}
	up, owner := c.ownUpstream()
	cluster, path := "", "upstream"
	switch {
	case up != nil && owner.ID == "":
		owner = c.key
	case up == nil:
		up, owner = c.inheritedUpstream()
		if up == nil && (output.NewStatus || len(output.Answers) > 0) {
			// API7's answer without an upstream, which response-rewrite may change.
			output.Answers = append(output.Answers, plugin.Answer{Status: 503})
			return noUpstream(), "", nil
		}
		if up == nil {
			c.checkWithoutUpstream(output)
			return noUpstream(), missingCluster, nil
		}
		if owner.ID == "" {
			owner, cluster = resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: c.service.GetId()}, serviceCluster(c.service.GetId())
		}
	}
	if owner.Kind == musterv1.Kind_KIND_UPSTREAM {
		cluster, path = upstreamCluster(owner.ID), ""
	}
	c.checkUpstream(up, owner, path, output)
	c.checkReadTimeout(up.Upstream, owner, path)
	if output.Tuning.Cookie != nil && (up.GetType() != "chash" || up.GetHashOn() != "cookie") {
		c.problem("plugins.affinity-cookie", resource.CodeConflict, "the upstream does not choose its nodes by a cookie", "give it type: chash, hash_on: cookie, and the cookie's name as key")
	}
	connect := seconds(c.route.GetTimeout().GetConnect(), connectTimeout(up.Upstream))
	tuning := output.Tuning
	if cluster != "" && connect == connectTimeout(up.Upstream) && tuning == (plugin.Tuning{}) {
		return up, cluster, nil
	}
	resources, problems := clusterOf(routeCluster(c.route.GetId()), path, c.withNodes(up, owner), connect, tuning, c.hostsOf(owner)...)
	for _, p := range problems {
		p.Object = owner
		c.problems = append(c.problems, p)
	}
	return up, routeCluster(c.route.GetId()), resources
}

// hostsOf returns the hosts of the route or of its service, whichever is given. A shared upstream has none.
func (c *routeCompiler) hostsOf(object resource.Key) []string {
	switch {
	case object.Kind == musterv1.Kind_KIND_UPSTREAM:
		return nil
	case object.Kind == musterv1.Kind_KIND_ROUTE && len(c.route.GetHosts()) > 0:
		return c.route.GetHosts()
	}
	return c.service.GetHosts()
}

// checkWithoutUpstream refuses a route without an upstream, unless a plugin responds. The other requests get 503.
func (c *routeCompiler) checkWithoutUpstream(output *plugin.Output) {
	answersAll := output.Preflight != "" && slices.Equal(c.route.GetMethods(), []string{"OPTIONS"})
	if !answersAll && !c.responds {
		c.problem("", resource.CodeRequired, "neither the route nor its service has an upstream", "give one of them an upstream with nodes")
	}
}

func (c *routeCompiler) enablesWebSockets() bool {
	return c.route.GetEnableWebsocket() || c.route.EnableWebsocket == nil && c.service.GetEnableWebsocket()
}

// template is the Route without what depends on the URI.
func (c *routeCompiler) template(up *routeUpstream, cluster string, o *plugin.Output) *routev3.Route {
	if cluster != "" && cluster != missingCluster {
		c.clusters = append(c.clusters, cluster)
	}
	action := &routev3.RouteAction{
		ClusterSpecifier: &routev3.RouteAction_Cluster{Cluster: cluster},
		Timeout:          durationpb.New(seconds(cmp.Or(c.route.GetTimeout().GetTotal(), up.GetTimeout().GetTotal()), 0)),
		RateLimits:       o.RateLimits,

		RequestMirrorPolicies: o.Mirrors,
	}
	limitIdle(action, up, c.idleTimeout(up.Upstream))
	switch {
	case o.Rewrite.Host != "" && !choosesHost(up.Upstream):
		action.HostRewriteSpecifier = &routev3.RouteAction_HostRewriteLiteral{HostRewriteLiteral: o.Rewrite.Host}
	case up.GetPassHost() == "rewrite":
		action.HostRewriteSpecifier = &routev3.RouteAction_HostRewriteLiteral{HostRewriteLiteral: up.GetUpstreamHost()}
	case up.GetPassHost() == "node":
		action.HostRewriteSpecifier = &routev3.RouteAction_AutoHostRewrite{AutoHostRewrite: wrapperspb.Bool(true)}
	}
	if c.enablesWebSockets() {
		action.UpgradeConfigs = []*routev3.RouteAction_UpgradeConfig{{UpgradeType: "websocket"}}
	}
	var tracing *routev3.Tracing
	if len(o.Attributes) > 0 {
		tracing = &routev3.Tracing{CustomTags: o.Attributes}
	}
	caller, private := c.hashCaller(up.Upstream), slices.Clone(o.PrivateHeaders)
	if caller != nil { // a route removes headers before it adds any
		private = slices.DeleteFunc(private, func(name string) bool { return name == wire.UserHeader })
	}
	return &routev3.Route{
		Name:                   cmp.Or(c.route.GetName(), c.route.GetId()), // for people: logs show it
		Tracing:                tracing,
		Action:                 &routev3.Route_Route{Route: action},
		Metadata:               routeMetadata(c.service, c.route, o.Metadata),
		TypedPerFilterConfig:   o.PerFilter,
		RequestBodyBufferLimit: bodyBufferOf(up, o.BodyBuffer),
		RequestHeadersToAdd:    slices.Concat(retriesHeader(up), caller, o.RequestHeaders),
		RequestHeadersToRemove: private,
		ResponseHeadersToAdd:   o.ResponseHeaders,
	}
}

// choosesHost reports whether an upstream replaces the request's Host.
func choosesHost(u *musterv1.Upstream) bool {
	return u.GetPassHost() == "rewrite" || u.GetPassHost() == "node"
}

// answers are the routes that answer a route's requests in place of its upstream.
func (c *routeCompiler) answers(route *routev3.Route, p pattern, list []plugin.Answer, origins *plugin.Origins) []*routev3.Route {
	var out []*routev3.Route
	for _, a := range list {
		c.expect(route)
		one := proto.CloneOf(route)
		one.Match.Headers = append(one.Match.Headers, a.Match...)
		plugin.DropBodyLimit(one.TypedPerFilterConfig)
		c.markNoChallenges(one, p)
		c.markRedirect(one, a)
		c.markResponding(one)
		if a.Filters != nil {
			one.TypedPerFilterConfig = a.Filters
			delete(one.GetMetadata().GetFilterMetadata(), wire.CSRF) // its script needs no entry in the filters
		}
		if a.Path != "" {
			one.Match.Headers = append(one.Match.Headers, c.pathWith(a.Path, "plugins.redirect.regex_uri[0]")...)
		}
		if a.Redirect != nil {
			one.Action = &routev3.Route_Redirect{Redirect: a.Redirect}
			out = append(out, forOrigins(one, origins)...)
			continue
		}
		response := &routev3.DirectResponseAction{Status: a.Status}
		if a.Body != "" {
			response.Body = &corev3.DataSource{Specifier: &corev3.DataSource_InlineString{InlineString: a.Body}}
		}
		one.Action = &routev3.Route_DirectResponse{DirectResponse: response}
		for _, name := range slices.Sorted(maps.Keys(a.Headers)) {
			if a.Headers[name] == "" {
				one.ResponseHeadersToRemove = append(one.ResponseHeadersToRemove, name)
				continue
			}
			one.ResponseHeadersToAdd = append(one.ResponseHeadersToAdd, headerOption(name, a.Headers[name], corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD))
		}
		out = append(out, forOrigins(one, origins)...)
	}
	return out
}

// forOrigins returns a route that answers itself, after a copy with CORS headers for the allowed
// origins, if any. Envoy's cors filter ignores such routes.
func forOrigins(route *routev3.Route, origins *plugin.Origins) []*routev3.Route {
	if origins == nil {
		return []*routev3.Route{route}
	}
	allowed := proto.CloneOf(route)
	allowed.Match.Headers = append(allowed.Match.Headers, origins.Match)
	allowed.ResponseHeadersToAdd = append(allowed.ResponseHeadersToAdd, origins.Headers...)
	return []*routev3.Route{allowed, route}
}

// preflight is the route for preflight requests to a route with conditions, which they need
// not meet.
func preflight(route *routev3.Route, o *plugin.Output, p pattern, conditions *conditions) *routev3.Route {
	before := &routev3.Route{
		Name:                 route.Name,
		Match:                p.match(),
		Action:               notFoundAction(), // the filter answers every one
		Metadata:             route.Metadata,
		TypedPerFilterConfig: map[string]*anypb.Any{o.Preflight: route.TypedPerFilterConfig[o.Preflight]},
	}
	if o.PreflightHeaders != "" {
		before.TypedPerFilterConfig[o.PreflightHeaders] = o.PerFilter[o.PreflightHeaders]
	}
	conditions.preflight().apply(before.Match)
	return before
}

// guard refuses requests that only an upstream that ignores parameters in paths would take
// for the route's. They would bypass the route's plugins.
func guard(p pattern, conditions *conditions) *routev3.Route {
	r := &routev3.Route{Match: &routev3.RouteMatch{PathSpecifier: &routev3.RouteMatch_Prefix{Prefix: "/"}}, Action: badRequest()}
	conditions.apply(r.Match)
	r.Match.Headers = append(slices.Clone(r.Match.Headers), &routev3.HeaderMatcher{
		Name: wire.PathHeader, HeaderMatchSpecifier: &routev3.HeaderMatcher_StringMatch{StringMatch: p.text()},
	})
	return r
}

// idleTimeout is how long a request may be idle in both directions, Envoy's nearest to
// nginx's send and read timeouts.
func (c *routeCompiler) idleTimeout(up *musterv1.Upstream) time.Duration {
	t, fallback := c.route.GetTimeout(), up.GetTimeout()
	send := seconds(t.GetSend(), seconds(fallback.GetSend(), defaultTimeout))
	read := seconds(t.GetRead(), seconds(fallback.GetRead(), defaultTimeout))
	return max(send, read)
}

// hosts returns the hosts of the route, "" for all.
func (c *routeCompiler) hosts() []string {
	if hosts := c.route.GetHosts(); len(hosts) > 0 {
		return hosts
	}
	if hosts := c.service.GetHosts(); len(hosts) > 0 {
		return hosts
	}
	return []string{""}
}

// place makes a placement of each host and URI.
func (c *routeCompiler) place(variants []variant, conditions *conditions) []*placement {
	all := variants[0].output
	choices := conditions.each()
	once := len(c.route.GetUris()) == 1 && len(choices) == 1 && len(variants) == 1 && len(variants[0].list) == 1
	var placements []*placement
	for i, uri := range c.route.GetUris() {
		p := parsePattern(trimmedPrefix(c.service), uri)
		c.expected = 0
		var routes []*routev3.Route
		var problem string
		for _, one := range choices {
			for _, v := range variants {
				more, found := c.routes(v.list, p, one, v.output, once)
				routes, problem = append(routes, more...), cmp.Or(problem, found)
			}
		}
		if problem != "" {
			c.problem(fmt.Sprintf("uris[%d]", i), resource.CodeUnsupported, problem, "")
			continue
		}
		first := routes[0]
		routes = append(c.unclearRoutes(p), routes...)
		for _, one := range slices.Concat(choices, c.unclearConditions()) {
			if all.Guards && p != (pattern{literal: "/"}) {
				routes = append(routes, guard(p, one))
			}
		}
		for _, one := range choices {
			if conditions.n > 0 && all.Preflight != "" {
				routes = append(routes, c.markPreflights(preflight(first, all, p, one)))
			}
		}
		placements = append(placements, c.placed(c.hosts(), p, priorityOf(c.route), conditions, routes)...)
	}
	return distinct(placements)
}

// placed returns the placements of the routes of one URI, one for each host.
func (c *routeCompiler) placed(hosts []string, p pattern, priority int64, conditions *conditions, routes []*routev3.Route) []*placement {
	var service resource.Key
	if c.service != nil {
		service = resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: c.service.GetId()}
	}
	routes = c.spelled(routes)
	for _, route := range routes {
		if route.GetRoute() == nil {
			route.TypedPerFilterConfig = plugin.WithoutWindows(route.GetTypedPerFilterConfig())
		}
	}
	c.markFilters(routes)
	body := encodedRoutes(routes...)
	if c.rejected == nil {
		c.rejected = c.acceptance.routes(routes, body)
	}
	order := orderOf(p, priority, conditions.n, c.route.GetId())
	c.count(len(body) + routeOverhead*len(routes))
	c.count(len(hosts) * (placementOverhead + 2*len(order)))
	placements := make([]*placement, len(hosts))
	for i, h := range hosts {
		one := &placement{
			order: order, pattern: p, conditional: conditions.n > 0 || p.parameters != "", body: body,
			tier: tierOf(h), route: c.key, service: service, owner: c.route.GetLabels()[owners.Label],
		}
		if isWildcard(one.tier) {
			one.open = openBody(routes, one.tier)
			c.count(len(one.open))
		}
		placements[i] = one
	}
	return placements
}

// distinct keeps the first of the placements that have the same tier and order.
func distinct(placements []*placement) []*placement {
	seen := map[[2]string]bool{}
	return slices.DeleteFunc(placements, func(p *placement) bool {
		at := [2]string{p.tier, p.order}
		again := seen[at]
		seen[at] = true
		return again
	})
}

// routes are those of one URI: answers in place of the upstream's, then the alternatives. It
// returns a problem, if any.
//
// The alternatives are good for other URIs afterwards unless once.
func (c *routeCompiler) routes(list []alternative, p pattern, conditions *conditions, output *plugin.Output, once bool) ([]*routev3.Route, string) {
	var routes []*routev3.Route
	rewritings := c.rewritings(output.Rewrite, p)
	for _, a := range list {
		for _, r := range rewritings {
			route := a.route
			if !once || len(rewritings) > 1 {
				route = proto.CloneOf(route)
			}
			if problem := c.match(route, p, conditions, r.Rewrite); problem != "" {
				return nil, problem
			}
			c.markForwarding(route, output, r.Rewrite)
			if output.ReplacesBody {
				c.markNoChallenges(route, p)
			}
			a.apply(route.Match)
			route.Match.Headers = slices.Concat(route.Match.Headers, r.when)
			c.expect(route)
			routes = append(append(routes, unbuffered(route, output)...), route)
		}
	}
	last := routes[len(routes)-1]
	before := append(c.tooLarge(last, p, output), c.answers(last, p, output.Answers, output.Origins)...)
	if output.Answered() {
		return before, ""
	}
	if output.Rewrite.Original {
		routes = c.onlyForGateways(routes, p, output)
	}
	return append(before, routes...), ""
}

// rewriting is how some requests are rewritten: those with all these headers.
type rewriting struct {
	plugin.Rewrite
	when []*routev3.HeaderMatcher
}

// rewritings lists the ways of rewriting a path, the first that fits first.
func (c *routeCompiler) rewritings(r plugin.Rewrite, p pattern) []rewriting {
	if len(r.Regexes) < 2 || r.Path != "" {
		return []rewriting{{Rewrite: r}}
	}
	var out []rewriting
	for i, one := range r.Regexes {
		only := r
		only.Regexes = r.Regexes[i : i+1]
		switch {
		case !p.exact:
			out = append(out, rewriting{only, c.pathWith(one.Pattern, fmt.Sprintf("plugins.proxy-rewrite.regex_uri[%d]", 2*i))})
		case regexp.MustCompile(one.Pattern).MatchString(p.literal):
			return []rewriting{{Rewrite: only}}
		}
	}
	r.Regexes = nil
	return append(out, rewriting{Rewrite: r})
}

// pathWith matches paths in which a regular expression finds something.
func (c *routeCompiler) pathWith(regex, field string) []*routev3.HeaderMatcher {
	when := &conditions{}
	if problem := when.addPath(matcher{regex: regex}, false, field); problem != nil {
		c.problem(problem.Path, problem.Code, problem.Message, problem.Hint)
	}
	return when.headers
}

// openBody encodes routes for the catch-all, where they match the host.
func openBody(routes []*routev3.Route, l tier) []byte {
	open := make([]*routev3.Route, len(routes))
	for i, r := range routes {
		open[i] = proto.CloneOf(r)
		open[i].Match.Headers = append(open[i].Match.Headers, &routev3.HeaderMatcher{
			Name:                 ":authority",
			HeaderMatchSpecifier: &routev3.HeaderMatcher_StringMatch{StringMatch: hostOf(l)},
		})
	}
	return encodedRoutes(open...)
}

// match sets what depends on the URI: the match and the new path. It returns a problem, if
// any.
func (c *routeCompiler) match(route *routev3.Route, p pattern, conditions *conditions, rewrite plugin.Rewrite) string {
	route.Match = p.match()
	if route.Match.GetPath() == "/" { // Envoy merges a path of nothing but slashes into two
		route.Match.PathSpecifier = &routev3.RouteMatch_SafeRegex{SafeRegex: &matcherv3.RegexMatcher{Regex: "//?"}}
	}
	conditions.apply(route.Match)
	if traced := route.GetMetadata().GetFilterMetadata()[wire.TraceMetadata]; traced != nil {
		traced.Fields[wire.TraceURI] = structpb.NewStringValue(p.String())
	}
	action := route.GetRoute()
	defer func() {
		if action.GetPrefixRewrite() != "" || action.GetRegexRewrite() != nil || rewrite.Computed || rewrite.ByCode {
			if route.TypedPerFilterConfig == nil {
				route.TypedPerFilterConfig = map[string]*anypb.Any{}
			}
			route.TypedPerFilterConfig[wire.PathFilter] = packed(&routev3.FilterConfig{Config: &anypb.Any{}})
			c.markNoChallenges(route, p)
		}
	}()
	strip := ""
	if c.service != nil && (c.service.StripPathPrefix == nil || c.service.GetStripPathPrefix()) {
		strip = trimmedPrefix(c.service)
	}
	regexRewrite := func(regex, substitution string) {
		action.RegexRewrite = &matcherv3.RegexMatchAndSubstitute{
			Pattern: &matcherv3.RegexMatcher{Regex: regex}, Substitution: substitution,
		}
	}
	switch {
	case rewrite.ByCode && (strip != "" || rewrite.ChangesPath() || rewrite.Original):
		return "code that sets the path cannot be combined with a stripped path prefix, or with a proxy-rewrite of the path"
	case rewrite.Computed && (rewrite.Path != "" || strip == ""):
	case rewrite.Path != "" && p.exact:
		action.PrefixRewrite = rewrite.Path
	case rewrite.Path != "":
		regexRewrite("^(?s:.*)$", strings.ReplaceAll(rewrite.Path, `\`, `\\`))
	case rewrite.Computed, len(rewrite.Regexes) > 0 && strip != "":
		return "a stripped path prefix cannot be combined with proxy-rewrite's regex_uri"
	case len(rewrite.Regexes) > 0 && rewrite.Original: // the lighter forms suit only the normalized path
		regexRewrite(rewrite.Regexes[0].Shortest())
	case len(rewrite.Regexes) > 0 && p.exact:
		action.PrefixRewrite = rewrite.Regexes[0].Rewritten(p.literal)
	case len(rewrite.Regexes) > 0:
		if action.PrefixRewrite = rewrite.Regexes[0].NewPrefix(route.Match.GetPrefix()); action.PrefixRewrite == "" {
			regexRewrite(rewrite.Regexes[0].Shortest())
		}
	case strip == "":
	case rewrite.Original, !p.exact && (p.parameters != "" || hasSpellings(p.literal)):
		regexRewrite("^"+spellings(strip), "")
	default:
		action.PrefixRewrite = p.literal[len(strip):]
	}
	return ""
}

// trimmedPrefix is the service's path_prefix without a slash at its end.
func trimmedPrefix(s *musterv1.Service) string {
	return strings.TrimRight(requestPath(s.GetPathPrefix()), "/")
}
