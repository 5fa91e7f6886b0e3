package compile

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	faultv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/fault/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/protobuf/types/known/anypb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
)

// The plugins that gRPC clients carry out.
const (
	splitPlugin = "traffic-split"
	faultPlugin = "fault-injection"
	limitPlugin = "limit-conn"
)

// grpcFaultFilter is in the Listener of a service while one of its routes has a fault.
const grpcFaultFilter = "envoy.filters.http.fault"

// maxGRPCRoutes bounds the routes that the plugins make of one URI. A client compares each call with all of them.
const maxGRPCRoutes = 4096

// grpcTarget is where some calls of a route go.
type grpcTarget struct {
	when grpcWhen
	// fraction is the share of the calls that reach this target which it takes; nil for all.
	fraction *corev3.RuntimeFractionalPercent
	action   *routev3.RouteAction // nil if the upstream cannot be compiled
}

// grpcFault is the configuration of the filters for some calls of a route.
type grpcFault struct {
	when    grpcWhen
	filters map[string]*anypb.Any
}

// carriedOut returns the parts of a plugin that clients carry out.
func (c *grpcCompiler) carriedOut(configs []plugin.Configured, name string) []plugin.Configured {
	return slices.DeleteFunc(c.plugins.Parts(configs), func(p plugin.Configured) bool {
		return p.Name != name || p.Disabled()
	})
}

// whenOf returns the alternatives of a plugin's filter and vars. m says what becomes of a condition that clients cannot judge.
func (c *grpcCompiler) whenOf(p plugin.Configured, m grpcMatch) (out []grpcWhen) {
	for _, all := range p.When() {
		whens := []grpcWhen{{}}
		for _, vars := range all {
			whens = c.combined(whens, c.judge(m, p.Origin, "plugins."+p.Name+"."+vars.Path, vars.All))
		}
		out = append(out, whens...)
	}
	return out
}

// judge returns the alternatives of conditions at a path of an object.
func (c *grpcCompiler) judge(m grpcMatch, object resource.Key, path string, vars []resource.Condition) []grpcWhen {
	all := &conditions{proxyless: true}
	if problems, _ := all.addAll(vars).Warnings(); len(problems) > 0 {
		c.closed = true
	}
	m.c, m.key, m.field = c, object, path
	return m.each(all)
}

// combined returns the alternatives in which one of each list holds.
func (c *grpcCompiler) combined(these, those []grpcWhen) (out []grpcWhen) {
	if len(these)*len(those) > maxGRPCRoutes {
		c.closed = true
		return nil
	}
	for _, a := range these {
		for _, b := range those {
			out = append(out, a.and(b))
		}
	}
	return out
}

// targets lists where a route's calls go, in order; the last takes all that are left. As for gateways, routes and not weighted
// clusters share calls out, so that each upstream keeps its own hash key, retries and timeout.
func (c *grpcCompiler) targets(e *state.Entry, configs []plugin.Configured, splits []plugin.Split) (out []grpcTarget) {
	split := c.carriedOut(configs, splitPlugin)
	limit := c.limit(configs, len(split) > 0)
	for _, p := range split {
		m := grpcMatch{subject: "rule"}
		filter := c.whenOf(p, m)
		for _, rule := range splits {
			whens := filter
			if len(rule.Match) > 0 {
				var matches []grpcWhen
				for _, vars := range rule.Match {
					matches = append(matches, c.judge(m, rule.Origin, vars.Path, vars.All)...)
				}
				whens = c.combined(filter, matches)
			}
			for _, when := range whens {
				out = append(out, c.shares(e, rule, when)...)
				if len(when.headers)+len(when.paths) == 0 || len(out) > maxGRPCRoutes {
					return out
				}
			}
		}
	}
	return append(out, grpcTarget{action: c.action(e, limit)})
}

