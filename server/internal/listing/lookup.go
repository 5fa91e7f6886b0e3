package listing

import (
	"iter"
	"slices"
	"sync"

	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/radix"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// Lookup narrows a search of one group down to the resources that have certain terms. Like an [Index], it follows
// the group only when it is used, and holds no resources. It is safe for concurrent use.
type Lookup struct {
	// Terms returns the terms of an entry. They may depend only on the entry and, for a route, on its service.
	Terms func(state.View, *state.Entry) []string

	mu   sync.Mutex
	at   cursor
	tree *radix.Tree[resource.Key] // by term and key
	// places has the keys that each resource has in tree.
	places map[resource.Key][][]byte
}

// Find yields each entry of g that has a term with one of the prefixes, once, and possibly other entries. g is
// committed, or results from it by transactions that may never be committed.
func (x *Lookup) Find(committed, g *state.Group, prefixes []string) iter.Seq[*state.Entry] {
	tree := x.follow(committed)
	keys, known := changedWithRoutes(cursorOf(committed), g)
	if tree == nil || !known {
		return g.View().Entries()
	}
	for _, prefix := range slices.Compact(slices.Sorted(slices.Values(prefixes))) {
		tree.Root().WalkPrefix([]byte(prefix), func(_ []byte, key resource.Key) bool {
			keys = append(keys, key)
			return false
		})
	}
	return func(yield func(*state.Entry) bool) {
		seen := map[resource.Key]bool{}
		for _, key := range keys {
			if e, found := g.View().Get(key); found && !seen[key] && !yield(e) {
				return
			}
			seen[key] = true
		}
	}
}

// follow returns the tree of g, or nil if the lookup is past it.
func (x *Lookup) follow(g *state.Group) *radix.Tree[resource.Key] {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.at.isAhead(g) {
		return nil
	}
	view := g.View()
	keys, known := changedWithRoutes(x.at, g)
	if !known {
		x.tree, x.places = radix.New[resource.Key](), map[resource.Key][][]byte{}
		for e := range view.Entries() {
			keys = append(keys, e.Key)
		}
	}
	txn := x.tree.Txn()
	for _, key := range keys {
		for _, place := range x.places[key] {
			txn.Delete(place)
		}
		delete(x.places, key)
		if e, found := view.Get(key); found {
			for _, term := range x.Terms(view, e) {
				place := []byte(term + "\x00" + key.String())
				txn.Insert(place, key)
				x.places[key] = append(x.places[key], place)
			}
		}
	}
	x.at, x.tree = cursorOf(g), txn.Commit()
	return x.tree
}

// changedWithRoutes is cursor.changed, with the routes of the changed services.
func changedWithRoutes(from cursor, g *state.Group) ([]resource.Key, bool) {
	keys, known := from.changed(g)
	services := map[string]bool{}
	for _, key := range keys {
		if key.Kind == musterv1.Kind_KIND_SERVICE && !services[key.ID] {
			services[key.ID] = true
			for e := range g.View().RoutesOf(key.ID) {
				keys = append(keys, e.Key)
			}
		}
	}
	return keys, known
}

// NameTerm is the term of a display name.
func NameTerm(name string) string { return name + "\x00" }

// NameTerms is a [Lookup.Terms] for display names.
func NameTerms(_ state.View, e *state.Entry) []string {
	names := display.Names(e.Resource)
	for i, name := range names {
		names[i] = NameTerm(name)
	}
	return names
}
