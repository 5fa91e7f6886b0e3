package grouplist

import (
	"maps"
	"slices"
	"strings"

	"github.com/musterhq/muster/raftstore/state"
)

// Filter finds the groups that meet a condition in one state after another. It keeps the last state in memory, and is not
// safe for concurrent use.
type Filter struct {
	// Keep must depend only on the group.
	Keep func(*state.Group) bool

	seen *state.State
	kept map[string]*state.Group
}

// Of returns the groups of a state that meet the condition, by id. It asks Keep only about those that have changed.
func (f *Filter) Of(st *state.State) []*state.Group {
	if f.kept == nil {
		f.kept = map[string]*state.Group{}
	}
	for id, g := range st.ChangedGroups(f.seen) {
		if g != nil && f.Keep(g) {
			f.kept[id] = g
		} else {
			delete(f.kept, id)
		}
	}
	f.seen = st
	return slices.SortedFunc(maps.Values(f.kept), func(a, b *state.Group) int { return strings.Compare(a.ID(), b.ID()) })
}
