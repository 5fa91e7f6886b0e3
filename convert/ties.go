package convert

import (
	"fmt"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/closed"
	"github.com/musterhq/muster/internal/precedence"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// untie lowers priorities until no two routes with equal path and priority can match one request. The one with
// the lower rank wins, and then the earlier.
func untie(resources []*musterv1.Resource, rankOf func(*musterv1.Route) string) {
	type ranked struct {
		*musterv1.Route
		rank string
	}
	var routes []ranked
	services := map[string]*musterv1.Service{}
	for _, r := range resources {
		if s := r.GetService(); s != nil {
			services[s.GetId()] = s
		} else if route := r.GetRoute(); route != nil {
			routes = append(routes, ranked{route, rankOf(route)})
		}
	}
	slices.SortStableFunc(routes, func(a, b ranked) int { return strings.Compare(a.rank, b.rank) })
	described := make([]*precedence.Route, len(routes))
	for i, r := range routes {
		described[i] = precedence.New(r.Route, services[r.GetServiceId()])
	}
	for i, priority := range precedence.Untie(described) {
		if priority != resource.RoutePriority(routes[i].Route) {
			setPriority(routes[i].Route, priority)
		}
	}
}

// setPriority sets the priority of a route, and omits 0.
func setPriority(r *musterv1.Route, priority int64) {
	resource.SetRoutePriority(r, priority)
	if priority == 0 {
		r.Priority = nil
	}
}

// byConditions ranks the route with more conditions first.
func byConditions(r *musterv1.Route) string {
	return fmt.Sprintf("%09d", 1<<20-precedence.Conditions(r))
}

// closedFirst ranks the routes that a wider match has made equal. An open one must not take the requests of a
// closed one that matches the same.
func closedFirst(r *musterv1.Route) string {
	return fmt.Sprint(byConditions(r), !closed.Is(r.GetPlugins()))
}
