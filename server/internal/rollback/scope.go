package rollback

import (
	"slices"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

// Scope is what the revert of a revision concerns. It follows from the history alone, so it includes what is already undone.
type Scope struct {
	// Edits are those to undo.
	Edits []state.Edit
	// Owners are those that the request must name. It can name only one.
	Owners []string
	// Staged is the owner of what a rollout staged, if the revision's revert aborts that rollout or the revision did. Only
	// changes that came with the abort need it.
	Staged string
	// Aborts is as the function [Aborts].
	Aborts bool
}

// Scope returns the scope of [Revert] without reading any object.
func (h History) Scope(revision uint64) Scope {
	g := h.group
	starts, last := h.rolloutChain(revision)
	info, _ := g.RevisionInfo(revision)
	var staged []string
	switch ended := info.GetRollout().GetRollout(); {
	case last != nil && last == g.Rollout():
		return Scope{Edits: undoneEdits(g, starts), Staged: g.RolloutOwner(), Aborts: true}
	case last != nil && unfinished(last):
		return Scope{}
	case last == nil && unfinished(ended): // the history compares an abort with the rejected candidate
		aborted, _ := h.rolloutChain(ended.GetId())
		staged = ownersOf(undoneEdits(g, aborted))
	}
	if starts == nil {
		starts = []uint64{revision}
	}
	scope := Scope{Edits: undoneEdits(g, starts)}
	scope.Owners = slices.DeleteFunc(ownersOf(scope.Edits), func(name string) bool { return slices.Contains(staged, name) })
	if len(staged) > 0 {
		scope.Staged = staged[0]
	}
	return scope
}

// unfinished reports whether a rollout, which may be nil, has ended without reaching all data planes.
func unfinished(r *musterv1.Rollout) bool {
	return r.GetEndedRevision() != 0 && r.GetState() != musterv1.RolloutState_ROLLOUT_STATE_FINISHED
}

func undoneEdits(g *state.Group, revisions []uint64) (edits []state.Edit) {
	for _, n := range revisions {
		edits = append(edits, g.Edits(n)...)
	}
	return slices.DeleteFunc(edits, func(e state.Edit) bool { return e.Urgent })
}

func ownersOf(edits []state.Edit) (names []string) {
	for _, e := range edits {
		if e.Owner() != "" {
			names = append(names, e.Owner())
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}
