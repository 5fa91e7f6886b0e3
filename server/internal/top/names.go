package top

import (
	"cmp"
	"slices"

	"github.com/musterhq/muster/internal/traffic/counts"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// Subject returns the service or route that a request is for; one is false if it is for the group.
func Subject(req *musterv1.GetTrafficRequest) (key resource.Key, one bool) {
	if req.GetService() != "" {
		return serviceKey(req.GetService()), true
	}
	return resource.Key{Kind: musterv1.Kind_KIND_ROUTE, ID: req.GetRoute()}, req.GetRoute() != ""
}

func serviceKey(id string) resource.Key {
	return resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: id}
}

// sides returns what a group's data planes serve: the newest objects, and during a rollout the stable ones.
func sides(g *state.Group) []state.View {
	if g.Rollout() == nil {
		return []state.View{g.View()}
	}
	return []state.View{g.View(), g.Stable().View()}
}

// Find returns an object that either side of a group has, or nil.
func Find(g *state.Group, key resource.Key) *musterv1.Resource {
	for _, view := range sides(g) {
		if e, ok := view.Get(key); ok {
			return e.Resource
		}
	}
	return nil
}

// owners are the objects whose requests have one name. Usually there is one of each kind.
type owners struct{ routes, services []resource.Key }

// names finds the objects behind the names that data planes count under.
type names struct {
	version wire.Version
	// before is of the version that was indexed last, for the requests that are on their way at a renaming.
	now, before map[counts.Name]owners
}

// of returns the lookup for a group. Its first use at each version costs O(routes).
func (n *names) of(g *state.Group) func(counts.Name) owners {
	return func(name counts.Name) owners {
		if v := wire.NewVersion(g.Epoch(), g.Revision()); n.now == nil || v != n.version {
			n.version, n.now, n.before = v, index(g), n.now
		}
		if o, ok := n.now[name]; ok {
			return o
		}
		return n.before[name]
	}
}

func index(g *state.Group) map[counts.Name]owners {
	all := map[counts.Name]owners{}
	for _, view := range sides(g) {
		for e := range view.All(musterv1.Kind_KIND_ROUTE) {
			route, service := e.Resource.GetRoute(), (*musterv1.Service)(nil)
			if s, ok := view.Get(serviceKey(route.GetServiceId())); ok {
				service = s.Resource.GetService()
			}
			name := counts.NameOf(cmp.Or(service.GetName(), service.GetId()), cmp.Or(route.GetName(), route.GetId()))
			o := all[name]
			o.routes = append(o.routes, e.Key)
			if service != nil {
				o.services = append(o.services, serviceKey(service.GetId()))
			}
			all[name] = o
		}
	}
	for name, o := range all {
		all[name] = owners{distinct(o.routes), distinct(o.services)}
	}
	delete(all, counts.Name{})
	return all
}

func distinct(keys []resource.Key) []resource.Key {
	slices.SortFunc(keys, byKey)
	return slices.Compact(keys)
}

func byKey(a, b resource.Key) int {
	return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.ID, b.ID))
}
