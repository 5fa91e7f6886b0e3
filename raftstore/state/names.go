package state

import (
	"cmp"
	"slices"

	"github.com/musterhq/muster/internal/display"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// Display names are computed from the objects, and are neither in the log nor in snapshots. So servers of
// different versions have the same state, and histories that older versions wrote have names too.

// DisplayName returns what people call an object with a derived id; "" if the view does not have it.
func (v View) DisplayName(key resource.Key) string {
	return display.Among(func(key resource.Key) *musterv1.Resource {
		if e, found := v.Get(key); found {
			return e.Resource
		}
		return nil
	})(key)
}

// DisplayName is [View.DisplayName] for both sides of a rollout, and for objects that one of the last
// [DefaultHistoryLimit] revisions deleted.
func (g *Group) DisplayName(key resource.Key) string {
	name := g.view.DisplayName(key)
	if name == "" && g.staging != nil {
		name = g.staging.stable.DisplayName(key)
	}
	recent := g.history.records[max(0, len(g.history.records)-DefaultHistoryLimit):]
	for i := len(recent) - 1; i >= 0 && name == ""; i-- {
		name = recent[i].changeOf(key).GetKey().GetDisplayName()
	}
	return name
}

// ChangeOf returns a kept revision's change of one object, without the bodies; nil if there is none. It is shared;
// do not modify it. It costs O(log changes).
func (g *Group) ChangeOf(revision uint64, key resource.Key) *musterv1.ResourceChange {
	if r, found := g.history.get(revision); found {
		return r.changeOf(key)
	}
	return nil
}

func (r *record) changeOf(key resource.Key) *musterv1.ResourceChange {
	changes := r.info.GetChanges()
	i, found := slices.BinarySearchFunc(changes, key, func(c *musterv1.ResourceChange, key resource.Key) int {
		return compareKeys(resource.KeyFromProto(c.GetKey()), key)
	})
	if !found {
		return nil
	}
	return changes[i]
}

// namedKey returns the key of a change that has its bodies, with the name that the object had afterwards, or
// before its deletion.
func namedKey(c *musterv1.ResourceChange) *musterv1.ResourceKey {
	if body := cmp.Or(c.GetAfter(), c.GetBefore()); body != nil && display.Derived(resource.KeyFromProto(c.GetKey())) {
		return display.Key(body)
	}
	return c.GetKey()
}
