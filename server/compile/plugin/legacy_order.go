package plugin

import (
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/internal/level"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// Gateways of feature level 2 run all steps of package extension in one filter. That filter must follow
// forward-auth and global restrictions, because it holds the cache, and precede the route's restrictions,
// because it holds hmac-auth. So groups of level 2 keep the order of plugins that they had.

// ordered reports whether plugins run in APISIX's order.
func (o *Output) ordered() bool { return o.level >= level.Fourth }

// level2Plugins returns the plugins without the filters for consumers' own plugins, and without
// StreamedBodyLimit and the shared expressions and scripts, which older gateways reject.
func level2Plugins(plugins []Plugin) []Plugin {
	plugins = slices.Clone(plugins)
	for i := range plugins {
		p := &plugins[i]
		p.Filters = slices.DeleteFunc(slices.Clone(p.Filters), func(f Filter) bool { return f.own != "" || f.Name == StreamedBodyLimit || f.Name == realIPSource })
		for j, f := range p.Filters {
			switch f.Name {
			case RealIP:
				p.Filters[j].Common, p.Filters[j].required = switchedOn(), false
			case consumerHeadersFilter:
				p.Filters[j].with = ""
			case methodFilter:
				p.Filters[j] = Filter{Name: f.Name, Config: f.Config}
			}
		}
		p.Shared = slices.DeleteFunc(slices.Clone(p.Shared), func(s Shared) bool { return strings.HasPrefix(s.Name, ownPrefix) })
	}
	return plugins
}

// level2Chain has the filters of routes of level 4, too: it gets such routes while it drains.
func level2Chain(plugins []Plugin) []ChainFilter {
	all := chain(plugins, []stage{
		{true, []Phase{Outermost, Early, Authentication, Restricting, Limiting, Rewriting}},
		{false, []Phase{Outermost, Early, Authentication, Restricting, Rewriting, Limiting}},
	})
	return moved(all, wire.ForwardAuth, wire.ExtensionFilter)
}

// lacksOwnFilters refuses a field of a consumer's plugin at level 2, whose chains lack the filters for it.
func (o *Output) lacksOwnFilters(field string) bool {
	if !o.ordered() {
		o.conflict = problemAt(field, resource.CodeUnsupported, "needs level 4 on a consumer or consumer group", "raise the group's level")
	}
	return !o.ordered()
}

// restrictedAtLevel2 reports whether a plugin keeps requests out after package extension has seen them.
func (o *Output) restrictedAtLevel2() bool {
	return !o.ordered() && o.has("ip-restriction", "ua-restriction", "referer-restriction", "consumer-restriction", "uri-blocker", "csrf")
}

// guardCacheAtLevel2 refuses the connections that a chain of level 4 still drains after the group's level
// was lowered. There the cache of a route of level 2 would respond before the guards.
func (o *Output) guardCacheAtLevel2() {
	if o.ordered() || o.route == nil || o.restricted || !o.has("proxy-cache") {
		return
	}
	o.enable(uriBlockerFilter, denying("403:draining", anyRequest(o.hasState(FilterKey(ownRestrictions)))))
}

// warnAtLevel2 reports where the order of level 2 shows for the plugin being compiled.
func (o *Output) warnAtLevel2(config Config) {
	warn := func(field, message string) { o.warn(field, "below level 4 "+message, "raise the group to level 4") }
	switch limit := slices.Contains([]string{"limit-count", "limit-req", "limit-conn"}, o.plugin); {
	case o.global() && o.plugin == "consumer-restriction":
		warn("", "global rules do not know the consumer that a route authenticates")
	case o.global() && limit && !isShared(config) && slices.Contains(limitCountOf(config).variables(), "consumer_name"):
		warn("key", "global rules do not know the consumer that a route authenticates")
	case o.plugin == "hmac-auth" && o.own == nil && o.has("key-auth", "basic-auth", "jwt-auth"):
		warn("", "the consumer is the one that this plugin finds; in APISIX the other authentication plugin decides")
	case o.own == nil && (!limit || isShared(config)) && o.rewrites(inspected(o.plugin, config)):
		warn("", "the plugin decides by the request as it was before proxy-rewrite")
	case limit && isShared(config) && o.restricted:
		warn("policy", "requests that the route's restrictions reject use up this limit")
	case o.plugin != "mocking" && catalog.PluginNamed(o.plugin).Phase == catalog.Access && o.Guards && o.has("redirect"):
		warn("", "the plugin runs before redirect")
	}
}

// rewrites reports whether the proxy-rewrite for the same requests changes one of the variables from inspected.
func (o *Output) rewrites(variables []string) bool {
	return slices.ContainsFunc(o.configs, func(c Configured) bool {
		return c.Name == "proxy-rewrite" && slices.ContainsFunc(c.Sets(), func(set string) bool {
			return slices.Contains(variables, set) || strings.HasPrefix(set, "http_") && slices.Contains(variables, "http_")
		})
	})
}
