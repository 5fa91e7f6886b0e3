package ownership

import (
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/overlap"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// fewOwned is the number of owned objects up to which visiting them is cheaper than keeping an index of the group's routes.
const fewOwned = 256

// checkRoutes refuses the routes that begin to take requests from a protected one, by a tie or past a guard.
func (c *checker) checkRoutes() {
	var owned []*state.Entry
	for e := range c.After.Owned() {
		if owned = append(owned, e); len(owned) > fewOwned {
			break
		}
	}
	isClaimed := func(e *state.Entry) bool { return e.Key.Kind == musterv1.Kind_KIND_ROUTE && c.protects(e) }
	if c.enforces() || (len(owned) <= fewOwned && !slices.ContainsFunc(owned, isClaimed)) {
		return
	}
	routes, rivals := c.Rerouted(), slices.Values(owned)
	if len(owned) > fewOwned && len(routes) > 0 {
		rivals = c.Near(routes)
	}
	claims := claimsOf(c.After, filter(rivals, isClaimed))
	for _, e := range routes {
		capture, found := claims.CaptureBy(routeOf(c.After, e))
		if !found {
			continue
		}
		message, remedy := "matches the same requests as %s", "use another host or path, or a lower priority"
		if len(capture.Avoided) > 0 {
			message, remedy = "may take requests from %s, past its "+strings.Join(capture.Avoided, ", "), "use another host or path"
		}
		from, _ := c.After.Get(resource.Key{Kind: musterv1.Kind_KIND_ROUTE, ID: capture.From})
		c.refuseBeside(e.Key, "uris", message, capture.Title, from.Owner(), remedy)
	}
}

func routeOf(view state.View, e *state.Entry) *overlap.Route {
	return overlap.NewRoute(e.Resource, getter(view), nil)
}

func claimsOf(view state.View, routes iter.Seq[*state.Entry]) *overlap.Claims {
	claims := &overlap.Claims{}
	for e := range routes {
		claims.Add(routeOf(view, e))
	}
	return claims
}

// routeGaps warns of the other objects that get around the guards of the owner's new or changed routes.
func (g *gapFinder) routeGaps() {
	routes := slices.DeleteFunc(g.Rerouted(), func(e *state.Entry) bool { return g.isOthers(e) || !routeOf(g.After, e).Guarded() })
	if len(routes) == 0 {
		return
	}
	claims, restrictions := claimsOf(g.After, slices.Values(routes)), replaceableGuards(g.After, routes)
	g.warnOfOthers(resource.Key{}, "these routes may take requests from the owner's, past their guards", g.Takers(routes), func(e *state.Entry) bool {
		capture, _ := claims.CaptureBy(routeOf(g.After, e))
		return len(capture.Avoided) > 0
	})
	set := pluginsIn(g.After)
	g.warnOfOthers(resource.Key{}, "the code of these objects can read, change and answer the requests of the owner's routes", g.After.All(musterv1.Kind_KIND_GLOBAL_RULE), func(e *state.Entry) bool {
		return slices.ContainsFunc(slices.Collect(enabledPlugins(e)), set.IsCode)
	})
	for _, name := range slices.Sorted(maps.Keys(restrictions)) {
		g.warnOfOthers(restrictions[name].Key, "consumers replace the route's "+name+" with their own", consumersOf(g.After), func(e *state.Entry) bool { return pluginsOf(e)[name] != nil })
	}
}
