package impact

import (
	"slices"

	"github.com/musterhq/muster/internal/overlap"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// narrowed returns the fields Narrowed and Heirs of [Evidence]. It costs O(routes of the group) if a route moves or goes.
func (d Difference) narrowed() (narrowed, heirs []string) {
	moving := map[resource.Key]bool{}
	var leaving []state.Change
	for _, c := range d.routes(func(c state.Change) bool { return c.Key.Kind == musterv1.Kind_KIND_SERVICE }) {
		if moving[c.Key] = d.moves(c); moving[c.Key] && c.Before != nil {
			leaving = append(leaving, c)
		}
	}
	if len(leaving) == 0 {
		return nil, nil
	}
	var index overlap.Index
	for e := range d.After.All(musterv1.Kind_KIND_ROUTE) {
		index.Add(e.Resource.GetRoute(), serviceOf(d.After, e), false)
	}
	for _, c := range leaving {
		route, service := c.Before.Resource.GetRoute(), serviceOf(d.Before, c.Before)
		covers := func(e *state.Entry) bool {
			return e != nil && overlap.Covers(e.Resource.GetRoute(), serviceOf(d.After, e), route, service)
		}
		covered, others := covers(c.After), []string(nil)
		for _, id := range index.TakenBy(route, service) {
			if e, _ := d.After.Get(resource.Key{Kind: musterv1.Kind_KIND_ROUTE, ID: id}); moving[e.Key] {
				covered = covered || covers(e) // such as the same route under another id
			} else {
				others = append(others, nameOf(d.After, e))
			}
		}
		if !covered {
			narrowed, heirs = append(narrowed, d.nameAfter(c)), append(heirs, others...)
		}
	}
	slices.Sort(narrowed)
	slices.Sort(heirs)
	return slices.Compact(narrowed), slices.Compact(heirs)
}
