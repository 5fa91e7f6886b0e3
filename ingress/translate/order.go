package translate

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/precedence"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// Steps give routes the priorities of their source. Where two with equal path and priority can match one request,
// the plan then lowers that of the later one. So a new object, which is the youngest, changes only the routes
// that come after its own.

// ranked is a route of the plan.
type ranked struct {
	*precedence.Route
	// rank sorts the routes that tie, the winner first.
	rank string
}

// rankOf orders the nth route of an Ingress or ApisixRoute by age. The variants of an Ingress's path, such as its
// canary's, have more conditions.
func rankOf(o *Object, r *musterv1.Route, n int) string {
	conditions := 0
	if o.Kind == "Ingress" {
		conditions = min(precedence.Conditions(r), 999)
	}
	return fmt.Sprintf("%010d %s %s %s %03d %06d", max(0, o.CreationTimestamp.Unix()), o.Namespace, o.Name, o.Kind, 999-conditions, n)
}

// untie sets the priorities of the routes that have changed, and of all that share places with them.
func (u *update) untie() {
	var todo []precedence.Place
	for key := range u.held {
		if old := u.ranked[key]; old != nil {
			for _, place := range old.Places {
				removeFrom(u.places, place, key)
			}
			delete(u.ranked, key)
			todo = append(todo, old.Places...)
		}
		if item := u.Items[key]; item != nil && item.Resource.GetRoute() != nil {
			r := &ranked{precedence.New(item.Resource.GetRoute(), nil), cmp.Or(item.rank, key.ID)}
			for _, place := range r.Places {
				addTo(u.places, place, key)
			}
			u.ranked[key], todo = r, append(todo, r.Places...)
		}
	}
	found, visited := map[resource.Key]*ranked{}, map[precedence.Place]bool{}
	for ; len(todo) > 0; todo = todo[1:] {
		if visited[todo[0]] {
			continue
		}
		visited[todo[0]] = true
		for key := range u.places[todo[0]] {
			if found[key] == nil {
				found[key], todo = u.ranked[key], append(todo, u.ranked[key].Places...)
			}
		}
	}
	keys := slices.SortedFunc(maps.Keys(found), func(a, b resource.Key) int {
		return cmp.Or(cmp.Compare(found[a].rank, found[b].rank), cmp.Compare(a.ID, b.ID))
	})
	routes := make([]*precedence.Route, len(keys))
	for i, key := range keys {
		routes[i] = found[key].Route
	}
	for i, priority := range precedence.Untie(routes) {
		u.prioritize(keys[i], priority)
	}
}

// prioritize gives a route of the plan a priority, in a copy of its item.
func (u *update) prioritize(key resource.Key, priority int64) {
	item := *u.Items[key]
	if resource.RoutePriority(item.Resource.GetRoute()) == priority {
		return
	}
	r := u.holders[key][0].item.Resource
	if resource.RoutePriority(r.GetRoute()) != priority {
		r = proto.CloneOf(r)
		resource.SetRoutePriority(r.GetRoute(), priority)
	}
	item.set(r)
	u.Items[key] = &item
	u.changes.Items, u.changes.Owners = append(u.changes.Items, key), append(u.changes.Owners, item.Owners...)
}

// KeepFirst raises a closed route that has the highest priority of 32 bits to the highest of all. Such a route
// stands for a wider path than its own, and must precede the routes of that path. r may be nil.
func KeepFirst(r *musterv1.Route) {
	if resource.RoutePriority(r) == math.MaxInt32 {
		resource.SetRoutePriority(r, math.MaxInt64)
	}
}
