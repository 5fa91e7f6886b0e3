package promote

import (
	"maps"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/guard"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// openings warns of routes that lose a guard, and of promoted routes that lack one which they have in the source. The
// diff does not show the latter, because the guard is in an object that is not promoted.
func openings(puts []*musterv1.Resource, source, target Objects) (warnings resource.Problems) {
	result, promoted := Objects{}, Objects{}
	for _, r := range puts {
		promoted[resource.KeyOf(r)] = r
	}
	maps.Copy(result, target)
	maps.Copy(result, promoted)
	before, after, tested := guards(target), guards(result), guards(source)
	for key, has := range after {
		warn := func(guards []string, text string) {
			if len(guards) > 0 {
				warnings = append(warnings, resource.Problem{Object: key, Warning: true, Message: strings.Replace(text, "GUARDS", strings.Join(guards, ", "), 1)})
			}
		}
		warn(before[key].Without(has), "is no longer restricted by GUARDS")
		if promoted[key] != nil {
			warn(tested[key].Without(has, before[key]), "is restricted by GUARDS in the source, but not in the target; check its service and the global rules")
		}
	}
	slices.SortStableFunc(warnings, func(a, b resource.Problem) int { return strings.Compare(a.Object.ID, b.Object.ID) })
	return warnings
}

// guards returns the guards of each route, with those of the global rules.
func guards(objects Objects) map[resource.Key]guard.Set {
	get := func(key resource.Key) *musterv1.Resource { return objects[key] }
	global := guard.Global(slices.DeleteFunc(slices.Collect(maps.Values(objects)), func(r *musterv1.Resource) bool { return r.GetGlobalRule() == nil }), get)
	all := map[resource.Key]guard.Set{}
	for key, r := range objects {
		if r.GetRoute() != nil {
			all[key] = guard.Of(r, get)
			all[key].Add(global)
		}
	}
	return all
}
