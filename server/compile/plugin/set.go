package plugin

import (
	"fmt"
	"slices"
	"strings"
	"sync"

	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	rbacconfigv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/catalog"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// Plugins is the set of plugins that muster knows. It is immutable.
type Plugins struct {
	byName map[string]*Plugin
	meta   *Schema
	all    []Plugin
	chain  []ChainFilter
	// lookup is nil unless the set comes from InGroup.
	lookup func(resource.Key) *musterv1.Resource
	// scanned is nil too, or has the result of inlineFunctions for each list of functions.
	scanned *sync.Map
	// customSchemas are those of every custom plugin, whose own code checks its fields.
	customSchemas Schemas
}

var (
	_ resource.PluginSet    = (*Plugins)(nil)
	_ resource.PluginFields = (*Plugins)(nil)
)

// Set returns the plugins that muster knows.
func Set() *Plugins { return set() }

// set is built once: parsing the schemas takes longer than compiling a small group.
var set = sync.OnceValue(newSet)

func newSet() *Plugins {
	s := &Plugins{byName: map[string]*Plugin{}, meta: metaSchema(), all: All()}
	s.customSchemas = onRequests(`{"type": "object", "additionalProperties": {}}`)
	for i := range s.all {
		s.byName[s.all[i].Name] = &s.all[i]
	}
	s.chain = orderedChain(s.all)
	return s
}

// Names lists the plugins in order.
func (s *Plugins) Names() []string { return sortedKeys(s.byName) }

// All lists the plugins as the function All does. The caller must not change them.
func (s *Plugins) All() []Plugin { return s.all }

// Chain lists the filters of the listeners, in the order in which requests pass them.
func (s *Plugins) Chain() []ChainFilter { return s.chain }

// PublicFields implements resource.PluginFields.
func (s *Plugins) PublicFields(plugin string, where resource.Where) map[string]bool {
	p := s.byName[plugin]
	if p == nil || p.Schemas[where] == nil {
		return nil
	}
	return p.Schemas[where].public
}

// metaSchema is what every plugin's `_meta` may hold.
func metaSchema() *Schema {
	return mustSchema(`{
	"type": "object",
	"properties": {
		"disable":        {"type": "boolean", "description": "Disables the plugin here."},
		"error_response": {"x-unsupported": "Envoy's filters send their own response bodies"},
		"priority":       {"type": "integer", "description": "Replaces the priority of Lua code. Has no effect on other plugins, whose order is fixed."},
		"filter":         {"type": "array", "items": {}, "description": "Expressions as in a route's vars. The plugin applies only to requests that match them. Supported on services and routes."},
		"pre_function":   {"x-unsupported": "use serverless-pre-function"}
	}
}`)
}

// Check implements resource.PluginSet. It refuses more than Faults: what never worked
// may be stored, and must not keep the rest of its object from being served.
func (s *Plugins) Check(plugin string, where resource.Where, config *structpb.Struct) resource.Problems {
	c, faults := s.checked(plugin, where, config)
	if refused, _ := faults.Warnings(); len(refused) > 0 {
		if c.schema != nil && slices.ContainsFunc(refused, func(p resource.Problem) bool { return p.Code == resource.CodeRequired }) {
			// The missing field may be there, misspelled.
			typos, _ := c.schema.unused("", structpb.NewStructValue(c.Struct), false).Warnings()
			return append(faults, typos...)
		}
		return faults
	}
	if why := s.withoutEffect(plugin); why != "" {
		return resource.Problems{{Code: resource.CodeUnsupported, Message: "has no effect: muster does not support the plugin " + plugin, Hint: why, Warning: true}}
	}
	strict := catalog.IsGuard(plugin) && !s.IsCode(plugin) // code gets all its fields
	problems := append(faults, c.schema.unused("", structpb.NewStructValue(c.Struct), strict)...)
	if config.GetFields()["_meta"].GetStructValue().GetFields()["priority"] != nil && !s.IsCode(plugin) {
		problems = append(problems, resource.Problem{
			Path: "_meta.priority", Code: resource.CodeUnsupported, Message: "has no effect: Envoy's filter chain has a fixed order", Hint: "remove it", Warning: true,
		})
	}
	if check := s.find(plugin).CheckNew; check != nil {
		problems = append(problems, check(c)...)
	}
	for _, u := range s.find(plugin).uses(c) {
		problems = append(problems, u.differencesAt(plugin, where)...)
	}
	return problems
}

// Faults returns why a configuration cannot be compiled.
func (s *Plugins) Faults(plugin string, where resource.Where, config *structpb.Struct) resource.Problems {
	_, problems := s.checked(plugin, where, config)
	return problems
}

// checked is Faults that also returns the Config, with what the checks decoded. The Config is valid
// if the plugin has an effect and the problems are only warnings.
func (s *Plugins) checked(plugin string, where resource.Where, config *structpb.Struct) (Config, resource.Problems) {
	p := s.find(plugin)
	if s.withoutEffect(plugin) != "" {
		return Config{}, nil
	}
	if p == nil {
		return Config{}, resource.Problems{s.notKnown(plugin)}
	}
	c := s.config(plugin, where, config)
	if c.schema == nil || c.schema.Unsupported != "" {
		return Config{}, resource.Problems{p.notHere(where)}
	}
	var problems resource.Problems
	if meta := config.GetFields()["_meta"]; meta != nil {
		problems = s.meta.check("_meta", meta)
		if len(problems) == 0 {
			problems = checkFilter(plugin, where, config)
		}
	}
	problems = append(problems, c.schema.check("", structpb.NewStructValue(c.Struct))...)
	if len(problems) == 0 {
		problems = p.unreadableVariables(c)
	}
	if len(problems) == 0 {
		problems = checkParts(c, p.Parts)
	}
	if len(problems) == 0 && p.Check != nil {
		problems = append(problems, p.Check(c)...)
	}
	if len(problems) == 0 {
		problems = p.privateVariables(c)
	}
	return c, problems
}

// notHere is the problem with a plugin at a place where it cannot be used.
func (p *Plugin) notHere(where resource.Where) resource.Problem {
	if where == resource.WhereMetadata {
		return resource.Problem{Code: resource.CodeUnsupported, Message: p.Name + " has no supported metadata", Hint: "remove it"}
	}
	hint := "use it on " + p.places()
	if s := p.Schemas[where]; s != nil {
		hint = s.Unsupported
	}
	return resource.Problem{Code: resource.CodeUnsupported, Message: fmt.Sprintf("%s cannot be used on a %s", p.Name, where), Hint: hint}
}

// places says where the plugin can be used.
func (p *Plugin) places() string {
	var all Section
	for _, s := range p.Reference() {
		all.On = append(all.On, s.On...)
	}
	return all.Places()
}

// Compile translates the plugins of an object. Those with problems are left out.
func (s *Plugins) Compile(object resource.Key, configs []Configured) (*Output, resource.Problems) {
	return s.compile(object, configs, func(p *Plugin, out *Output, c Config) { p.Compile(out, c) })
}

// RouteService is the service of a route. Most changes of a service leave its reduced value as it is, and compile no route.
type RouteService struct {
	// Reduced has no upstreams and times, and no label but the owner's.
	Reduced *musterv1.Service
	// Labels returns all labels, and makes the route depend on them.
	Labels func() map[string]string
}

// CompileRoute is Compile for a route, about which plugins may tell others. The service may be nil.
func (s *Plugins) CompileRoute(service *RouteService, route *musterv1.Route, configs []Configured) (*Output, resource.Problems) {
	out, problems := s.compile(resource.Key{Kind: musterv1.Kind_KIND_ROUTE, ID: route.GetId()}, configs, func(p *Plugin, out *Output, c Config) {
		out.route = route
		if service != nil {
			out.service, out.serviceLabels = service.Reduced, service.Labels
		}
		p.Compile(out, c)
	})
	return out, append(problems, out.compileProgram()...)
}

// Identify translates the plugins by which a consumer is known, which are its own or a
// credential's.
func (s *Plugins) Identify(object resource.Key, username string, configs []Configured) (*Output, resource.Problems) {
	return s.IdentifyWithID(object, username, "", configs)
}

// IdentifyWithID is Identify for a consumer whose label custom_id upstreams are to get, unless it is empty.
func (s *Plugins) IdentifyWithID(object resource.Key, username, customID string, configs []Configured) (*Output, resource.Problems) {
	own := &ownPlugins{policies: map[string]*rbacconfigv3.Policy{}}
	if customID != "" && resource.HeaderFault(customID) == "" {
		own.headers = append(own.headers, customIDHeader(customID))
	}
	out, problems := s.compile(object, configs, func(p *Plugin, out *Output, c Config) {
		out.own = own
		p.Identify(out, username, c)
	})
	out.own = own
	out.finishConsumer(username)
	return out, problems
}

// Streams translates the plugins of a stream route, and those of its service that it does not
// replace. The problems include a warning for each logger or tracer that is left out.
func (s *Plugins) Streams(service *musterv1.Service, route *musterv1.StreamRoute) ([]*listenerv3.Filter, resource.Problems) {
	configs := Of(resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: service.GetId()}, resource.WhereStreamRoute, service.GetPlugins())
	configs = slices.DeleteFunc(configs, func(c Configured) bool { return route.GetPlugins()[c.Name] != nil })
	key := resource.Key{Kind: musterv1.Kind_KIND_STREAM_ROUTE, ID: route.GetId()}
	configs = append(configs, Of(key, resource.WhereStreamRoute, route.GetPlugins())...)
	slices.SortFunc(configs, func(a, b Configured) int { return strings.Compare(a.Name, b.Name) })
	var filters []*listenerv3.Filter
	out, problems := s.compile(key, configs, func(p *Plugin, _ *Output, c Config) { filters = append(filters, p.Stream(c)) })
	for _, p := range out.Skipped {
		p.Message, p.Warning = "has no effect on "+key.String()+": "+p.Message, true
		problems = append(problems, p)
	}
	return filters, problems
}

