package plugin

import (
	"slices"

	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/resource"
)

// All lists the plugins that muster knows. Within a phase their filters have this order.
func All() []Plugin {
	all := []Plugin{
		gzip(),
		brotli(),
		basicAuth(),
		apiBreaker(),
		consumerRestriction(),
		cors(),
		faultInjection(),
		fileLogger(),
		httpLogger(),
		tcpLogger(),
		udpLogger(),
		syslog(),
		kafkaLogger(),
		lokiLogger(),
		elasticsearchLogger(),
		otlpLogger(),
		ipRestriction(),
		csrf(),
		keyAuth(),
		jwtAuth(),
		limitConn(),
		limitCount(),
		limitReq(),
		clientControl(),
		mocking(),
		multiAuth(),
		openIDConnect(),
		openTelemetry(),
		forwardAuth(),
		authRequest(),
		clientCertAuth(),
		htpasswdAuth(),
		affinityCookie(),
		hmacAuth(),
		opa(),
		authzKeycloak(),
		proxyCache(),
		requestValidation(),
		degraphql(),
		prometheus(),
		proxyBuffering(),
		proxyControl(),
		proxyMirror(),
		proxyRewrite(),
		realIP(),
		redirect(),
		refererRestriction(),
		responseRewrite(),
		requestID(),
		trafficSplit(),
		uaRestriction(),
		uriBlocker(),
		zipkin(),
		serverlessPreFunction(),
		serverlessPostFunction(),
	}
	for i, p := range all {
		all[i].Watches = catalog.PluginNamed(p.Name).Is(catalog.Optional)
	}
	return all
}

// Plugin is everything that muster knows of one of API7's plugins, beside its row in the catalog.
type Plugin struct {
	Name string
	// Text says what the plugin does, first in one sentence, and where that differs from
	// API7 or between data planes. Example is a file that uses it. Both go into the
	// reference.
	Text, Example string
	// Phase is when its filters see a request.
	Phase Phase
	// Position is where `muster trace` lists it; zero for a plugin that does not act on requests.
	Position Position
	// ChangesStatus is set if the plugin may replace a response of the data plane itself, although it is no guard.
	ChangesStatus bool
	// Sets lists the variables to which the plugin gives a value for later plugins. The configuration may be
	// invalid. If Sets is nil, a plugin that authenticates sets the consumer's headers, and others set nothing.
	Sets func(Config) []string
	// Inspects lists the variables by which the plugin admits requests after a proxy-rewrite may have changed
	// them; "http_" stands for all headers. Unsafe combinations are refused by it, so every guard must have it.
	Inspects func(Config) []string
	// Renames is the field that lists the headers which the plugin takes from a service, "" if there is none.
	// With [ConsumerHeader] among them, the service would decide who the consumer is.
	Renames string
	// Environment has the fields that `muster promote` does not copy to another group.
	Environment Environment
	// Delivery lists the top-level fields, separated by spaces, that say how the plugin calls its service and what it
	// sends, but not for which requests or to what end. A rollout judges a change of only these fields and those of
	// Environment by whether the calls succeed. Changes of other fields may need an approval.
	Delivery string
	// variables lists the variables in a checked configuration, except those in conditions and of log stores.
	// May be nil.
	variables func(Config) []use
	// templates lists further fields whose strings have variables, of which the plugin checks the names itself.
	templates []string
	// Schemas say what a configuration may hold.
	Schemas Schemas
	// Check finds what a schema cannot say and what cannot be compiled. May be nil.
	Check func(Config) resource.Problems
	// CheckNew finds what compiles and yet never works. Stored objects may have it, so
	// it is refused only in new ones. May be nil.
	CheckNew func(Config) resource.Problems
	// Filters are the HTTP filters that the plugin needs, in order.
	Filters []Filter
	// Shared are the ECDS resources to which objects add with Output.share.
	Shared []Shared
	// Compile says what the plugin does with the requests of a route, a service's
	// routes, or all requests.
	Compile func(*Output, Config)
	// Defaults delivers the plugin's metadata to package extension. May be nil.
	Defaults func(Config) Part
	// Watches is set for a plugin without which every request is answered the same. A stored
	// object keeps its routes when the plugin cannot be compiled: earlier versions took such a
	// plugin without looking at it. All sets it from the catalog.
	Watches bool
	// SideBySide is set if each owner, and the group's own editors, can have a global rule with the
	// plugin. Compile must then tell rules apart: see global_rules.go.
	SideBySide bool
	// Parts are fields, each an object for itself, whose `vars` say which requests see them.
	Parts []string
	// Identify says how a consumer, by its username, is known, and what is for its requests
	// alone. The username is "" for a consumer group. Nil for plugins that none of them can have.
	Identify func(*Output, string, Config)
	// Stream is the network filter that the connections of a stream route pass. Nil for plugins
	// that need requests.
	Stream func(Config) *listenerv3.Filter
}

// Phase groups the plugins in the chain of HTTP filters. Responses pass it backwards.
type Phase int

// The phases. In APISIX's order, requests pass Rewriting before Restricting.
const (
	Outermost      Phase = iota // sees every response, refusals included
	Early                       // needs to know nothing about the caller
	Authentication              // finds out who the caller is
	Restricting                 // keeps callers and requests out
	Rewriting                   // changes what is sent upstream
	Limiting                    // counts requests
)

// stage is a part of the chain: the filters of some phases, for global rules or for routes.
type stage struct {
	global bool
	phases []Phase
}

