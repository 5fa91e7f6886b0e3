package display

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// Lookup returns at least the objects of a group that have the kind of one of the keys, and its ID as their id or display name.
type Lookup func(keys []resource.Key) ([]*musterv1.Resource, error)

// Resolve replaces the names in the references of written objects with ids, and returns a problem for each ambiguous one. A name
// is a display name of a written object, or of one that lookup finds; lookup may be nil. An id takes precedence over a name, except over
// that of a written object without an id, as in files of adc; see storedIDWins. What matches nothing stays, for the server to refuse, and so do the
// names in the group if lookup fails.
func Resolve(written []*musterv1.Resource, lookup Lookup) (problems resource.Problems) {
	objects, unknown := make(map[resource.Key]*musterv1.Resource, len(written)), map[resource.Key]bool{}
	for _, r := range written {
		objects[resource.KeyOf(r)] = r
	}
	for _, r := range written {
		resource.RewriteReferences(r, func(ref resource.Reference) string {
			if objects[ref.To] != nil || ref.To.Kind == musterv1.Kind_KIND_CONSUMER {
				return ref.To.ID
			}
			if derived := resource.GeneratedID(ref.To.ID); objects[resource.Key{Kind: ref.To.Kind, ID: derived}] != nil && !storedIDWins(ref.To.Kind) {
				return derived
			}
			if !Derived(ref.To) {
				unknown[ref.To] = true
			}
			return ref.To.ID
		})
	}
	if len(unknown) == 0 {
		return nil
	}
	if lookup != nil {
		stored, err := lookup(slices.Collect(maps.Keys(unknown)))
		if err != nil { // a name might be the id of a stored object
			return nil
		}
		for _, r := range stored {
			if key := resource.KeyOf(r); objects[key] == nil {
				objects[key] = r
			}
		}
	}
	named := map[resource.Key][]string{}
	for key, r := range objects {
		for _, name := range Names(r) {
			if name := (resource.Key{Kind: key.Kind, ID: name}); unknown[name] && objects[name] == nil {
				named[name] = append(named[name], key.ID)
			}
		}
	}
	for _, r := range written {
		resource.RewriteReferences(r, func(ref resource.Reference) string {
			ids := named[ref.To]
			if len(ids) == 1 {
				return ids[0]
			}
			if len(ids) > 1 {
				problems = append(problems, resource.Problem{
					Object: resource.KeyOf(r), Path: ref.Path, Code: resource.CodeReference,
					Message: fmt.Sprintf("%s is ambiguous, %d objects have this name", ref.To, len(ids)), Hint: WriteID(ids),
				})
			}
			return ref.To.ID
		})
	}
	return problems
}

// storedIDWins reports whether references to a kind were always ids, so that a name in the files must not take one over.
func storedIDWins(kind musterv1.Kind) bool {
	return kind == musterv1.Kind_KIND_SSL || kind == musterv1.Kind_KIND_LISTENER
}

// WriteID returns the hint for a reference with the name of the objects that have these ids.
func WriteID(ids []string) string {
	if len(ids) == 1 {
		return "that is a name; write its id, " + Verbatim(ids[0])
	}
	const few = 5
	var quoted []string
	for _, id := range slices.Sorted(slices.Values(ids))[:min(few, len(ids))] {
		quoted = append(quoted, Verbatim(id))
	}
	if len(ids) > few {
		quoted = append(quoted, "...")
	}
	return "write the id of one of the objects with this name: " + strings.Join(quoted, ", ")
}