// shares returns the targets of a rule. A client draws a new random number for each route, so each has its share of what the
// earlier ones left.
func (c *grpcCompiler) shares(e *state.Entry, rule plugin.Split, when grpcWhen) (out []grpcTarget) {
	var left uint64
	for _, to := range rule.To {
		left += uint64(to.Weight)
	}
	for _, to := range rule.To {
		t := grpcTarget{when: when, action: c.splitAction(e, rule.Origin, to)}
		if to.Weight == 0 { // its cluster stays for the next change of the weights
			continue
		}
		if len(to.Add)+len(to.Remove) > 0 {
			c.warn(rule.Origin, to.Path+".headers", "a proxyless gRPC client cannot change the headers of its calls", "")
		}
		if len(to.ResponseAdd)+len(to.ResponseRemove) > 0 {
			c.warn(rule.Origin, to.Path+".response_headers", "a proxyless gRPC client cannot change the headers of responses", "")
		}
		if weight := uint64(to.Weight); weight < left {
			t.fraction = &corev3.RuntimeFractionalPercent{DefaultValue: &typev3.FractionalPercent{
				Numerator: uint32(max(1, weight*1e6/left)), Denominator: typev3.FractionalPercent_MILLION,
			}}
		}
		out, left = append(out, t), left-uint64(to.Weight)
	}
	return out
}

// splitAction compiles an upstream of traffic-split, once for all routes of the service.
func (c *grpcCompiler) splitAction(e *state.Entry, origin resource.Key, to plugin.Share) *routev3.RouteAction {
	u := &grpcUpstream{name: grpcPrefix + serviceCluster(c.service.Key.ID) + "/", owner: c.service, origins: []resource.Key{c.service.Key}, marker: c.pluginsRevision(e)}
	switch {
	case to.Upstream != nil:
		u.Upstream, u.name, u.at, u.path = to.Upstream.Upstream, u.name+to.Upstream.Cluster, origin, to.Upstream.Path
	case to.ID == "":
		return c.action(e, 0)
	default:
		u.name += upstreamCluster(to.ID)
		u.Upstream, u.at = upstreamOf(c.view, nil, to.ID)
		for i, named := range c.service.Served().GetService().GetUpstreams() {
			if u.Upstream == nil && cmp.Or(named.GetId(), named.GetName()) == to.ID {
				u.Upstream, u.at, u.path = named, c.service.Key, fmt.Sprintf("upstreams[%d]", i)
			}
		}
	}
	return c.actionOf(u)
}

// limit returns how many calls of a route a client may have at once (gRFC A32), 0 for any number.
func (c *grpcCompiler) limit(configs []plugin.Configured, split bool) uint32 {
	parts := c.carriedOut(configs, limitPlugin)
	if len(parts) == 0 {
		return 0
	}
	p := parts[0]
	fields := p.Config.GetFields()
	warn := func(field, message string) { c.warn(p.Origin, "plugins."+limitPlugin+field, message, "") }
	// All calls of one client on one route have the same value of these.
	constant := []string{"remote_addr", "server_addr", "route_id", "route_name", "service_id", "service_name"}
	keys := strings.FieldsFunc(fields["key"].GetStringValue(), func(r rune) bool { return strings.ContainsRune("${} ", r) })
	switch {
	case slices.ContainsFunc(keys, func(key string) bool { return !slices.Contains(constant, key) }):
		warn(".key", "a proxyless gRPC client cannot count its calls by this key, so the limit has no effect on them")
	case len(p.When()[0]) > 0:
		warn("._meta.filter", "a proxyless gRPC client cannot count only some calls of a route, so the limit has no effect on them")
	case split:
		warn("", "a proxyless gRPC client cannot count the calls to several upstreams together, so with traffic-split the limit has no effect on them")
	default:
		warn("", "among proxyless gRPC clients, grpc-java does not enforce the limit")
		if cmp.Or(fields["policy"].GetStringValue(), "local") != "local" {
			warn(".policy", "each proxyless gRPC client counts only its own calls")
		}
		if cmp.Or(fields["rejected_code"].GetNumberValue(), 503) != 503 {
			warn(".rejected_code", "a proxyless gRPC client fails excess calls with UNAVAILABLE")
		}
		if fields["rejected_msg"] != nil {
			warn(".rejected_msg", "a proxyless gRPC client fails excess calls with a message of its own")
		}
		return uint32(fields["conn"].GetNumberValue() + fields["burst"].GetNumberValue())
	}
	return 0
}

