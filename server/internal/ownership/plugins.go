package ownership

import (
	"cmp"
	"iter"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/internal/guard"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// This file has the rules for objects that change what an owner's plugins see or do.

const (
	realIP = "real-ip"
	// tracer is the plugin whose configuration on a route replaces that of a global rule. Others change only its headers.
	tracer = "opentelemetry"
)

// checkOverrides refuses what configures the plugin of a protected global rule.
func (c *checker) checkOverrides(change state.Change) {
	if rule := c.rules[change.Key.ID]; change.Key.Kind == musterv1.Kind_KIND_PLUGIN_METADATA && rule != nil {
		c.refuse(change.Key, "", "configures the plugin of %s", rule, "")
	}
	if rule := c.rules[tracer]; rule != nil && enables(change.After, tracer) && changesPlugin(change, tracer) {
		c.refuse(change.Key, "plugins."+tracer, "would replace the sampler of %s", rule, "remove the plugin")
	}
}

// checkClientAddress refuses changes of where the client's address comes from. After a removal, a restriction would see the
// address of a proxy. Deleting a route or service is harmless, because its requests go with it.
func (c *checker) checkClientAddress(change state.Change) {
	had, has := resourceOf(change.Before).GetSettings(), resourceOf(change.After).GetSettings()
	allRoutes := change.Key.Kind == musterv1.Kind_KIND_SETTINGS || change.Key.Kind == musterv1.Kind_KIND_GLOBAL_RULE
	var path string
	switch {
	case !proto.Equal(had.GetTrustedProxies(), has.GetTrustedProxies()):
		path = "trusted_proxies"
	case had.GetProxyProtocol() != has.GetProxyProtocol():
		path = "proxy_protocol"
	case !slices.Equal(had.GetProxyProtocolAddresses(), has.GetProxyProtocolAddresses()):
		path = "proxy_protocol_addresses"
	case (allRoutes || change.After != nil) && changesPlugin(change, realIP):
		path = "plugins." + realIP
	default:
		return
	}
	restricted := cmp.Or(c.rules[guard.IPRestriction], c.inputs[clientAddress])
	if restricted == nil && allRoutes {
		restricted = first(slices.Values(c.protected()), func(e *state.Entry) bool {
			return enables(e, guard.IPRestriction) || len(e.Resource.GetRoute().GetRemoteAddrs()) > 0
		})
	}
	if restricted != nil {
		c.refuse(change.Key, path, "changes the client address that %s restricts", restricted, "")
	}
}

// checkSlashes refuses to switch keep_escaped_slashes on beside a protected guard, whose requests would reach its upstream in new spellings.
// Switching it off weakens nothing.
func (c *checker) checkSlashes(change state.Change) {
	keeps := func(e *state.Entry) bool { return resource.KeepsSlashes(resourceOf(e).GetSettings()) }
	if !keeps(change.After) || keeps(change.Before) {
		return
	}
	guarded := first(slices.Values(c.protected()), func(e *state.Entry) bool {
		guards := guard.Of(e.Resource, getter(c.After))
		delete(guards, "hosts") // nearly every route has some
		return len(guards) > 0
	})
	if guarded != nil {
		c.refuse(change.Key, "keep_escaped_slashes", "changes the paths that pass the guards of %s", guarded, "")
	}
}

func changesPlugin(change state.Change, name string) bool {
	return !proto.Equal(pluginsOf(change.Before)[name], pluginsOf(change.After)[name])
}

// checkConsumers refuses a consumer's restriction that would replace the one of a protected route. A global rule that begins
// to authenticate gives all routes consumers, with the restrictions that those have already.
func (c *checker) checkConsumers(change state.Change) {
	switch change.Key.Kind {
	case musterv1.Kind_KIND_CONSUMER, musterv1.Kind_KIND_CONSUMER_GROUP:
		for _, name := range slices.Sorted(maps.Keys(pluginsOf(change.After))) {
			if isRestriction(name) && changesPlugin(change, name) && c.restrictions()[name] != nil {
				c.refuse(change.Key, "plugins."+name, "would replace the plugin of %s", c.restrictions()[name], "put the plugin on your routes")
			}
		}
	case musterv1.Kind_KIND_GLOBAL_RULE:
		if !authenticates(guard.Of(change.After.Resource, nil)) || authenticates(guard.Of(resourceOf(change.Before), nil)) {
			return
		}
		for _, name := range slices.Sorted(maps.Keys(c.restrictions())) {
			route := c.restrictions()[name]
			if first(consumersOf(c.After), func(e *state.Entry) bool { return pluginsOf(e)[name] != nil && e.Owner() != route.Owner() }) != nil {
				c.refuse(change.Key, "plugins", "would let the "+name+" of consumers replace that of %s", route, "authenticate on your services")
			}
		}
	default:
	}
}

// replaceableGuards returns one of some routes for each restriction that a consumer's plugin of the same name would replace.
func replaceableGuards(view state.View, routes []*state.Entry) map[string]*state.Entry {
	global := first(view.All(musterv1.Kind_KIND_GLOBAL_RULE), func(e *state.Entry) bool { return authenticates(guard.Of(e.Resource, nil)) })
	byPlugin := map[string]*state.Entry{}
	for _, e := range routes {
		if e.Key.Kind != musterv1.Kind_KIND_ROUTE {
			continue
		}
		guards := guard.Of(e.Resource, getter(view)).Plugins()
		for name := range guards {
			if isRestriction(name) && (global != nil || authenticates(guards)) {
				byPlugin[name] = e
			}
		}
	}
	return byPlugin
}

func isRestriction(name string) bool {
	row := catalog.PluginNamed(name)
	return row.Is(catalog.Guard) && !row.Is(catalog.Authenticates)
}

// authenticates reports whether some guards identify a consumer.
func authenticates(guards guard.Set) bool {
	return slices.ContainsFunc(catalog.PluginsWith(catalog.Credential), guards.Uses)
}

func consumersOf(view state.View) iter.Seq[*state.Entry] {
	return entriesOf(view, musterv1.Kind_KIND_CONSUMER_GROUP, musterv1.Kind_KIND_CONSUMER)
}
