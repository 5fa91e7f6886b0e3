package impact

import (
	"cmp"
	"iter"
	"slices"

	"github.com/musterhq/muster/internal/guard"
	"github.com/musterhq/muster/internal/overlap"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/internal/reduced"
)

// Difference is two views of a group, and the changes that lead from one to the other.
type Difference struct {
	Before, After state.View
	Changes       []state.Change
	// Find may be nil. It yields at least the entries of After of whose [Places] one has one of the prefixes, each once.
	Find func(prefixes []string) iter.Seq[*state.Entry]
}

// Places returns the [overlap.Places] of a route, and none for other entries.
func Places(view state.View, e *state.Entry) []string {
	if e.Key.Kind != musterv1.Kind_KIND_ROUTE {
		return nil
	}
	return overlap.Places(e.Resource.GetRoute(), serviceOf(view, e))
}

// near yields at least the routes of After whose requests some routes of Before may take.
func (d Difference) near(routes []*state.Entry) iter.Seq[*state.Entry] {
	all := d.After.All(musterv1.Kind_KIND_ROUTE)
	if d.Find == nil {
		return all
	}
	var reach overlap.Reach
	for _, e := range routes {
		if !reach.Add(e.Resource.GetRoute(), serviceOf(d.Before, e)) {
			return all
		}
	}
	return d.Find(reach.Prefixes)
}

// Near yields at least the routes of After whose requests some routes of After may take.
func (d Difference) Near(routes []*state.Entry) iter.Seq[*state.Entry] {
	d.Before = d.After
	return d.near(routes)
}

// Takers yields at least the routes of After that may take requests from some of its routes, by id.
func (d Difference) Takers(routes []*state.Entry) iter.Seq[*state.Entry] {
	var reach overlap.Reach
	if d.Find == nil || slices.ContainsFunc(routes, func(e *state.Entry) bool { return !reach.AddTakers(e.Resource.GetRoute(), serviceOf(d.After, e)) }) {
		return d.After.All(musterv1.Kind_KIND_ROUTE)
	}
	found := slices.DeleteFunc(slices.Collect(d.Find(reach.Prefixes)), func(e *state.Entry) bool { return e.Key.Kind != musterv1.Kind_KIND_ROUTE })
	slices.SortFunc(found, func(a, b *state.Entry) int { return cmp.Compare(a.Key.ID, b.Key.ID) })
	return slices.Values(found)
}

// Rerouted returns the routes of After that are new, match other requests, or have other guards or another owner than before.
func (d Difference) Rerouted() (routes []*state.Entry) {
	follow := func(c state.Change) bool {
		return c.Key.Kind != musterv1.Kind_KIND_UPSTREAM && !reduced.Equal(resourceOf(c.Before), resourceOf(c.After))
	}
	for _, c := range d.routes(follow) {
		routeExists := c.Key.Kind == musterv1.Kind_KIND_ROUTE && c.After != nil
		changesOwner := c.Before.Owner() != c.After.Owner()
		if routeExists && (d.moves(c) || d.changesGuards(c) || changesOwner) {
			routes = append(routes, c.After)
		}
	}
	return routes
}

// routes returns the routes and stream routes that change, also through the objects that they use. follow selects
// the changes of other objects that count. Before and After may be the same entry.
func (d Difference) routes(follow func(state.Change) bool) (routes []state.Change) {
	seen := map[resource.Key]bool{}
	var add func(resource.Key)
	add = func(key resource.Key) {
		if seen[key] {
			return
		}
		seen[key] = true
		var users []*state.Entry
		switch key.Kind {
		case musterv1.Kind_KIND_ROUTE, musterv1.Kind_KIND_STREAM_ROUTE:
			before, _ := d.Before.Get(key)
			if after, _ := d.After.Get(key); before != nil || after != nil {
				routes = append(routes, state.Change{Key: key, Before: before, After: after})
			}
		case musterv1.Kind_KIND_SERVICE:
			users = slices.AppendSeq(slices.Collect(d.After.RoutesOf(key.ID)), d.After.StreamRoutesOf(key.ID))
		case musterv1.Kind_KIND_UPSTREAM, musterv1.Kind_KIND_PLUGIN_CONFIG:
			users = slices.Collect(d.After.Referrers(key))
		case musterv1.Kind_KIND_CUSTOM_PLUGIN:
			for user := range CodeUsers(d.After, key) {
				users = append(users, user)
			}
		default:
		}
		for _, user := range users {
			add(user.Key)
		}
	}
	for _, c := range d.Changes {
		if isRoute(c.Key.Kind) || follow(c) {
			add(c.Key)
		}
	}
	return routes
}

func isRoute(kind musterv1.Kind) bool {
	return kind == musterv1.Kind_KIND_ROUTE || kind == musterv1.Kind_KIND_STREAM_ROUTE
}

// servesRoutes reports whether objects of a kind have an effect only through the routes that use them.
func servesRoutes(kind musterv1.Kind) bool {
	return kind == musterv1.Kind_KIND_SERVICE || kind == musterv1.Kind_KIND_UPSTREAM || kind == musterv1.Kind_KIND_PLUGIN_CONFIG
}

func resourceOf(e *state.Entry) *musterv1.Resource {
	if e == nil {
		return nil
	}
	return e.Resource
}

func get(view state.View, key resource.Key) *musterv1.Resource {
	e, _ := view.Get(key)
	return resourceOf(e)
}

// serviceOf returns the service of a route or stream route, or nil.
func serviceOf(view state.View, e *state.Entry) *musterv1.Service {
	id := cmp.Or(e.Resource.GetRoute().GetServiceId(), e.Resource.GetStreamRoute().GetServiceId())
	return get(view, resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: id}).GetService()
}

// guardsOf returns the guards of an entry, which may be nil.
func guardsOf(view state.View, e *state.Entry) guard.Set {
	return guard.Of(resourceOf(e), func(key resource.Key) *musterv1.Resource { return get(view, key) })
}

func globalGuards(view state.View) guard.Set {
	var rules []*musterv1.Resource
	for e := range view.All(musterv1.Kind_KIND_GLOBAL_RULE) {
		rules = append(rules, e.Resource)
	}
	return guard.Global(rules, func(key resource.Key) *musterv1.Resource { return get(view, key) })
}

func (d Difference) changesGuards(c state.Change) bool {
	return !guardsOf(d.Before, c.Before).Equal(guardsOf(d.After, c.After))
}

// moves reports whether a route is added or deleted, or matches other requests than before.
func (d Difference) moves(c state.Change) bool {
	return c.Key.Kind == musterv1.Kind_KIND_ROUTE && (c.Before == nil || c.After == nil ||
		!overlap.SameRequests(c.Before.Resource.GetRoute(), serviceOf(d.Before, c.Before), c.After.Resource.GetRoute(), serviceOf(d.After, c.After)))
}

// takenBy returns the routes of the view before whose requests a route of the view after may take.
func (d Difference) takenBy(index *overlap.Index, route *state.Entry) (taken []*state.Entry) {
	for _, id := range index.TakenBy(route.Resource.GetRoute(), serviceOf(d.After, route)) {
		e, _ := d.Before.Get(resource.Key{Kind: musterv1.Kind_KIND_ROUTE, ID: id})
		taken = append(taken, e)
	}
	return taken
}
