package promote

import (
	"maps"
	"slices"
	"strings"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// unneeded returns the candidates to which no other object refers, in the order of deletion. Deleting a service
// would otherwise take along routes and stream routes that are to stay.
func unneeded(candidates []resource.Key, objects Objects) []resource.Key {
	staying := objects.without(candidates)
	used := users(staying)
	keys := slices.DeleteFunc(slices.Clone(candidates), func(key resource.Key) bool { _, needed := used[key]; return needed })
	slices.SortStableFunc(keys, func(a, b resource.Key) int { // routes first, so that each deletion is listed
		return slices.Index(resource.Kinds(), b.Kind) - slices.Index(resource.Kinds(), a.Kind)
	})
	return keys
}

// users returns, for each object to which others refer, the first of them.
func users(objects Objects) map[resource.Key]resource.Key {
	first := map[resource.Key]resource.Key{}
	for key, r := range objects {
		for _, ref := range resource.References(r) {
			if other, found := first[ref.To]; !found || key.Less(other) {
				first[ref.To] = key
			}
		}
	}
	return first
}

// exposures warns of deleted routes whose requests may go to a route that lacks one of their guards.
func exposures(deletions []resource.Key, target, after Objects, name func(resource.Key) string) (warnings resource.Problems) {
	if len(deletions) == 0 {
		return nil
	}
	had, has := guards(target), guards(after)
	routes := slices.SortedFunc(maps.Keys(has), compareKeys)
	reaches := make([]reach, len(routes))
	for i, key := range routes {
		reaches[i] = reachOf(key, after)
	}
	for _, key := range deletions {
		delete(had[key], "hosts") // a request keeps its host
		if len(had[key]) == 0 {
			continue
		}
		gone := reachOf(key, target)
		for i, other := range routes {
			if !gone.meets(reaches[i]) {
				continue
			}
			if lost := had[key].Without(has[other]); len(lost) > 0 {
				warnings = append(warnings, resource.Problem{
					Object: key, Warning: true,
					Message: "is deleted, and its requests may go to " + name(other) + ", which is not restricted by " + strings.Join(lost, ", "),
				})
				break
			}
		}
	}
	return warnings
}

// reach is a superset of a route's requests. A host may begin with a wildcard, and a path end in one.
type reach struct{ hosts, paths []string }

func reachOf(key resource.Key, objects Objects) (r reach) {
	route := objects[key].GetRoute()
	if route.Status != nil && route.GetStatus() == 0 {
		return r
	}
	service := objects[resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: route.GetServiceId()}].GetService()
	for _, host := range firstOf(route.GetHosts(), service.GetHosts(), []string{"*"}) {
		r.hosts = append(r.hosts, strings.ToLower(strings.TrimSuffix(host, ".")))
	}
	for _, uri := range route.GetUris() {
		path, parameters := resource.SplitURI(strings.TrimRight(service.GetPathPrefix(), "/") + uri)
		if parameters != "" {
			path += "*"
		}
		r.paths = append(r.paths, path)
	}
	return r
}

// meets reports whether a request may be in both.
func (r reach) meets(other reach) bool {
	return anyPair(r.paths, other.paths, func(a, b string) bool {
		start, wild := strings.CutSuffix(a, "*")
		return wild && strings.HasPrefix(b, start)
	}) && anyPair(r.hosts, other.hosts, func(a, b string) bool {
		end, wild := strings.CutPrefix(a, "*")
		return wild && strings.HasSuffix(b, end)
	})
}

// anyPair reports whether two lists have equal items, or items of which one covers the other.
func anyPair(these, those []string, covers func(a, b string) bool) bool {
	return slices.ContainsFunc(these, func(a string) bool {
		return slices.ContainsFunc(those, func(b string) bool { return a == b || covers(a, b) || covers(b, a) })
	})
}
