package state

import (
	"iter"

	"github.com/musterhq/muster/internal/radix"
)

// Differences yields the keys whose entries are not the same pointer in two views, in tree order. Between two revisions of a group,
// it takes time in proportion to what changed.
func Differences(from, to View) iter.Seq[Change] {
	before, after := from.root(), to.root()
	return func(yield func(Change) bool) {
		for key := range radix.Changes(before, after) {
			var c Change
			if c.Before, _ = before.Get(key); c.Before != nil {
				c.Key = c.Before.Key
			}
			if c.After, _ = after.Get(key); c.After != nil {
				c.Key = c.After.Key
			}
			if c.Before != c.After && !yield(c) {
				return
			}
		}
	}
}

func (v View) root() *radix.Node[*Entry] {
	if v.entries == nil {
		return radix.New[*Entry]().Root()
	}
	return v.entries.Root()
}