func (s *Plugins) compile(object resource.Key, configs []Configured, one func(*Plugin, *Output, Config)) (*Output, resource.Problems) {
	out := &Output{object: object, configs: configs, set: s}
	out.realIP = !out.global() && out.has(RealIP)
	var problems resource.Problems
	var needed []string // filter state of the chains that can run the guards
	for _, c := range configs {
		c.Config = asStored(c.Name, c.Config)
		config, faults := s.checked(c.Name, c.Where, c.Config)
		found, _ := faults.Warnings()
		if len(found) == 0 && !disabled(c.Config) && s.withoutEffect(c.Name) == "" {
			// An unknown field that looks like a typing error was stored by a version that knows it. Other
			// unknown fields were accepted with a warning.
			if found, _ = config.schema.unused("", structpb.NewStructValue(config.Struct), false).Warnings(); len(found) == 0 {
				out.owner, out.plugin, out.conflict = c.Origin, c.Name, nil
				p := s.find(c.Name)
				needed = append(needed, out.guardKeysOf(p, func() {
					out.Guards = c.guards()
					one(p, out, out.withExactVariables(p, config))
					out.checkOrder(config)
					out.nameCredentials(c)
				})...)
				if catalog.IsGuard(c.Name) {
					out.guardFilters = append(out.guardFilters, out.enabled...)
				}
				found = out.conflict
			}
		}
		for i, p := range found {
			if p.Object == (resource.Key{}) { // see refuseBeside
				found[i].Object = c.Origin
				found[i].Path = strings.TrimSuffix("plugins."+c.Name+"."+p.Path, ".")
			}
		}
		if p := s.byName[c.Name]; p != nil && p.Watches {
			out.Skipped = append(out.Skipped, found...)
		} else {
			problems = append(problems, found...)
		}
	}
	if out.Guards && out.realIP { // it tells guards who the client is
		needed = append(needed, out.guardKeys(s.byName[RealIP], nil)...)
		if out.PerFilter[realIPRecursion] != nil {
			needed = append(needed, FilterKey(realIPRecursion))
		}
		out.require(RealIP) // without the reader, the proxy would count as the client
	}
	out.requireState(needed)
	return out, problems
}

