package promote

import (
	"slices"

	"github.com/musterhq/muster/resource"
)

// Variants returns a letter for each object of each group. The objects of one key have the same letter if a promotion in
// either direction would change nothing. After Z, further variants are "?".
func Variants(groups []Objects) []map[resource.Key]string {
	const letters = "ABCDEFGHIJKLMNOPQRSTUVWXYZ"
	own, variants := make([]addressSet, len(groups)), make([]map[resource.Key]string, len(groups))
	unchanged := func(key resource.Key, source, target int) bool {
		l := &localizer{foreign: own[source].without(own[target]), own: own[target]}
		return len(l.differingFields(groups[source][key], groups[target][key])) == 0
	}
	examples := map[resource.Key][]int{} // for each letter, the first group that has it
	for g, objects := range groups {
		own[g], variants[g] = addresses(objects), map[resource.Key]string{}
		for key := range objects {
			i := slices.IndexFunc(examples[key], func(other int) bool { return unchanged(key, other, g) && unchanged(key, g, other) })
			if i < 0 && len(examples[key]) < len(letters) {
				i, examples[key] = len(examples[key]), append(examples[key], g)
			}
			variants[g][key] = "?"
			if i >= 0 {
				variants[g][key] = letters[i : i+1]
			}
		}
	}
	return variants
}
