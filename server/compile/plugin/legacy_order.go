package plugin

import (
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/internal/level"
	"github.com/musterhq/muster/wire"
)

// Gateways below [level.APISIXOrder] run all steps of package extension in one filter. That filter must follow
// forward-auth and global restrictions, because it holds the cache, and precede the route's restrictions,
// because it holds hmac-auth. So their groups keep an older order of plugins.

// chainAt returns the filter chain of a level. The older one also has the filters of routes in APISIX's order,
// because it gets such routes while it drains.
func chainAt(l level.Level, plugins []Plugin) []ChainFilter {
	if l.Has(level.OuterCompression) {
		return withOuterCompression(withLimitShards(orderedChain(plugins)))
	}
	if l.Has(level.LimitShards) {
		return withLimitShards(orderedChain(plugins))
	}
	if l.Has(level.APISIXOrder) {
		return orderedChain(plugins)
	}
	all := chain(plugins, []stage{
		{true, []Phase{Outermost, Early, Authentication, Restricting, Limiting, Rewriting}},
		{false, []Phase{Outermost, Early, Authentication, Restricting, Rewriting, Limiting}},
	})
	return moved(all, wire.ForwardAuth, wire.ExtensionFilter)
}

// restrictedAfterExtension reports whether a plugin keeps requests out after package extension has seen them.
func (o *Output) restrictedAfterExtension() bool {
	return !o.level.Has(level.APISIXOrder) && o.has("ip-restriction", "ua-restriction", "referer-restriction", "consumer-restriction", "uri-blocker", "csrf")
}

// guardLegacyCache refuses the connections that a chain in APISIX's order still drains after the group's level
// was lowered. There the cache of a route in the older order would respond before the guards.
func (o *Output) guardLegacyCache() {
	if o.level.Has(level.APISIXOrder) || o.route == nil || o.restricted || !o.has("proxy-cache") {
		return
	}
	o.enable(uriBlockerFilter, denyRoute("403:draining", anyRequest(o.hasState(FilterKey(ownRestrictions)))))
}

// warnOfLegacyOrder reports where the older order shows for the plugin being compiled.
func (o *Output) warnOfLegacyOrder(config Config) {
	warn := func(field, message string) {
		o.warn(field, "below "+level.APISIXOrder.String()+" "+message, "raise the group to "+level.APISIXOrder.String())
	}
	switch limit := catalog.PluginNamed(o.plugin).Is(catalog.Limits); {
	case o.global() && o.plugin == "consumer-restriction":
		warn("", "global rules do not know the consumer that a route authenticates")
	case o.global() && limit && !isShared(config) && slices.Contains(limitCountOf(config).variables(), "consumer_name"):
		warn("key", "global rules do not know the consumer that a route authenticates")
	case o.plugin == "hmac-auth" && o.own == nil && o.has("key-auth", "basic-auth", "jwt-auth"):
		warn("", "the consumer is the one that this plugin finds; in APISIX the other authentication plugin decides")
	case o.own == nil && (!limit || isShared(config)) && o.rewrites(o.set.find(o.plugin).inspected(config)):
		warn("", "the plugin decides by the request as it was before proxy-rewrite")
	case limit && isShared(config) && o.restricted:
		warn("policy", "requests that the route's restrictions reject use up this limit")
	case o.plugin != "mocking" && catalog.PluginNamed(o.plugin).Phase == catalog.Access && o.Guards && o.has("redirect"):
		warn("", "the plugin runs before redirect")
	}
}

// rewrites reports whether the proxy-rewrite for the same requests changes one of the variables from Plugin.inspected.
func (o *Output) rewrites(variables []string) bool {
	return slices.ContainsFunc(o.configs, func(c Configured) bool {
		return c.Name == "proxy-rewrite" && slices.ContainsFunc(o.set.Sets(c), func(set string) bool {
			return slices.Contains(variables, set) || (strings.HasPrefix(set, "http_") && slices.Contains(variables, "http_"))
		})
	})
}
