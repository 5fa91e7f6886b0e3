package session

import (
	"slices"

	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/wire"
)

// The upgrade of a group that an earlier release wrote can change the filters that count local limits. See server/compile/DESIGN.md.

// followChains tells the kinds of an Envoy's filter chains from its subscriptions.
func (s *Session) followChains(t *typeState) {
	if view := &s.client.View; view.Envoy && t.typeURL == wire.ExtensionConfigType {
		view.ShardedChains, view.UnshardedChains = t.sub.names.has(wire.AllLimits), t.sub.names.has(wire.LimitFilter)
	}
}

// awaitsShardedRoutes reports whether listeners wait for routes, which may take several responses. A chain with
// shards refuses the limited routes from before the upgrade, whereas the older chain serves the routes of both.
func (s *Session) awaitsShardedRoutes(t *typeState, to *snapshot.Snapshot) bool {
	return t.typeURL == wire.ListenerType && s.client.View.UnshardedChains && to.ShardsLimits() &&
		slices.ContainsFunc(s.types, func(routes *typeState) bool {
			has := routes.acked.snapshot
			return s.rests(routes) && has != nil && !has.ShardsLimits() && !routes.acked.set.Same(to.Set(routes.typeURL, s.client.View))
		})
}
