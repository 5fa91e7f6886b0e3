package promote

import (
	"slices"

	"github.com/musterhq/muster/resource"
)

// unneeded returns the candidates to which no other object refers, in the order of deletion. Deleting a service
// would otherwise take along routes and stream routes that are to stay.
func unneeded(candidates []resource.Key, objects Objects) []resource.Key {
	keys := slices.Clone(candidates)
	for before := 0; before != len(keys); { // what stays may need further candidates
		before = len(keys)
		used := users(objects.without(keys))
		keys = slices.DeleteFunc(keys, func(key resource.Key) bool { _, needed := used[key]; return needed })
	}
	slices.SortStableFunc(keys, func(a, b resource.Key) int { // routes first, so that each deletion is listed
		return slices.Index(resource.Kinds(), b.Kind) - slices.Index(resource.Kinds(), a.Kind)
	})
	return keys
}

// users returns, for each object to which others refer, the first of them.
func users(objects Objects) map[resource.Key]resource.Key {
	first := map[resource.Key]resource.Key{}
	for key, r := range objects {
		for _, ref := range append(resource.References(r), resource.CodeReferences(r)...) {
			if other, found := first[ref.To]; !found || key.Less(other) {
				first[ref.To] = key
			}
		}
	}
	return first
}
