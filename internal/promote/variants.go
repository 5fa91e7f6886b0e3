package promote

import (
	"slices"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// The states of an object in a group. They appear in the JSON output.
const (
	Stored         = "stored"
	Staged         = "staged"
	StagedDeletion = "staged deletion"
)

// States returns the state of an object in a group with a running rollout, which may be nil. deleted says that only the
// stable side has the object.
func States(running *musterv1.Rollout) func(key resource.Key, deleted bool) string {
	staged := map[resource.Key]bool{}
	for _, key := range running.GetStaged() {
		staged[resource.KeyFromProto(key)] = true
	}
	return func(key resource.Key, deleted bool) string {
		switch {
		case !staged[key]:
			return Stored
		case deleted:
			return StagedDeletion
		}
		return Staged
	}
}

// Variants returns a letter for each object of each group. The objects of one key have the same letter if a promotion in
// either direction would change nothing. After Z, further variants are "?".
func Variants(environment Environment, groups []Objects) []map[resource.Key]string {
	const letters = "ABCDEFGHIJKLMNOPQRSTUVWXYZ"
	own, variants := make([]addressSet, len(groups)), make([]map[resource.Key]string, len(groups))
	unchanged := func(key resource.Key, source, target int) bool {
		l := &localizer{environment: environment, foreign: own[source].without(own[target]), own: own[target]}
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
