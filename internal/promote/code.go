package promote

import (
	"maps"
	"slices"
	"strings"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// withCode adds to some keys those of the custom plugins that their objects use, and of the libraries of these.
func withCode(objects Objects, keys []resource.Key) []resource.Key {
	added := map[resource.Key]bool{}
	for i := 0; i < len(keys); i++ {
		for _, ref := range resource.CodeReferences(objects[keys[i]]) {
			if objects[ref.To] != nil && !added[ref.To] {
				added[ref.To], keys = true, append(keys, ref.To)
			}
		}
	}
	return keys
}

// addressesInCode warns of the source's own addresses in code, which is copied unchanged.
func addressesInCode(r *musterv1.Resource, foreign addressSet) (warnings resource.Problems) {
	for _, s := range resource.Sources(r) {
		words := strings.FieldsFunc(s.Text, func(c rune) bool { return strings.ContainsRune(" \t\r\n\"'[]", c) })
		named := map[string]bool{}
		for _, word := range words {
			if strings.ContainsAny(word, ".:") && foreign.namedBy(word) {
				named[word] = true
			}
		}
		if len(named) > 0 {
			warnings = append(warnings, resource.Problem{
				Object: resource.KeyOf(r), Path: s.Path, Warning: true,
				Message: "is copied with " + strings.Join(slices.Sorted(maps.Keys(named)), ", ") + ", which so far only the source uses",
				Hint:    "keep addresses in a custom plugin's env or configuration",
			})
		}
	}
	return warnings
}
