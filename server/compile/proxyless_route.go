package compile

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"iter"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/wire"
)

// grpcCompiler compiles one service for gRPC clients. What they cannot honour
// becomes a warning: a route of which they cannot honour a condition is left
// out, for without it the route would take calls that are not its own.
type grpcCompiler struct {
	plugins  *plugin.Plugins
	view     state.View
	service  *state.Entry
	warnings resource.Problems
	// obstacles returns what keeps a route from being compiled at all.
	obstacles func(*musterv1.Service, *musterv1.Route) resource.Problems
	// clusters are those of the service and of each of its routes, by owner.
	clusters map[resource.Key][]Resource
	// actions are the upstreams that were compiled, by the name of their cluster;
	// nil for one that cannot be.
	actions map[string]*routev3.RouteAction
	meter   *meter
	// upstreams records the compilations of upstreams, and user is the id of the route that asks for them; "" for the service.
	upstreams grpcUpstreams
	user      string
	// hasFaults is set once a route has a fault.
	hasFaults bool
	// closed is set if the plugins of the route being compiled cannot be expressed.
	closed bool
	// quiet leaves out the warnings about the settings of upstreams.
	quiet bool
	// unused is set while it compiles the upstreams that no call reaches.
	unused bool
	// merged holds the results of beginningWith by its arguments, "" for a failure.
	merged map[[3]string]string
}

// grpcUpstreams is what the compilation of a service got from its upstreams.
type grpcUpstreams struct {
	// firstUsers are the ids of the routes for which an upstream was compiled, in order. These routes alone yield all clusters of the service.
	firstUsers []string
	// digest covers the action and the warnings of each upstream.
	digest [sha256.Size]byte
}

// add records an upstream that was compiled for a route. action is nil if that has failed.
func (all *grpcUpstreams) add(route string, u *grpcUpstream, action *routev3.RouteAction) {
	if at, found := slices.BinarySearch(all.firstUsers, route); !found && route != "" {
		all.firstUsers = slices.Insert(all.firstUsers, at, route)
	}
	all.digest = sha256.Sum256(fmt.Appendf(all.digest[:], "%q %q %#v", u.name, marshal(action), u.warnings))
}

// grpcCompiler begins the compilation of a service.
func (t *txn) grpcCompiler(service *state.Entry) *grpcCompiler {
	c := &grpcCompiler{
		plugins: t.plugins, view: t.view, service: service, obstacles: t.routeObstacles, meter: t.meter,
		actions: map[string]*routev3.RouteAction{}, clusters: map[resource.Key][]Resource{}, merged: map[[3]string]string{},
	}
	c.refusePlugins(service)
	return c
}

// grpcRoute is a compiled route and what it is sorted by.
type grpcRoute struct {
	order string
	index int // of several that stand for one
	route *routev3.Route
}

func (c *grpcCompiler) warn(object resource.Key, path, message, hint string) {
	c.warnings = append(c.warnings, resource.Problem{Object: object, Path: path, Code: resource.CodeUnsupported, Message: message, Hint: hint})
}

