package compile

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	guards "github.com/musterhq/muster/internal/guard"
	"github.com/musterhq/muster/internal/overlap"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// warnOfTies warns of the changed routes that share requests with another of the same host, path and priority. The
// tree has such routes side by side, so it visits no others.
func (t *txn) warnOfTies() {
	before, after := &routeReader{view: t.from.usage.view}, &routeReader{view: t.view}
	ids := maps.Keys(t.todo)
	after.written = func(r *musterv1.Route) bool { return t.changedFor(r) != resource.Key{} || t.leadsToChangedUpstream(r) }
	if t.ruleSet && len(before.globalGuards()) > 0 && !before.globalGuards().Equal(after.globalGuards()) {
		// The rules may have made up for a guard that a route lacks.
		after.written = func(*musterv1.Route) bool { return true }
		ids = func(yield func(string) bool) {
			t.routes.Root().Walk(func(id []byte, _ placedRoute) bool { return !yield(string(id)) })
		}
	}
	crowded := map[[2]string]*placement{}
	hosts := hostComparison{tree: t.after, routes: after, earlier: t.from.tree, earlierRoutes: before}
	for id := range ids {
		route, _ := t.routes.Get([]byte(id))
		for _, p := range route.placements {
			tied, spans := len(t.after.neighbours(p)) > 1, t.after.open.Len() > 0
			if (!tied && !spans) || !after.written(after.get(p.route).GetRoute()) {
				continue
			}
			if tied {
				crowded[[2]string{p.tier, string(appendPathOrder(nil, p.pattern))}] = p
			}
			if spans {
				hosts.written = append(hosts.written, p)
			}
		}
	}
	hosts.written = append(hosts.written, t.movedWinners()...)
	var finder overlap.Finder
	for _, at := range slices.SortedFunc(maps.Keys(crowded), func(a, b [2]string) int { return slices.Compare(a[:], b[:]) }) {
		had, has := byPath(t.from.tree.neighbours(crowded[at])), byPath(t.after.neighbours(crowded[at]))
		for _, path := range slices.Sorted(maps.Keys(has)) {
			if len(has[path]) > 1 {
				finder.Compare(before.entries(had[path]), after.entries(has[path]))
			}
		}
	}
	hosts.compare(&finder)
	for _, tie := range finder.Ties() {
		p := resource.Problem{Code: resource.CodeConflict, Message: tie.Message, Hint: tie.Hint, Warning: true}
		if p.Object = t.changedFor(tie.Route.Route); overlap.IsBypass(p) || p.Object.ID == "" {
			p.Object = resource.Key{Kind: musterv1.Kind_KIND_ROUTE, ID: tie.GetId()}
		}
		if p.Object.Kind == musterv1.Kind_KIND_ROUTE {
			prefix := trimmedPrefix(after.get(resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: tie.GetServiceId()}).GetService())
			p.Path = fmt.Sprintf("uris[%d]", max(0, slices.IndexFunc(tie.GetUris(), func(uri string) bool {
				own := parsePattern(prefix, uri)
				return strings.HasPrefix(tie.Order, string(appendPathOrder(nil, own))) && strings.Contains(tie.Order, own.parameters)
			})))
		}
		t.warnings = append(t.warnings, p)
	}
}

// movedWinners returns the placements of the moved services and upstreams that may take requests from a route of a wider host. New nodes may be
// those of that route, whose guards the requests would then avoid. Only a group with routes in several tiers pays for the search.
func (t *txn) movedWinners() (winners []*placement) {
	open := t.after.open.Root()
	_, first, found := open.Minimum()
	_, last, _ := open.Maximum()
	if !found || (t.after.exact.Len() == 0 && first.host == last.host) {
		return nil
	}
	wider := map[tier][]tier{}
	for _, moved := range t.moved {
		for _, id := range t.routesLeadingTo(moved) {
			if _, compiled := t.todo[id]; compiled {
				continue
			}
			route, _ := t.routes.Get([]byte(id))
			for _, p := range route.placements {
				if _, known := wider[p.tier]; !known {
					wider[p.tier] = slices.DeleteFunc(widerTiers(p.tier), func(l tier) bool { return !holds(open, string(openKey(l, ""))) })
				}
				if slices.ContainsFunc(wider[p.tier], func(l tier) bool { return holds(open, string(openKey(l, p.node()))) }) {
					winners = append(winners, p)
				}
			}
		}
	}
	return winners
}

