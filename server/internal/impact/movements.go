package impact

import (
	"slices"
	"sync"

	"github.com/musterhq/muster/internal/overlap"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// movements tells between which routes a difference may move requests.
type movements struct {
	// takes has the routes of Before whose requests each route may take. leaves has an entry for each narrowed route,
	// with the wider routes of After that would get the requests which it no longer matches.
	takes, leaves map[resource.Key][]*state.Entry
	// narrowed and heirs are the names of the keys and values of leaves, sorted.
	narrowed, heirs []string
}

// placed is a route, which may be nil, in its view.
type placed struct {
	view  state.View
	route *state.Entry
}

func (p placed) covers(other placed) bool {
	return p.route != nil && overlap.Covers(p.route.Resource.GetRoute(), serviceOf(p.view, p.route), other.route.Resource.GetRoute(), serviceOf(other.view, other.route))
}

// movements costs O(routes of the group) if a route is added, moves or goes.
func (d Difference) movements() movements {
	m := movements{takes: map[resource.Key][]*state.Entry{}, leaves: map[resource.Key][]*state.Entry{}}
	routes := slices.DeleteFunc(d.routes(func(c state.Change) bool { return c.Key.Kind == musterv1.Kind_KIND_SERVICE }), func(c state.Change) bool { return !d.moves(c) })
	moving := map[resource.Key]bool{}
	for _, c := range routes {
		moving[c.Key] = true
	}
	earlier, later := lazyIndex(d.Before, moving), lazyIndex(d.After, nil)
	for _, c := range routes {
		before, after := placed{d.Before, c.Before}, placed{d.After, c.After}
		if c.After != nil && !before.covers(after) {
			m.takes[c.Key] = d.takenBy(earlier(), c.After)
		}
		if c.Before == nil || after.covers(before) {
			continue
		}
		heirs, replaced := d.heirsOf(before, later(), moving)
		if replaced {
			continue
		}
		m.leaves[c.Key] = heirs
		if c.After == nil {
			after = before
		}
		m.narrowed = append(m.narrowed, nameOf(after.view, after.route))
		for _, heir := range heirs {
			m.heirs = append(m.heirs, nameOf(d.After, heir))
		}
	}
	slices.Sort(m.narrowed)
	slices.Sort(m.heirs)
	m.narrowed, m.heirs = slices.Compact(m.narrowed), slices.Compact(m.heirs)
	return m
}

// heirsOf returns the routes of After that would get the requests of a route. Those that the change makes for a part of
// them are meant to. replaced is set if one is made for all, as is the same route under another id.
func (d Difference) heirsOf(before placed, index *overlap.Index, moving map[resource.Key]bool) (heirs []*state.Entry, replaced bool) {
	for _, id := range index.TakenBy(before.route.Resource.GetRoute(), serviceOf(d.Before, before.route)) {
		e, _ := d.After.Get(resource.Key{Kind: musterv1.Kind_KIND_ROUTE, ID: id})
		if other := (placed{d.After, e}); moving[e.Key] && other.covers(before) {
			return nil, true
		} else if !moving[e.Key] || !before.covers(other) {
			heirs = append(heirs, e)
		}
	}
	return heirs, false
}

// lazyIndex returns a function that indexes the routes of a view once. leaving has those that leave their place.
func lazyIndex(view state.View, leaving map[resource.Key]bool) func() *overlap.Index {
	return sync.OnceValue(func() *overlap.Index {
		var index overlap.Index
		for e := range view.All(musterv1.Kind_KIND_ROUTE) {
			index.Add(e.Resource.GetRoute(), serviceOf(view, e), leaving[e.Key])
		}
		return &index
	})
}
