package plugin

import (
	"slices"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	ratelimitv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	apikeyv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/api_key_auth/v3"
	localratelimitv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/local_ratelimit/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/level"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// The API of 68ca236, on top of the current compiler. Filter and Rewrite have old fields at their ends.

const (
	// Deprecated: use [wire.HideHeader].
	HideHeader = wire.HideHeader
	// Deprecated: use the Filters of key-auth in [All].
	KeyHideFilter = keyHideFilter
	// Deprecated: use the Shared resources of key-auth in [All].
	KeyShards = keyShards
)

// KeyShardName returns the name of a shard's filter.
//
// Deprecated: use [KeyShard], which returns the name for a key.
func KeyShardName(shard byte) string { return shardName(shard) }

// KeyAuth returns a shard's configuration without credentials.
//
// Deprecated: use the Shared resources of key-auth in [All].
func KeyAuth() *apikeyv3.ApiKeyAuth { return keyShard() }

// KeyChooser returns the key-auth filter that passes a request to the shard of its key.
//
// Deprecated: use the Shared resources of key-auth in [All].
func KeyChooser() proto.Message { return keyChooser() }

// KeyRefuser returns the key-auth filter of a group without keys.
//
// Deprecated: use the Shared resources of key-auth in [All].
func KeyRefuser() proto.Message { return keyRefuser() }

// KeyAnchor returns the filter that makes Envoy subscribe to every shard.
//
// Deprecated: use the Filters of key-auth in [All].
func KeyAnchor() proto.Message { return keyAnchor() }

// KeyHider returns the configuration that enables KeyHideFilter.
//
// Deprecated: use the Filters of key-auth in [All].
func KeyHider() proto.Message { return keyHider() }

// RateLimit returns the configuration of a rate limit filter without descriptors.
//
// Deprecated: use the Shared resources of limit-count in [All].
func RateLimit(filter string) *localratelimitv3.LocalRateLimit { return rateLimitOf(filter) }

// RegexRewrite translates a regex_uri pair for Envoy.
//
// Deprecated: use [Regex.Whole].
func RegexRewrite(pattern, template string) (regex, replacement string) {
	return Regex{pattern, template}.Whole()
}

// Rewritten applies a regex_uri pair to a path.
//
// Deprecated: use [Regex.Rewritten].
func Rewritten(pattern, template, path string) string {
	return Regex{pattern, template}.Rewritten(path)
}

// Chain lists the HTTP filters in the order in which requests pass them.
//
// Deprecated: use [Plugins.Chain].
func Chain() []Filter {
	var all []Filter
	for _, c := range Set().AtLevel(level.LimitShards.Level() - 1).Chain() { // an Effect enables no shard
		if c.Anchor {
			continue // see KeyAnchor
		}
		f := Filter{Name: c.Name, TypeURL: c.Config.GetTypeUrl(), Config: c.Fixed}
		f.Discovered = c.Discovered && c.Fixed == nil
		if !c.Discovered {
			f.Config, _ = c.Config.UnmarshalNew() // it was packed from a linked type
		}
		all = append(all, f)
	}
	return all
}

// Key returns the API key among the plugins of a consumer or credential, if it is valid and enabled.
//
// Deprecated: use [Plugins.Identify].
func (s *Plugins) Key(plugins map[string]*structpb.Struct, where resource.Where) (string, bool) {
	config, found := plugins["key-auth"]
	if refused, _ := s.Check("key-auth", where, config).Warnings(); !found || disabled(config) || len(refused) > 0 {
		return "", false
	}
	return config.GetFields()["key"].GetStringValue(), true
}

// Effect is what plugins do with the requests of a route or global rule. It lacks the Vary header of
// cors and the response body of ip-restriction.
//
// Deprecated: use [Output].
type Effect struct {
	PerFilter  map[string]*anypb.Any
	Rewrite    Rewrite
	RateLimits []*routev3.RateLimit
	Limits     []Limit
	// HidesKeys reports whether the route configuration needs KeyHider.
	HidesKeys bool
}

// Limit is a descriptor of a rate limit filter, with the actions that select it.
//
// Deprecated: use [Output].Parts.
type Limit struct {
	Filter     string
	RateLimit  *routev3.RateLimit
	Descriptor *ratelimitv3.LocalRateLimitDescriptor
}

// Route translates the plugins of a route. Plugins and settings that an Effect cannot express are
// reported as problems; do not serve a route that has any.
//
// Deprecated: use [Plugins.Compile].
func (s *Plugins) Route(routeID string, configs []Configured) (*Effect, resource.Problems) {
	return s.effect(resource.Key{Kind: musterv1.Kind_KIND_ROUTE, ID: routeID}, configs)
}

// GlobalRule is like Route for a global rule.
//
// Deprecated: use [Plugins.Compile].
func (s *Plugins) GlobalRule(ruleID string, configs []Configured) (*Effect, resource.Problems) {
	return s.effect(resource.Key{Kind: musterv1.Kind_KIND_GLOBAL_RULE, ID: ruleID}, configs)
}

// effectPlugins are the plugins of 68ca236.
var effectPlugins = []string{"cors", "ip-restriction", "key-auth", "limit-count", "proxy-rewrite"}

func (s *Plugins) effect(object resource.Key, configs []Configured) (*Effect, resource.Problems) {
	var unsupported resource.Problems
	reject := func(path string) {
		unsupported = append(unsupported, resource.Problem{
			Object: object, Path: path, Code: resource.CodeUnsupported, Message: "not supported by the deprecated Effect API", Hint: "use Plugins.Compile",
		})
	}
	var own []Configured
	for _, c := range configs {
		switch {
		case disabled(c.Config):
		case !slices.Contains(effectPlugins, c.Name) || c.Config.GetFields()["_meta"].GetStructValue().GetFields()["filter"] != nil:
			reject("plugins." + c.Name)
		case c.Name == "proxy-rewrite" && c.Config.GetFields()["method"] != nil: // its script is in the route configuration
			reject("plugins.proxy-rewrite.method")
		default:
			own = append(own, c)
		}
	}
	// An Effect includes the shared parts of a service's plugins, which Compile leaves to the service.
	out, problems := s.AtLevel(level.Oldest).compile(object, own, func(p *Plugin, out *Output, c Config) {
		out.owner = object
		p.Compile(out, c)
	})
	e := &Effect{PerFilter: out.PerFilter, Rewrite: out.Rewrite, RateLimits: out.RateLimits}
	if len(out.Rewrite.Regexes) > 0 {
		e.Rewrite.Pattern, e.Rewrite.Substitution = out.Rewrite.Regexes[0].Pattern, out.Rewrite.Regexes[0].Substitution
	}
	if len(out.Rewrite.Regexes) > 1 {
		reject("plugins.proxy-rewrite.regex_uri")
	}
	for _, part := range out.Parts {
		limits := &localratelimitv3.LocalRateLimit{}
		switch {
		case part.Name == groupsPart:
		case part.Name == keyHideFilter:
			e.HidesKeys = true
		case part.Plugin == "limit-count" && proto.Unmarshal(part.Config, limits) == nil:
			actions := out.RateLimits[min(len(e.Limits), len(out.RateLimits)):]
			if out.global() {
				actions = limits.GetRateLimits()
			}
			for i, d := range limits.GetDescriptors() {
				e.Limits = append(e.Limits, Limit{Filter: part.Name, RateLimit: actions[i], Descriptor: d})
			}
		default:
			reject("plugins")
		}
	}
	return e, append(problems, unsupported...)
}

// UseScriptsOfLevel3 replaces the scripts in a typed_per_filter_config by those of level 3, and reports
// whether there were any to replace.
//
// Deprecated: use [Plugins.UseLegacyScripts].
func UseScriptsOfLevel3(perFilter map[string]*anypb.Any) bool {
	return Set().AtLevel(level.FixedScripts.Level() - 1).UseLegacyScripts(perFilter)
}
