package plugin

import (
	"cmp"
	"slices"
	"strings"

	mutationrulesv3 "github.com/envoyproxy/go-control-plane/envoy/config/common/mutation_rules/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	headermutationv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/header_mutation/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// This file has what APISIX's order needs beyond the order of the filters.

// orderedChain returns the filters in APISIX's order.
func orderedChain(plugins []Plugin) []ChainFilter {
	// The other ways to authenticate share the filter key-auth. The last to find a consumer decides.
	first := func(p Plugin) bool { return p.Name == "openid-connect" || p.Name == "hmac-auth" }
	plugins = slices.Concat(
		slices.DeleteFunc(slices.Clone(plugins), func(p Plugin) bool { return !first(p) }),
		slices.DeleteFunc(slices.Clone(plugins), first),
	)
	// Responses pass the chain backwards, and APISIX applies the route's response-rewrite last.
	return withOuterCompression(withLimitShards(moved(chain(plugins), GlobalPrefix+"response-rewrite", wire.Responses)))
}

// mutate adds changes of the request to a header_mutation filter.
func (o *Output) mutate(filter string, changes ...*mutationrulesv3.HeaderMutation) {
	o.enable(filter, &headermutationv3.HeaderMutationPerRoute{Mutations: &headermutationv3.Mutations{RequestMutations: changes}})
}

// forLaterPlugins adapts the changes of proxy-rewrite, which precedes restrictions, limits and the cache. They
// must still know the caller, so changes of the gateway's own headers wait until the request goes upstream.
func (o *Output) forLaterPlugins(changes []*mutationrulesv3.HeaderMutation) []*mutationrulesv3.HeaderMutation {
	o.withRealIP(changes)
	if o.own != nil {
		return changes
	}
	var now []*mutationrulesv3.HeaderMutation
	hidesCaller := func(m *mutationrulesv3.HeaderMutation) bool {
		return changedHeader(m) == "authorization" || changedHeader(m) == "cookie"
	}
	if (o.global() && slices.ContainsFunc(changes, hidesCaller)) || (!o.global() && o.has("proxy-cache")) {
		now = append(now, addition(wire.CallerHeader, "%REQ(authorization)%;%REQ(x-userinfo)%;%REQ(x-access-token)%", corev3.HeaderValueOption_APPEND_IF_EXISTS_OR_ADD))
		o.PrivateHeaders = append(o.PrivateHeaders, wire.CallerHeader)
	}
	for _, m := range changes {
		if o.global() && changedHeader(m) == ConsumerHeader {
			o.warn("headers", "also changes the X-Consumer-Username that a route's authentication sets; in APISIX that runs later",
				"remove it: a client's own X-Consumer-Username never reaches the upstream")
		}
		switch name := changedHeader(m); {
		case name != ConsumerHeader && !strings.HasPrefix(name, wire.PrivateHeaderPrefix):
			now = append(now, m)
		case m.GetAppend() != nil:
			o.RequestHeaders = append(o.RequestHeaders, m.GetAppend())
		default:
			o.RequestHeaders = slices.DeleteFunc(o.RequestHeaders, func(h *corev3.HeaderValueOption) bool { return h.GetHeader().GetKey() == name })
			o.PrivateHeaders = append(o.PrivateHeaders, name)
		}
	}
	return now
}

func changedHeader(m *mutationrulesv3.HeaderMutation) string {
	return cmp.Or(m.GetRemove(), m.GetAppend().GetHeader().GetKey())
}

// establish sets a header after authentication, for all later plugins and the upstream.
func (o *Output) establish(header, value string) {
	set := addition(header, value, corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD)
	if o.global() {
		o.RequestHeaders = append(o.RequestHeaders, set.GetAppend())
		return
	}
	const filter = "proxy-rewrite" // whose own changes must follow
	later := o.PerFilter[filter]
	delete(o.PerFilter, filter)
	o.mutate(filter, set)
	if later != nil {
		AddFilters(o.PerFilter, map[string]*anypb.Any{filter: later})
	}
}

// SkipServices switches off, for a route that redirects, the filters that would ask other services for
// global rules. Their restrictions and local limits stay: more entries would double the route's size.
func SkipServices(perFilter map[string]*anypb.Any) {
	for _, filter := range []string{wire.ForwardAuth, forwardAuthOfRules, GlobalPrefix + wire.AccessFilter} {
		perFilter[filter] = packed(switchedOff())
	}
}

func switchedOff() proto.Message { return &routev3.FilterConfig{Disabled: true} }

// The message and the hint for a RenamingField.
const (
	Renames     = "the service's X-Consumer-Username would decide which consumer's limits and restrictions apply; in APISIX only authentication does"
	RenamesHint = "have the service use another header"
)

// checkRenaming refuses a RenamingField where requests can have a consumer, or need one.
func (o *Output) checkRenaming(config Config) {
	field := o.set.renamingField(Configured{Name: o.plugin, Config: config.Struct})
	if field == "" {
		return
	}
	if others := append(catalog.PluginsWith(catalog.Credential), "consumer-restriction", "multi-auth"); o.global() || o.has(others...) {
		o.addConflict(field, Renames, RenamesHint)
	} else {
		o.warn(field, Renames, RenamesHint)
	}
}

// checkOrder reports where the plugin being compiled runs at another time than in APISIX.
func (o *Output) checkOrder(config Config) {
	if o.plugin == "hmac-auth" && o.own == nil && o.has("multi-auth") {
		o.conflict = problemAt("", resource.CodeConflict, "would run before multi-auth, and in APISIX runs after it: the caller could be another consumer", "remove one")
	}
	o.checkRenaming(config)
	if o.plugin == "request-validation" && o.has("openid-connect", "hmac-auth") {
		o.warn("", "runs after openid-connect and hmac-auth, and sees their changes to headers; in APISIX it runs before them", "")
	}
	if o.plugin == "fault-injection" && o.has("cors") {
		o.warn("", "does not apply to the preflight requests that cors responds to; in APISIX it does", "")
	}
	if o.Guards && catalog.PluginNamed(o.plugin).Phase == catalog.Access && o.has("mocking") && !o.set.IsCode(o.plugin) {
		o.warn("", "also applies to the responses of mocking; APISIX sends those before this plugin runs", "")
	}
}

// Conditions lists the plugin's expressions, with paths from the plugin. They become conditions of routes,
// which Envoy evaluates before any filter.
func (c Configured) Conditions() []Vars {
	if c.Disabled() {
		return nil
	}
	all := slices.Concat(c.When()...)
	if c.Name == "traffic-split" {
		var out Output
		_ = eachSplit(&out, Config{Struct: c.Config}) // Check has reported the problems
		for _, split := range out.Splits {
			for _, vars := range split.Match {
				all = append(all, Vars{strings.TrimPrefix(vars.Path, "plugins.traffic-split."), vars.All})
			}
		}
	}
	return all
}