// faults lists the faults of a route's calls (gRFC A33), in order; the last is for all that are left.
func (c *grpcCompiler) faults(route resource.Key, configs []plugin.Configured) []grpcFault {
	type choice struct {
		whens []grpcWhen
		parts []plugin.Configured
	}
	choices := []choice{{whens: []grpcWhen{{}}}}
	for _, p := range c.carriedOut(configs, faultPlugin) {
		abort := p.Config.GetFields()["abort"].GetStructValue()
		if abort.GetFields()["body"].GetStringValue() != "" {
			c.warn(p.Origin, "plugins."+faultPlugin+".abort.body", "a proxyless gRPC client aborts calls with a message of its own", "")
		}
		// An abort may be what keeps callers out, so it fails closed.
		whens := c.whenOf(p, grpcMatch{subject: "fault", guards: abort != nil})
		var next []choice
		for _, one := range choices {
			next = append(next, choice{c.combined(one.whens, whens), append(slices.Clip(one.parts), p)}, one)
		}
		choices = next
	}
	var out []grpcFault
	for _, one := range choices {
		filters := c.faultFilters(route, one.parts)
		for _, when := range one.whens {
			out = append(out, grpcFault{when, filters})
			if len(when.headers)+len(when.paths) == 0 {
				return out
			}
		}
	}
	return out
}

// faultFilters translates what gateways get of fault-injection.
func (c *grpcCompiler) faultFilters(route resource.Key, parts []plugin.Configured) map[string]*anypb.Any {
	if len(parts) == 0 {
		return nil
	}
	output, _ := c.plugins.Compile(route, parts) // the route's problems include theirs
	fault := &faultv3.HTTPFault{}
	if output.PerFilter[faultPlugin].UnmarshalTo(fault) != nil {
		c.closed = true
		return nil
	}
	if abort := fault.GetAbort(); abort != nil { // clients differ in what they make of an HTTP status
		abort.ErrorType = &faultv3.FaultAbort_GrpcStatus{GrpcStatus: grpcStatusOf(abort.GetHttpStatus())}
	}
	c.hasFaults = true
	return map[string]*anypb.Any{grpcFaultFilter: packed(&faultv3.HTTPFault{Abort: fault.GetAbort(), Delay: fault.GetDelay()})}
}

// grpcStatusOf is the code that a call gets from a gateway that responds with an HTTP status, by gRPC's
// doc/http-grpc-status-mapping.md.
func grpcStatusOf(status uint32) uint32 {
	const unknown, permissionDenied, unimplemented, internal, unavailable, unauthenticated = 2, 7, 12, 13, 14, 16
	return cmp.Or(map[uint32]uint32{
		400: internal, 401: unauthenticated, 403: permissionDenied, 404: unimplemented,
		429: unavailable, 502: unavailable, 503: unavailable, 504: unavailable,
	}[status], unknown)
}

// refusePlugins warns of an object's plugins that run in gateways only.
func (c *grpcCompiler) refusePlugins(e *state.Entry) {
	for _, name := range plugin.Enabled(resource.RequestPlugins(e.Served())) {
		if e.Key.Kind != musterv1.Kind_KIND_GLOBAL_RULE && slices.Contains([]string{splitPlugin, faultPlugin, limitPlugin}, name) {
			continue
		}
		hint := ""
		if name == "api-breaker" {
			hint = "use the upstream's checks.passive to eject failing nodes, or limit-conn to limit concurrent calls"
		}
		c.warn(e.Key, "plugins."+name, "a proxyless gRPC client bypasses the gateway, so the plugin has no effect on its calls", hint)
	}
}