// compile returns the service's Listener and RouteConfiguration, given its routes by id.
func (c *grpcCompiler) compile(all iter.Seq[*state.Entry]) []Resource {
	s := c.service.Served().GetService()
	name := grpcPrefix + serviceCluster(s.GetId())
	origins := []resource.Key{c.service.Key}
	var routes []grpcRoute
	for e := range all {
		c.clusters[e.Key], c.user = nil, e.Key.ID
		if enabled(e.Served().GetRoute().Status) {
			origins = append(origins, e.Key)
			routes = append(routes, c.route(e)...)
		}
	}
	// Unused upstreams keep their clusters, because a rollback would restore them as they were: see grpcListener.
	c.quiet, c.unused, c.user = true, true, ""
	c.action(c.service, 0)
	for e := range all {
		c.user = e.Key.ID
		c.action(e, 0)
	}
	host := &routev3.VirtualHost{Name: s.GetId(), Domains: []string{"*"}}
	slices.SortFunc(routes, func(a, b grpcRoute) int {
		return cmp.Or(strings.Compare(a.order, b.order), cmp.Compare(a.index, b.index))
	})
	for _, r := range routes {
		host.Routes = append(host.Routes, r.route)
	}
	if len(host.Routes) == 0 {
		c.warn(c.service.Key, "", "no route can match a call: all calls fail with UNAVAILABLE", "add a route, for example for /*")
		host.Routes = []*routev3.Route{{
			Match:  &routev3.RouteMatch{PathSpecifier: &routev3.RouteMatch_Prefix{}},
			Action: &routev3.Route_Route{Route: &routev3.RouteAction{ClusterSpecifier: &routev3.RouteAction_Cluster{Cluster: grpcNone}}},
		}}
	}
	return []Resource{
		{Key: Key{wire.ListenerType, s.GetId()}, Origins: origins[:1], Body: marshal(grpcListener(s.GetId(), name, c.service.Created, c.hasFaults))},
		{Key: Key{wire.RouteConfigurationType, name}, Origins: origins, Body: marshal(&routev3.RouteConfiguration{Name: name, VirtualHosts: []*routev3.VirtualHost{host}})},
	}
}

// route compiles one route. The calls of one that cannot be compiled fail with UNAVAILABLE.
func (c *grpcCompiler) route(e *state.Entry) []grpcRoute {
	r, s := e.Served().GetRoute(), c.service.Served().GetService()
	all := &conditions{proxyless: true}
	problems := all.addRoute(r)
	configs := pluginsOf(c.view, s, r)
	output, wrong := c.plugins.Compile(e.Key, configs)
	obstacles := c.obstacles(s, r)
	if len(obstacles) > 0 && obstacles[0].Object == e.Key {
		all.n = unknownConditions
	}
	problems, _ = slices.Concat(obstacles, problems, wrong).Warnings()
	c.refusePlugins(e)
	if shared, found := c.view.Get(resource.Key{Kind: musterv1.Kind_KIND_PLUGIN_CONFIG, ID: r.GetPluginConfigId()}); found {
		c.refusePlugins(shared)
	}
	if len(r.GetHosts()) > 0 && !slices.Contains(r.GetHosts(), "*") {
		c.warn(e.Key, "hosts", "a proxyless gRPC client ignores hosts: it addresses the service by name", "")
	}
	whens := c.conditions(e.Key, r, all)
	if len(whens) == 0 {
		return nil
	}
	c.closed = false
	targets, faults := c.targets(e, configs, output.Splits), c.faults(e.Key, configs)
	none := func(message string) *routev3.RouteAction {
		c.warn(e.Key, "", message+": its calls fail with UNAVAILABLE", "")
		return &routev3.RouteAction{ClusterSpecifier: &routev3.RouteAction_Cluster{Cluster: grpcNone}}
	}
	const broken = "the route or its upstream cannot be compiled"
	switch ways := len(targets) * len(faults); {
	case len(problems) > 0:
		targets, faults = []grpcTarget{{action: none(broken)}}, []grpcFault{{}}
	case c.closed || ways > 1 && ways*len(whens) > maxGRPCRoutes:
		targets, faults = []grpcTarget{{action: none("the conditions of its plugins are invalid, or have too many alternatives for gRPC clients")}}, []grpcFault{{}}
	}
	for i, t := range targets {
		switch {
		case t.action == nil && output.Answered():
			return nil // gateways respond themselves, and the route needs no upstream
		case t.action == nil:
			targets[i].action = none(broken)
		case t.action.GetCluster() != grpcNone:
			c.timeouts(e.Key, t.action, r)
		}
	}
	return c.place(e, all.n, whens, faults, targets)
}

