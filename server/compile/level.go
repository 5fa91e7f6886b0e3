package compile

import (
	"slices"

	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// recompile compiles the whole view, whose level differs from c's, and returns what differs from c.
// Any resource may depend on the level.
func (c *Compiled) recompile(v state.View) (*Compiled, Delta, resource.Problems) {
	next, delta, problems := Full(v)
	delta.Upsert = slices.DeleteFunc(delta.Upsert, func(r Resource) bool {
		before := c.effective(r.Key)
		return before != nil && before.View == r.View && string(before.Body) == string(r.Body)
	})
	removed := func(_ []byte, r *Resource) bool {
		if next.effective(r.Key) == nil {
			delta.Remove = append(delta.Remove, r.Key)
		}
		return false
	}
	c.out.Root().Walk(removed)
	c.raw.Root().Walk(removed)
	slices.SortFunc(delta.Remove, compareKeys)
	delta.Remove = slices.Compact(delta.Remove)
	return next, delta, problems
}
