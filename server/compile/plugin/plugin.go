package plugin

import (
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/musterhq/muster/resource"
)

// All lists the plugins that muster knows. Within a phase their filters have this order.
func All() []Plugin {
	return []Plugin{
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
	}
}

// Plugin is everything that muster knows of one of API7's plugins.
type Plugin struct {
	Name string
	// Text says what the plugin does, first in one sentence, and where that differs from
	// API7 or between data planes. Example is a file that uses it. Both go into the
	// reference.
	Text, Example string
	// Phase is when its filters see a request.
	Phase Phase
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
	// plugin without looking at it.
	Watches bool
	// Parts are fields, each an object for itself, whose `vars` say which requests see them.
	Parts []string
	// Identify says how a consumer, by its username, is known, and what is for its requests
	// alone. The username is "" for a consumer group. Nil for plugins that none of them can have.
	Identify func(*Output, string, Config)
	// Stream is the network filter that the connections of a stream route pass. Nil for plugins
	// that need requests.
	Stream func(Config) *listenerv3.Filter
}

// Phase orders plugins in the chain of HTTP filters. Responses pass it backwards.
type Phase int

// The phases, as a route's plugins pass them.
const (
	Outermost      Phase = iota // sees every response, refusals included
	Early                       // needs to know nothing about the caller
	Authentication              // finds out who the caller is
	Restricting                 // keeps callers and requests out
	Rewriting                   // changes what is sent upstream
	Limiting                    // counts requests
	phases
)

// ofRules is the order in which plugins of global rules come: they count what the
// client sent, not what they make of it.
var ofRules = []Phase{Outermost, Early, Authentication, Restricting, Limiting, Rewriting}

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
	// it (Output.need) or has a part in Shared. Such a filter has no twin.
	Common proto.Message
	// When, with Common, names a header. Requests without it pass the filter by: a script costs
	// them some µs.
	When string
	// Single filters have no twin: a route's configuration stands in place of a global rule's.
	Single bool
	// Anchor is set for a filter that nothing switches on. It stands in the plaintext
	// listener, first, and has Envoy ask for the ECDS resources that it refers to.
	Anchor bool
	// First filters have no twin and stand before those of global rules, to see what those refuse.
	First bool
	// Before is the filter that it stands before, if not at its plugin's place.
	Before string

	// Deprecated: only [Chain] sets it. Use [ChainFilter].Config.
	TypeURL string
	// Deprecated: only [Chain] sets it. Use [ChainFilter].Discovered.
	Discovered bool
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
}

// FewBytes is how long the parts of a plugin with few of them are.
const FewBytes = 3 << 10

// inlineBytes is how long the configuration of a filter in the listeners is at most. A longer one
// comes by ECDS, once for all filter chains.
const inlineBytes = 16

// ChainFilter is a filter as the listeners have it.
type ChainFilter struct {
	Name string
	// Config is its configuration, or the type of the one that comes by ECDS.
	Config     *anypb.Any
	Discovered bool
	// Fixed is the configuration of a discovered filter to which no object adds.
	Fixed proto.Message
	// Anchor filters stand in the plaintext listener only.
	Anchor bool
}

// chain derives the filters of the listeners, in the order in which requests pass.
func chain(plugins []Plugin) []ChainFilter {
	var out []ChainFilter
	add := func(phase Phase, prefix string) {
		for _, p := range plugins {
			for _, f := range p.Filters {
				if p.Phase != phase || f.Anchor || f.First || f.Before != "" || prefix != "" && (f.Common != nil || f.Single) {
					continue
				}
				if prefix == "" {
					out = append(out, before(plugins, f.Name)...)
				}
				out = append(out, p.chainFilter(prefix, f))
			}
		}
	}
	for _, p := range plugins {
		for _, f := range p.Filters {
			if f.Anchor {
				out = append(out, ChainFilter{Name: f.Name, Config: packed(f.Config), Anchor: true})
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
	for _, phase := range ofRules {
		add(phase, GlobalPrefix)
	}
	for phase := range phases {
		add(phase, "")
	}
	return out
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