// Configured is a plugin's configuration and the resource that it stands in.
type Configured struct {
	Name   string
	Config *structpb.Struct
	Origin resource.Key
	Where  resource.Where
	// Part is the only one that this is, of a plugin with several (Plugin.Parts); "" for all.
	Part string
	// Repeated is set if a global rule with a lower id has the plugin too, and both apply.
	Repeated bool
	// Redirected is set for the requests that the route redirects. Code then has only the phases that APISIX runs for them.
	Redirected bool
}

// guards reports whether the plugin restricts access to routes. On a consumer it says who that is.
func (c Configured) guards() bool {
	onRoutes := c.Where == resource.WhereRoute || c.Where == resource.WhereService || c.Where == resource.WhereGlobalRule
	return onRoutes && catalog.PluginNamed(c.Name).Is(catalog.Guard)
}

// Of lists the plugins of an object.
func Of(object resource.Key, where resource.Where, plugins map[string]*structpb.Struct) []Configured {
	all := make([]Configured, 0, len(plugins))
	for _, name := range sortedKeys(plugins) {
		all = append(all, Configured{Name: name, Config: plugins[name], Origin: object, Where: where})
	}
	return all
}

// Merge lists the plugins of a route: those of its service, and its own, which
// replace the service's of the same name. Either may be nil.
func Merge(service *musterv1.Service, route *musterv1.Route) []Configured {
	all := Of(resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: service.GetId()}, resource.WhereService, service.GetPlugins())
	all = slices.DeleteFunc(all, func(c Configured) bool {
		_, replaced := route.GetPlugins()[c.Name]
		return replaced
	})
	return append(all, Of(resource.Key{Kind: musterv1.Kind_KIND_ROUTE, ID: route.GetId()}, resource.WhereRoute, route.GetPlugins())...)
}

// Enabled lists the plugins that are not switched off, in order.
func Enabled(plugins map[string]*structpb.Struct) []string {
	return slices.DeleteFunc(sortedKeys(plugins), func(name string) bool { return disabled(plugins[name]) })
}

// disabled reports whether `_meta` switches a configuration off.
func disabled(config *structpb.Struct) bool {
	return config.GetFields()["_meta"].GetStructValue().GetFields()["disable"].GetBoolValue()
}