// stages returns APISIX's order: its rewrite phase for global rules and then for the route, and its
// access phase likewise.
func stages() []stage {
	rewrite, access := []Phase{Outermost, Early, Authentication, Rewriting}, []Phase{Restricting, Limiting}
	return []stage{{true, rewrite}, {false, rewrite}, {true, access}, {false, access}}
}

// GlobalPrefix begins the names of the filters that global rules switch on. They have
// filters of their own because a route's configuration of a filter replaces that of
// the route configuration.
const GlobalPrefix = "global."

// Filter is an HTTP filter that every listener has, disabled. A route switches it on,
// and its twin behind GlobalPrefix a global rule.
type Filter struct {
	Name string
	// Config is the filter's configuration in the listener. Without one it comes by
	// ECDS: see Shared.
	Config proto.Message
	// Common stands in the route configuration, for all routes, while an object needs
	// it (Output.need) or has a part in Shared. Such a filter has no twin, unless twin names one.
	Common proto.Message
	twin   string
	// required is set if routes refuse their requests without Common: see Output.require.
	required bool
	// with is another filter that is on while Common is in the route configuration.
	with string
	// own is the private header by which a filter finds a consumer's own configuration: see ownFilter.
	own string
	// When, with Common, names a header. Requests without it pass the filter by: a script costs
	// them some µs.
	When string
	// Single filters have no twin: a route's configuration stands in place of a global rule's.
	Single bool
	// First filters have no twin and stand before those of global rules, to see what those refuse.
	First bool
	// Last filters have no twin and follow all others. No guard depends on them.
	Last bool
	// Before is the filter that it stands before, if not at its plugin's place.
	Before string
}

// Shared is an ECDS resource that holds what many objects add to it.
type Shared struct {
	Name string
	// Config is the resource without what objects add, nil if there is none. used
	// reports whether any object adds to a resource of the plugin.
	Config func(used bool) proto.Message
	// Few, if set, is the resource while all that objects add to the plugin's resources is at
	// most FewBytes long. It holds all of that; resources without it are then as if unused.
	Few func(all []byte) proto.Message
	// Join, if set, makes the resource from what objects add under each of the names in Sections.
	Join     func(sections [][]byte) proto.Message
	Sections []string
}

// FewBytes is how long the parts of a plugin with few of them are.
const FewBytes = 3 << 10

// inlineBytes is how long the configuration of a filter in the listeners is at most. A longer one
// comes by ECDS, once for all filter chains.
const inlineBytes = 16

// FixedPart is the Plugin of the parts that are appended to the Fixed configuration of the filter that they name.
const FixedPart = "fixed"

// ChainFilter is a filter as the listeners have it.
type ChainFilter struct {
	Name string
	// Config is its configuration, or the type of the one that comes by ECDS.
	Config     *anypb.Any
	Discovered bool
	// Fixed is the configuration of a discovered filter that is not Shared. See FixedPart.
	Fixed proto.Message
}

// chain derives the filters of the listeners, in the order in which requests pass.
func chain(plugins []Plugin) []ChainFilter {
	var out []ChainFilter
	add := func(phase Phase, global bool) {
		for _, p := range plugins {
			for _, f := range p.Filters {
				switch {
				case p.Phase != phase || f.First || f.Last || f.Before != "":
				case !global:
					out = append(append(out, before(plugins, f.Name)...), p.chainFilter("", f))
				case f.twin != "":
					out = append(out, p.chainFilter("", Filter{Name: f.twin, Config: f.Config}))
				case f.Common == nil && !f.Single:
					out = append(append(out, before(plugins, GlobalPrefix+f.Name)...), p.chainFilter(GlobalPrefix, f))
				}
			}
		}
	}
	for _, p := range plugins {
		for _, f := range p.Filters {
			if f.First {
				out = append(out, p.chainFilter("", f))
			}
		}
	}
	for _, s := range stages() {
		for _, phase := range s.phases {
			add(phase, s.global)
		}
	}
	for _, p := range plugins {
		for _, f := range p.Filters {
			if f.Last {
				out = append(out, p.chainFilter("", f))
			}
		}
	}
	return out
}

// moved moves a filter directly before another.
func moved(all []ChainFilter, filter, before string) []ChainFilter {
	index := func(name string) int {
		return slices.IndexFunc(all, func(f ChainFilter) bool { return f.Name == name })
	}
	from := index(filter)
	one := all[from]
	all = slices.Delete(all, from, from+1)
	return slices.Insert(all, index(before), one)
}

// before lists the filters that stand before another.
func before(plugins []Plugin, filter string) []ChainFilter {
	var out []ChainFilter
	for _, p := range plugins {
		for _, f := range p.Filters {
			if f.Before == filter {
				out = append(out, p.chainFilter("", f))
			}
		}
	}
	return out
}

func (p *Plugin) chainFilter(prefix string, f Filter) ChainFilter {
	name := prefix + f.Name
	if f.Config != nil {
		config := f.Config
		if f.When != "" {
			config = f.Chooser()
		}
		c := ChainFilter{Name: name, Config: packed(config)}
		if len(c.Config.Value) > inlineBytes {
			c.Config.Value, c.Discovered, c.Fixed = nil, true, config
		}
		return c
	}
	for _, s := range p.Shared {
		if s.Name == name {
			return ChainFilter{Name: name, Config: &anypb.Any{TypeUrl: packed(s.Config(false)).TypeUrl}, Discovered: true}
		}
	}
	return ChainFilter{Name: name, Config: &anypb.Any{}, Discovered: true}
}