// routesLeadingTo returns the ids of the routes of a service, or of those that name an upstream themselves or by their service.
func (t *txn) routesLeadingTo(key resource.Key) (ids []string) {
	switch key.Kind {
	case musterv1.Kind_KIND_ROUTE:
		return []string{key.ID}
	case musterv1.Kind_KIND_SERVICE:
		for e := range t.view.RoutesOf(key.ID) {
			ids = append(ids, e.Key.ID)
		}
	case musterv1.Kind_KIND_UPSTREAM:
		for e := range t.view.Referrers(key) {
			if e.Key.Kind != musterv1.Kind_KIND_UPSTREAM {
				ids = append(ids, t.routesLeadingTo(e.Key)...)
			}
		}
	}
	return ids
}

// leadsToChangedUpstream reports whether a route or its service names a shared upstream that has changed.
func (t *txn) leadsToChangedUpstream(r *musterv1.Route) bool {
	id := r.GetUpstreamId()
	if service, found := t.view.Get(resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: r.GetServiceId()}); found && id == "" {
		id = service.Resource.GetService().GetUpstreamId()
	}
	_, changed := t.changed[resource.Key{Kind: musterv1.Kind_KIND_UPSTREAM, ID: id}]
	return changed
}

// changedFor returns the route if it has changed, else a changed object from which it inherits, else the zero key.
func (t *txn) changedFor(r *musterv1.Route) resource.Key {
	for _, key := range keysBehind(r) {
		if _, changed := t.changed[key]; changed {
			return key
		}
	}
	return resource.Key{}
}

// keysBehind returns the keys of a route and of the objects from which it may inherit.
func keysBehind(r *musterv1.Route) []resource.Key {
	return []resource.Key{
		{Kind: musterv1.Kind_KIND_ROUTE, ID: r.GetId()},
		{Kind: musterv1.Kind_KIND_SERVICE, ID: r.GetServiceId()},
		{Kind: musterv1.Kind_KIND_PLUGIN_CONFIG, ID: r.GetPluginConfigId()},
	}
}

// neighbours returns the placements whose tier and order are those of p up to the priority.
func (t tree) neighbours(p *placement) []*placement {
	n, found := t.nodeAt(p.tier, p.node())
	if !found {
		return nil
	}
	start := string(appendPathOrder(nil, p.pattern))
	search := func(order string) int {
		i, _ := slices.BinarySearchFunc(n.places, order, func(q *placement, order string) int { return cmp.Compare(q.order, order) })
		return i
	}
	return n.places[search(start):search(start[:len(start)-1]+string(rune(start[len(start)-1]+1)))]
}

// byPath groups placements by the paths that they match, whatever their parameters are called.
func byPath(placements []*placement) map[string][]*placement {
	groups := map[string][]*placement{}
	for _, p := range placements {
		path := pattern{exact: p.exact, parameters: p.parameters}.regex()
		groups[path] = append(groups[path], p)
	}
	return groups
}

// routeReader reads the routes of a view for comparisons, each once.
type routeReader struct {
	view    state.View
	written func(*musterv1.Route) bool // nil if none is
	routes  map[resource.Key]*overlap.Route
	global  guards.Set
}

func (r *routeReader) get(key resource.Key) *musterv1.Resource {
	if e, found := r.view.Get(key); found {
		return e.Resource
	}
	return nil
}

func (r *routeReader) globalGuards() guards.Set {
	if r.global == nil {
		var rules []*musterv1.Resource
		for e := range r.view.All(musterv1.Kind_KIND_GLOBAL_RULE) {
			rules = append(rules, e.Resource)
		}
		r.global = guards.Global(rules, r.get)
	}
	return r.global
}

func (r *routeReader) entries(placements []*placement) []overlap.Entry {
	if r.routes == nil {
		r.routes = map[resource.Key]*overlap.Route{}
	}
	entries := make([]overlap.Entry, len(placements))
	for i, p := range placements {
		route := r.routes[p.route]
		if route == nil {
			route = overlap.NewRoute(r.get(p.route), r.get, r.globalGuards())
			route.Written = r.written != nil && r.written(route.Route)
			r.routes[p.route] = route
		}
		entries[i] = overlap.Entry{Route: route, Order: p.order}
	}
	return entries
}
