package server

import (
	"cmp"
	"slices"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// changedRoutes returns the routes that a rollout adds or changes, also through the objects that they use, sorted.
// It is nil if there are none, as for a global rule. Stream routes are among them although nothing counts their
// traffic, so that other requests do not pass their gates. Data planes count by name, so renamed gives the
// candidate's name for each stable name that changes.
func changedRoutes(g *state.Group) (routes []string, renamed map[string]string) {
	view, stable := g.View(), g.Stable().View()
	renamed = map[string]string{}
	var add func(*state.Entry)
	add = func(e *state.Entry) {
		var users []*state.Entry
		switch key := resource.KeyOf(e.Resource); key.Kind {
		case musterv1.Kind_KIND_ROUTE, musterv1.Kind_KIND_STREAM_ROUTE:
			name := trafficRoute(view, e)
			routes = append(routes, name)
			if before, found := stable.Get(key); found && trafficRoute(stable, before) != name {
				renamed[trafficRoute(stable, before)] = name
			}
		case musterv1.Kind_KIND_SERVICE:
			users = slices.AppendSeq(slices.Collect(view.RoutesOf(key.ID)), view.StreamRoutesOf(key.ID))
		case musterv1.Kind_KIND_UPSTREAM, musterv1.Kind_KIND_PLUGIN_CONFIG:
			users = slices.Collect(view.Referrers(key))
		default:
		}
		for _, user := range users {
			add(user)
		}
	}
	for _, c := range g.Staged() {
		if c.After != nil {
			add(c.After)
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(routes))), renamed
}

// trafficRoute returns the name under which the requests of a route or stream route are counted.
func trafficRoute(view state.View, e *state.Entry) string {
	route, stream := e.Resource.GetRoute(), e.Resource.GetStreamRoute()
	var service *musterv1.Service
	if parent, found := view.Get(resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: cmp.Or(route.GetServiceId(), stream.GetServiceId())}); found {
		service = parent.Resource.GetService()
	}
	return wire.TrafficRoute(cmp.Or(service.GetName(), service.GetId()), cmp.Or(route.GetName(), route.GetId(), stream.GetName(), stream.GetId()))
}
