package impact

import (
	"cmp"
	"slices"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// Traffic is what a difference may do to requests. Routes have the names under which data planes count them after
// the change, and the lists are sorted. Stream routes are among them although nothing counts their traffic.
type Traffic struct {
	// Changed are the routes that change, and the new ones that may take the requests of others. Added are the
	// other new routes.
	Changed, Added, Deleted []string
	// Takes has the routes whose requests a changed route may take.
	Takes map[string][]string
	// Renamed has the new name for each name that changes.
	Renamed map[string]string
	// Wide is set if an object changes that may affect every request, such as a global rule or a certificate.
	Wide bool
	// Guarded has the routes whose requests meet other guards than before. With AllGuarded that may hold for all.
	Guarded    map[string]bool
	AllGuarded bool
}

// Traffic costs O(routes of the group) if a route is added or moves, and otherwise O(changed routes).
func (d Difference) Traffic() Traffic { return d.traffic(func(state.Change) bool { return true }) }

// traffic is Traffic for the routes and stream routes that counted selects.
func (d Difference) traffic(counted func(state.Change) bool) Traffic {
	t := Traffic{Takes: map[string][]string{}, Renamed: map[string]string{}, Guarded: map[string]bool{}}
	code := d // changed code is a changed guard
	code.Changes = nil
	for _, c := range d.Changes {
		if isCustomPlugin(c) {
			global := runsGlobally(d.After, c.Key)
			code.Changes, t.Wide, t.AllGuarded = append(code.Changes, c), t.Wide || global, t.AllGuarded || global
		} else if !isRoute(c.Key.Kind) && !servesRoutes(c.Key.Kind) {
			t.Wide, t.AllGuarded = true, t.AllGuarded || d.changesGuards(c)
		}
	}
	for _, c := range code.routes(isCustomPlugin) {
		if c.Before != nil {
			t.Guarded[nameOf(d.After, c.After)] = true
		}
	}
	routes, moving := d.routes(func(state.Change) bool { return true }), map[resource.Key]bool{}
	routes = slices.DeleteFunc(routes, func(c state.Change) bool { return !counted(c) })
	for _, c := range routes {
		moving[c.Key] = d.moves(c)
		if c.Before != nil && c.After != nil && nameOf(d.Before, c.Before) != nameOf(d.After, c.After) {
			t.Renamed[nameOf(d.Before, c.Before)] = nameOf(d.After, c.After)
		}
	}
	index := lazyIndex(d.Before, moving)
	hasStreams := false
	for range d.Before.All(musterv1.Kind_KIND_STREAM_ROUTE) {
		hasStreams = true
		break
	}
	for _, c := range routes {
		if c.After == nil {
			t.Deleted = append(t.Deleted, nameOf(d.Before, c.Before))
			continue
		}
		name := nameOf(d.After, c.After)
		if c.Before != nil && d.changesGuards(c) {
			t.Guarded[name] = true
		}
		if moving[c.Key] {
			t.addTaken(d, name, c.After, d.takenBy(index(), c.After))
		}
		if c.Before != nil || len(t.Takes[name]) > 0 || (c.Key.Kind == musterv1.Kind_KIND_STREAM_ROUTE && hasStreams) {
			t.Changed = append(t.Changed, name)
		} else {
			t.Added = append(t.Added, name)
		}
	}
	for _, names := range []*[]string{&t.Changed, &t.Added, &t.Deleted} {
		*names = slices.Compact(slices.Sorted(slices.Values(*names)))
	}
	return t
}

// addTaken notes that a route may take the requests of others. These then meet its guards instead of theirs.
func (t *Traffic) addTaken(d Difference, name string, route *state.Entry, taken []*state.Entry) {
	own := guardsOf(d.After, route).Plugins()
	for _, e := range taken {
		from := nameOf(d.Before, e)
		t.Takes[name] = append(t.Takes[name], cmp.Or(t.Renamed[from], from))
		if !guardsOf(d.Before, e).Plugins().Equal(own) {
			t.Guarded[name] = true
		}
	}
}

// nameOf returns the name under which the requests of a route or stream route are counted.
func nameOf(view state.View, e *state.Entry) string {
	route, stream, service := e.Resource.GetRoute(), e.Resource.GetStreamRoute(), serviceOf(view, e)
	return wire.TrafficRoute(cmp.Or(service.GetName(), service.GetId()), cmp.Or(route.GetName(), route.GetId(), stream.GetName(), stream.GetId()))
}