// place makes the routes for each URI of a route with n conditions.
func (c *grpcCompiler) place(e *state.Entry, n int, whens []grpcWhen, faults []grpcFault, targets []grpcTarget) (out []grpcRoute) {
	r, s := e.Served().GetRoute(), c.service.Served().GetService()
	// A client calls what the node serves: the path after the rewrite.
	prefixed, stripped := s, ""
	if s.StripPathPrefix == nil || s.GetStripPathPrefix() {
		prefixed, stripped = nil, trimmedPrefix(s)
	}
	seen := map[string]bool{}
	for _, uri := range r.GetUris() {
		p, priority := coveringPattern(prefixed, r, uri)
		if p.parameters != "" && len(p.regex()) > maxGRPCRegex {
			c.warn(e.Key, "uris", "gRPC clients cannot match path parameters: the URI "+uri+" is omitted", "")
			continue
		}
		order := orderOf(p, priority, n, r.GetId())
		if seen[order] {
			continue
		}
		seen[order] = true
		for _, when := range whens {
			for _, f := range faults {
				for _, t := range targets {
					c.meter.expect(e.Key, 0) // a combination may take long and yield no route
					all := when.and(t.when).and(f.when)
					for _, m := range pathMatches(p, stripped, all.paths) {
						m.Headers, m.RuntimeFraction = all.headers, t.fraction
						route := &routev3.Route{Name: r.GetId(), Match: m, Action: &routev3.Route_Route{Route: t.action}, TypedPerFilterConfig: f.filters}
						c.meter.planMessage(e.Key, route)
						out = append(out, grpcRoute{order, len(out), route})
					}
				}
			}
		}
	}
	return out
}

// grpcRules returns a compiler with the warnings about the plugins of all global rules.
func (t *txn) grpcRules() *grpcCompiler {
	c := &grpcCompiler{}
	for e := range t.view.All(musterv1.Kind_KIND_GLOBAL_RULE) {
		c.refusePlugins(e)
	}
	return c
}

// action compiles the route's upstream, or the service's once for all its routes. limit bounds the route's concurrent
// calls unless it is 0. e may be the service itself.
func (c *grpcCompiler) action(e *state.Entry, limit uint32) *routev3.RouteAction {
	r, s := e.Served().GetRoute(), c.service.Served().GetService()
	u := &grpcUpstream{name: grpcPrefix + routeCluster(e.Key.ID), owner: e, origins: []resource.Key{e.Key, c.service.Key}, most: limit, marker: e.Revision}
	// A shared upstream is compiled as if it stood in the service or route.
	holder := e.Key
	if u.Upstream, u.at = upstreamOf(c.view, r.GetUpstream(), r.GetUpstreamId()); u.Upstream == nil {
		holder = c.service.Key
		u.Upstream, u.at = upstreamOf(c.view, s.GetUpstream(), s.GetUpstreamId())
	}
	if u.at.ID == "" {
		u.at, u.path = holder, "upstream"
	}
	switch {
	case limit > 0: // a client counts by cluster, so the route has its own
		u.marker = c.pluginsRevision(e)
	case holder == c.service.Key:
		u.name, u.owner, u.origins, u.marker = grpcPrefix+serviceCluster(holder.ID), c.service, []resource.Key{holder}, c.service.Created
	}
	return c.actionOf(u)
}

// pluginsRevision is the last revision that may have changed the plugins of a route.
func (c *grpcCompiler) pluginsRevision(e *state.Entry) uint64 {
	last := max(e.Revision, c.service.Revision)
	if shared, found := c.view.Get(resource.Key{Kind: musterv1.Kind_KIND_PLUGIN_CONFIG, ID: e.Served().GetRoute().GetPluginConfigId()}); found {
		last = max(last, shared.Revision)
	}
	return last
}

