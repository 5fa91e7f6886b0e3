package promote

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// Request is a promotion.
type Request struct {
	// Source and Target are the groups, with masked secrets. Given are the objects of the files.
	Source, Target, Given Objects
	// Named limits the promotion, as in [Select].
	Named []resource.Key
	// Delete also deletes the selected objects that the source lacks, unless others still refer to them.
	Delete bool
	// GivenAs is what messages call Given, such as "the file".
	GivenAs string
	// Exists reports whether the target has an object, whatever its owner. It may be nil if Target is the whole group.
	Exists      func(resource.Key) bool
	Environment Environment
}

func (r Request) exists(key resource.Key) bool { return r.Exists != nil && r.Exists(key) }

// Plan is the transaction of a promotion, and its effect.
type Plan struct {
	Puts      []*musterv1.Resource
	Deletions []resource.Key
	// Problems that are warnings do not prevent the promotion.
	Problems resource.Problems
	// Taken are the puts whose keys the target uses for objects outside the owner's part. They must not be replaced.
	Taken []resource.Key
	// After is the target after the transaction, and Differences is how that differs from the source.
	After       Objects
	Differences []Difference
}

// Plan computes the promotion.
func (r Request) Plan() Plan {
	var p Plan
	for _, key := range slices.SortedFunc(maps.Keys(r.Given), compareKeys) {
		if key.Kind == musterv1.Kind_KIND_UPSTREAM {
			p.Puts = append(p.Puts, r.Given[key])
		}
	}
	copied, selected := Select(r.Source, r.Named), Select(r.Target, r.Named)
	promoted, problems := r.Promote(copied)
	p.Puts, p.After = append(p.Puts, promoted...), Objects{}
	maps.Copy(p.After, r.Target)
	for _, put := range p.Puts {
		key := resource.KeyOf(put)
		p.After[key] = put
		if r.Target[key] == nil && r.exists(key) {
			p.Taken = append(p.Taken, key)
		}
	}
	if r.Delete {
		p.Deletions = unneeded(slices.DeleteFunc(slices.Clone(selected), func(key resource.Key) bool { return r.Source[key] != nil }), p.After)
		p.After = p.After.without(p.Deletions)
	}
	// The routes that stay lose the plugins of a deleted global rule, as they would those of an emptied one.
	effective := slices.Clone(promoted)
	for _, key := range p.Deletions {
		if key.Kind == musterv1.Kind_KIND_GLOBAL_RULE {
			effective = append(effective, &musterv1.Resource{Kind: &musterv1.Resource_GlobalRule{GlobalRule: &musterv1.GlobalRule{Id: key.ID}}})
		}
	}
	opened := slices.DeleteFunc(openings(effective, r.Source, r.Target), func(w resource.Problem) bool { return p.After[w.Object] == nil })
	p.Problems = slices.Concat(problems, namesakes(copied, r.Source, r.Target.without(p.Deletions)), opened)
	p.Differences = differences(r.Environment, copied, selected, r.Source, p.After)
	return p
}

// Changes returns the changes of the transaction.
func (p Plan) Changes() (changes []*musterv1.Change) {
	for _, r := range p.Puts {
		changes = append(changes, &musterv1.Change{Action: &musterv1.Change_Put{Put: r}})
	}
	for _, key := range p.Deletions {
		changes = append(changes, &musterv1.Change{Action: &musterv1.Change_Delete{Delete: key.Proto()}})
	}
	return changes
}

// Message returns the message of a promotion's revision. note, which may be empty, is the user's.
func Message(source string, revision uint64, note string) string {
	return strings.TrimSuffix(fmt.Sprintf("promoted from %s r%d: %s", source, revision, note), ": ")
}

// without returns a copy that lacks some keys.
func (o Objects) without(keys []resource.Key) Objects {
	rest := maps.Clone(o)
	for _, key := range keys {
		delete(rest, key)
	}
	return rest
}
