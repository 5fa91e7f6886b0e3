package listing

import (
	"crypto/sha256"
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
	// Terms returns the terms of an entry. They may depend only on the entry and, for a route, on what Inherited
	// returns for its service.
	Terms func(state.View, *state.Entry) []string
	// Inherited is nil if no term depends on a service. It keeps a change of nodes from costing as much as the service's routes.
	Inherited func(*musterv1.Service) string

	mu   sync.Mutex
	at   cursor
	tree *radix.Tree[resource.Key] // by term and key
	// places has the keys that each resource has in tree.
	places map[resource.Key][][]byte
	// inherited has the results of Inherited from which the terms in tree were made.
	inherited map[resource.Key]string
}

// Find yields each entry of g that has a term with one of the prefixes, once, and possibly other entries. g is
// committed, or results from it by transactions that may never be committed.
func (x *Lookup) Find(committed, g *state.Group, prefixes []string) iter.Seq[*state.Entry] {
	tree := x.follow(committed)
	keys, known := x.changed(cursorOf(committed), g, func(service resource.Key) string { return x.inheritedIn(committed.View(), service) })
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
	keys, known := x.changed(x.at, g, func(service resource.Key) string { return x.inherited[service] })
	if !known {
		x.tree, x.places, x.inherited = radix.New[resource.Key](), map[resource.Key][][]byte{}, map[resource.Key]string{}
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
		delete(x.inherited, key)
		if inherited := x.inheritedIn(view, key); inherited != "" {
			x.inherited[key] = inherited
		}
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

// changed is cursor.changed, with the routes of the services that pass on something else than they did at the cursor.
func (x *Lookup) changed(from cursor, g *state.Group, inherited func(service resource.Key) string) ([]resource.Key, bool) {
	keys, known := from.changed(g)
	seen := map[resource.Key]bool{}
	for _, key := range keys {
		if !seen[key] && x.inheritedIn(g.View(), key) != inherited(key) {
			for e := range g.View().RoutesOf(key.ID) {
				keys = append(keys, e.Key)
			}
		}
		seen[key] = true
	}
	return keys, known
}

// inheritedIn is empty for a key that is not that of a service in the view.
func (x *Lookup) inheritedIn(view state.View, key resource.Key) string {
	if x.Inherited != nil && key.Kind == musterv1.Kind_KIND_SERVICE {
		if e, found := view.Get(key); found {
			return x.Inherited(e.Resource.GetService())
		}
	}
	return ""
}

// NameTerm is the term of a display name.
func NameTerm(name string) string { return name + "\x00" }

// NameTerms is a [Lookup.Terms] for display names, and for given names that are not displayed.
func NameTerms(_ state.View, e *state.Entry) []string {
	names := display.Names(e.Resource)
	if given := display.Given(e.Resource); given != "" && !slices.Contains(names, given) {
		names = append(names, given)
	}
	for i, name := range names {
		names[i] = NameTerm(name)
	}
	return names
}

// LikenessTerm is the term of the resources that have the same [resource.Likeness] as one.
func LikenessTerm(r *musterv1.Resource) string {
	sum := sha256.Sum256([]byte(resource.Likeness(r)))
	return string(sum[:8])
}

// LikenessTerms returns a [Lookup.Terms] for the [LikenessTerm] of one kind.
func LikenessTerms(kind musterv1.Kind) func(state.View, *state.Entry) []string {
	return func(_ state.View, e *state.Entry) []string {
		if e.Key.Kind != kind {
			return nil
		}
		return []string{LikenessTerm(e.Resource)}
	}
}