// actionOf compiles an upstream unless that is done. The result is the caller's own, and nil if there is no such upstream
// or it cannot be compiled.
func (c *grpcCompiler) actionOf(u *grpcUpstream) *routev3.RouteAction {
	if u.Upstream == nil {
		return nil
	}
	action, done := c.actions[u.name]
	if !done {
		// Gateways do not get it either.
		if _, problems := clusterOf(u.name, "upstream", u.Upstream, connectTimeout(u.Upstream), plugin.Tuning{}); len(problems) == 0 {
			clusters := u.compile()
			c.meter.planResources(u.owner.Key, clusters)
			c.clusters[u.owner.Key] = append(c.clusters[u.owner.Key], clusters...)
			if !c.quiet {
				c.warnings = append(c.warnings, u.warnings...)
			}
			if followsRegistry(u.Upstream) && !c.unused { // also if quiet, because no call succeeds
				c.warnings = append(c.warnings, u.problem("discovery_type", "a proxyless gRPC client cannot follow a service registry: it gets no nodes, and its calls fail", "list nodes, or send its calls through a gateway"))
			}
			action = u.action
		}
		c.actions[u.name] = action
		c.upstreams.add(c.user, u, action)
	}
	if action == nil {
		return nil
	}
	return &routev3.RouteAction{ClusterSpecifier: action.ClusterSpecifier, HashPolicy: action.HashPolicy, RetryPolicy: action.RetryPolicy, MaxStreamDuration: action.MaxStreamDuration}
}

// timeouts sets the route's own.
func (c *grpcCompiler) timeouts(key resource.Key, action *routev3.RouteAction, r *musterv1.Route) {
	u := &grpcUpstream{at: key}
	u.timeout("timeout", r.GetTimeout())
	c.warnings = append(c.warnings, u.warnings...)
	if u.limit != nil {
		action.MaxStreamDuration = u.limit
	}
}

// timeout turns a timeout that was set into the limit of the whole call, which is
// the only one that gRPC has.
func (u *grpcUpstream) timeout(path string, t *musterv1.Timeout) {
	if t.GetConnect() > 0 {
		u.warn(path+".connect", "gRPC uses its own connect timeout", "")
	}
	if t.GetSend() > 0 {
		u.warn(path+".send", "gRPC has no send timeout", "")
	}
	if t.GetRead() > 0 {
		u.warn(path+".read", "in gRPC it limits the whole call, including streams", "")
		u.limit = &routev3.RouteAction_MaxStreamDuration{MaxStreamDuration: durationpb.New(seconds(t.GetRead(), defaultTimeout))}
	}
	if t.GetTotal() > 0 {
		u.limit = &routev3.RouteAction_MaxStreamDuration{MaxStreamDuration: durationpb.New(seconds(t.GetTotal(), defaultTimeout))}
	}
}

// retries sets how often another try is made. By itself gRPC tries again, on
// another connection, what surely did not reach a server, which is what gateways
// do by default. More is asked for explicitly.
func (u *grpcUpstream) retries() *routev3.RetryPolicy {
	const most = 4 // of gRPC, whatever the policy says
	n := u.Upstream.GetRetries()
	if n <= 0 {
		return nil // a policy of 0 retries is refused by some clients, and fails calls in grpc-java
	}
	if n > most {
		u.warn("retries", fmt.Sprintf("gRPC retries at most %d times", most), "")
	}
	return &routev3.RetryPolicy{RetryOn: "unavailable", NumRetries: wrapperspb.UInt32(min(uint32(n), most))}
}

// serverRoutes lets a gRPC server accept every call.
func serverRoutes() *routev3.RouteConfiguration {
	return &routev3.RouteConfiguration{Name: ServerRoutes, VirtualHosts: []*routev3.VirtualHost{{
		Name: ServerRoutes, Domains: []string{"*"},
		Routes: []*routev3.Route{{
			Match:  &routev3.RouteMatch{PathSpecifier: &routev3.RouteMatch_Prefix{}},
			Action: &routev3.Route_NonForwardingAction{NonForwardingAction: &routev3.NonForwardingAction{}},
		}},
	}}}
}

// serverAddress reads the address in the name of a server's Listener. The
// Listener must hold it as the server knows it.
func serverAddress(name string) (*corev3.Address, bool) {
	text, ok := strings.CutPrefix(name, ServerListenerPrefix)
	if !ok {
		return nil, false
	}
	a, err := netip.ParseAddrPort(text)
	if err != nil || a.Port() == 0 || len(text) > maxAddress {
		return nil, false
	}
	return socketAddress(a.Addr().String(), uint32(a.Port())), true
}

// maxAddress bounds the addresses in names from clients: IPv6 with a zone and a port.
const maxAddress = 80

func utoa(n uint64) string { return strconv.FormatUint(n, 10) }
