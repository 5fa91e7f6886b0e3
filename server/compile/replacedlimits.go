package compile

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/radix"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
)

// A consumer's limit replaces those of routes, as tiers need. This file tells the write that first does so to a route.

// The names of the index entries of consumers and of routes with a limit. The plugin follows.
const (
	replacingPart   = "replacing/"
	replaceablePart = "replaceable/"
)

// maxNamedRoutes bounds the routes in a warning.
const maxNamedRoutes = 10

func limitsOfConsumers() []string { return []string{"limit-count", "limit-req"} }

func hasPlugin(configs []plugin.Configured, name string) bool {
	return slices.ContainsFunc(configs, func(c plugin.Configured) bool { return c.Name == name && !c.Disabled() })
}

// replacingLimits returns the index entries of a consumer. Each holds the key of the object with the limit.
func replacingLimits(configs []plugin.Configured) (parts []plugin.Part) {
	for _, c := range configs {
		if slices.Contains(limitsOfConsumers(), c.Name) && !c.Disabled() {
			parts = append(parts, plugin.Part{Name: replacingPart + c.Name, Config: []byte(c.Origin.String())})
		}
	}
	return parts
}

// replaceableLimits returns the index entries of a route.
func (c *routeCompiler) replaceableLimits(configs []plugin.Configured) (parts []plugin.Part) {
	for _, limit := range limitsOfConsumers() {
		if !hasPlugin(configs, limit) {
			continue
		}
		parts = append(parts, plugin.Part{Name: readsPrefix + plugin.Canonical("consumer_name")}) // a global rule may begin to authenticate
		if c.knowsConsumers(configs) {
			parts = append(parts, plugin.Part{Name: replaceablePart + limit})
		}
	}
	return parts
}

// warnOfReplacedLimits names the routes whose limit some consumer no longer meets after this write.
func (t *txn) warnOfReplacedLimits() {
	for _, limit := range limitsOfConsumers() {
		owner := firstPart(t.parts.Root(), replacingPart+limit)
		if owner == "" || t.start {
			continue
		}
		routes := t.newlyReplaced(limit)
		if len(routes) == 0 {
			continue
		}
		var names []string
		for _, key := range routes[:min(len(routes), maxNamedRoutes)] {
			names = append(names, key.String())
		}
		if more := len(routes) - len(names); more > 0 {
			names = append(names, fmt.Sprintf("%d more", more))
		}
		key, _ := resource.ParseKey(owner) // replacingLimits has written it
		t.warnings = append(t.warnings, resource.Problem{
			Object: key, Path: "plugins." + limit, Code: resource.CodeConflict, Warning: true,
			Message: "replaces the " + limit + " of " + strings.Join(names, ", ") + ", as the limit of any consumer does",
			Hint:    "a limit that must hold for all consumers belongs in a global rule",
		})
	}
}

// newlyReplaced returns all routes with a limit if consumers had none before, and otherwise those that have gained it.
func (t *txn) newlyReplaced(limit string) (routes []resource.Key) {
	entry := plugin.Part{Name: replaceablePart + limit}
	if firstPart(t.from.parts.Root(), replacingPart+limit) == "" {
		for _, p := range partsAt(t.parts.Root(), "\x00"+entry.Name+"\x00") {
			routes = append(routes, p.origin)
		}
		return routes
	}
	for _, id := range slices.Sorted(maps.Keys(t.todo)) {
		key := resource.Key{Kind: musterv1.Kind_KIND_ROUTE, ID: id}
		has := func(parts *radix.Node[part]) bool { _, found := parts.Get([]byte(partAt(entry, key))); return found }
		if has(t.parts.Root()) && !has(t.from.parts.Root()) {
			routes = append(routes, key)
		}
	}
	return routes
}
