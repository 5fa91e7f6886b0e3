package ownership

import (
	"maps"
	"slices"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// This file has the rule for anonymous_consumer. It works like a credential that every caller has, so with an owner's
// consumer it would pass that owner's consumer-restriction and use up the consumer's limits.

// anonymousReferences returns the anonymous consumers of an entry, which may be nil. They need not exist.
func anonymousReferences(e *state.Entry) (refs []resource.Reference) {
	for _, name := range slices.Sorted(maps.Keys(pluginsOf(e))) {
		for _, username := range configured(e, name).AnonymousConsumers() {
			consumer := resource.Key{Kind: musterv1.Kind_KIND_CONSUMER, ID: username}
			refs = append(refs, resource.Reference{To: consumer, Path: "plugins." + name})
		}
	}
	return refs
}

// checkAnonymous refuses a new use of a protected consumer as the anonymous one.
func (c *checker) checkAnonymous(change state.Change) {
	for _, ref := range anonymousReferences(change.After) {
		consumer, _ := c.After.Get(ref.To)
		if c.protects(consumer) && !slices.Contains(anonymousReferences(change.Before), ref) {
			c.refuse(change.Key, ref.Path, "would let callers without credentials act as %s", consumer, "set anonymous_consumer to a consumer of your own")
		}
	}
}

// anonymousGaps warns of the objects of others that already name a consumer which the owner creates or takes over.
func (g *gapFinder) anonymousGaps() {
	added := map[resource.Key]bool{}
	for _, change := range g.Changes {
		if change.Key.Kind == musterv1.Kind_KIND_CONSUMER && g.isOthers(change.Before) && !g.isOthers(change.After) {
			added[change.Key] = true
		}
	}
	if len(added) == 0 {
		return
	}
	g.warnOfOthers(resource.Key{}, "these objects have a consumer of the owner as their anonymous_consumer", requestHandlers(g.After), func(e *state.Entry) bool {
		return slices.ContainsFunc(anonymousReferences(e), func(ref resource.Reference) bool { return added[ref.To] })
	})
}
