package state

import (
	"iter"
	"slices"

	"github.com/musterhq/muster/internal/radix"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// DefaultHistoryLimit is how many revisions a group keeps unless it says otherwise.
const DefaultHistoryLimit = 200

// MaxHistoryLimit is the most revisions that a group may keep.
const MaxHistoryLimit = 10000

// Group is a gateway group at one revision, with its history.
type Group struct {
	// meta carries the revision, epoch and number of resources.
	meta    *musterv1.Group
	view    View
	history history
	// bytes is the size of the resources. Only a group with a quota of bytes pays for counting them; else it is 0.
	bytes uint64
	// staging is nil without a running rollout.
	staging *staging
	// forms has the forms of the current resources, under the keys of view.entries. It is nil if there are none.
	forms *radix.Tree[string]
}

// Change is one resource's difference between two revisions. Before is nil
// when the resource was created, After when it was deleted.
type Change struct {
	Key           resource.Key
	Before, After *Entry
}

// Result returns the kind of the change. A resource that was changed and changed back is
// UNCHANGED.
func (c Change) Result() musterv1.ChangeResult {
	switch {
	case c.Before == nil && c.After == nil:
		return musterv1.ChangeResult_CHANGE_RESULT_UNCHANGED
	case c.Before == nil:
		return musterv1.ChangeResult_CHANGE_RESULT_CREATED
	case c.After == nil:
		return musterv1.ChangeResult_CHANGE_RESULT_DELETED
	case c.Before == c.After || equalContent(c.Before.Resource, c.After.Resource):
		return musterv1.ChangeResult_CHANGE_RESULT_UNCHANGED
	}
	return musterv1.ChangeResult_CHANGE_RESULT_UPDATED
}

// Proto returns the change as a message for a response, with the bodies or without. Its key has a display name.
func (c Change) Proto(bodies bool) *musterv1.ResourceChange {
	m := &musterv1.ResourceChange{Key: c.Key.Proto(), Result: c.Result()}
	c.addBodies(m, true)
	if m.Key = namedKey(m); !bodies {
		m.Before, m.After = nil, nil
	}
	return m
}

func (c Change) addBodies(m *musterv1.ResourceChange, bodies bool) {
	if bodies && c.Before != nil {
		m.Before = c.Before.Resource
	}
	if bodies && c.After != nil {
		m.After = c.After.Resource
	}
}

// Meta describes the group, revision, epoch and number of resources included. It may hold secrets; see [Masked].
func (g *Group) Meta() *musterv1.Group { return g.meta }

// ID is the group's id.
func (g *Group) ID() string { return g.meta.GetId() }

// Revision is the group's current revision.
func (g *Group) Revision() uint64 { return g.meta.GetRevision() }

// Epoch is the store's epoch. Versions of a group order as (epoch, revision).
func (g *Group) Epoch() uint64 { return g.meta.GetEpoch() }

// Mark identifies the group's content. Two revisions have different marks even if two leaders
// gave them the same number. It is 0 before the first transaction and for revisions that were
// stored without one.
func (g *Group) Mark() uint64 {
	if r, found := g.history.get(g.Revision()); found {
		return r.mark
	}
	return 0
}

// View is the group at its current revision.
func (g *Group) View() View {
	v := g.view
	v.keyShards, v.ingress = g.meta.GetKeyShards(), g.meta.GetType() == TypeIngressController
	return v
}

// At returns the group at a kept revision or just before one; false if it was dropped or does not exist yet.
// Revision 0 is always the empty group. An old revision may have to be rebuilt, which costs
// O(changes since the oldest one).
func (g *Group) At(revision uint64) (View, bool) {
	switch {
	case revision == 0:
		return View{}, true
	case revision == g.Revision():
		return g.View(), true
	}
	v, found := g.history.at(revision)
	v.keyShards, v.ingress = found && g.meta.GetKeyShards(), found && g.meta.GetType() == TypeIngressController
	return v, found
}

// Oldest is the oldest revision, apart from 0, that At knows.
func (g *Group) Oldest() uint64 { return max(g.history.baseRev, min(1, g.Revision())) }

// Changes returns the differences between two revisions, merged per key and in key order; from
// may be newer than to. It costs O(changes between), and O(resources) if some of the revisions
// between are not kept. It is false unless At knows both.
func (g *Group) Changes(from, to uint64) ([]Change, bool) {
	before, ok := g.At(from)
	if !ok {
		return nil, false
	}
	after, ok := g.At(to)
	if !ok {
		return nil, false
	}
	var changes []Change
	for _, key := range g.touchedBetween(min(from, to), max(from, to), before, after) {
		b, _ := before.Get(key)
		a, _ := after.Get(key)
		if a != b {
			changes = append(changes, Change{key, b, a})
		}
	}
	return changes, true
}

// touchedBetween lists, in key order, the keys that may differ between two views.
func (g *Group) touchedBetween(low, high uint64, before, after View) []resource.Key {
	set := map[resource.Key]struct{}{}
	if between := g.history.between(low, high); uint64(len(between)) == high-low {
		for _, r := range between {
			for _, c := range r.info.GetChanges() {
				set[resource.KeyFromProto(c.GetKey())] = struct{}{}
			}
		}
	} else {
		// Not every revision between is kept.
		for c := range Differences(before, after) {
			set[c.Key] = struct{}{}
		}
	}
	keys := make([]resource.Key, 0, len(set))
	for k := range set {
		keys = append(keys, k)
	}
	slices.SortFunc(keys, compareKeys)
	return keys
}

// Revisions yields the kept history, newest first, without the objects before and after.
func (g *Group) Revisions() iter.Seq[*musterv1.Revision] {
	return func(yield func(*musterv1.Revision) bool) {
		for _, r := range slices.Backward(g.history.records) {
			if !yield(r.info) {
				return
			}
		}
	}
}

// RevisionInfo returns a kept revision, without the objects before and after.
func (g *Group) RevisionInfo(revision uint64) (*musterv1.Revision, bool) {
	if r, found := g.history.get(revision); found {
		return r.info, true
	}
	return nil, false
}

func compareKeys(a, b resource.Key) int {
	switch {
	case a == b:
		return 0
	case a.Less(b):
		return -1
	}
	return 1
}
