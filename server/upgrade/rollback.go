package upgrade

import (
	"slices"

	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
)

// CheckRestored returns the problems of a transaction from before to after that restores objects of an earlier revision.
// Code from before the group's raise got whole bodies, so a mask in it would leak now. The compiler refuses the other changes that block.
func CheckRestored(before, after *state.Group, revision uint64) resource.Problems {
	if IsOld(before) || !mayPrecedeRaise(before, revision) { // Check covers an old group
		return nil
	}
	problems := compile.PartRewrites(after.View())
	if len(problems) == 0 {
		return nil
	}
	present := compile.PartRewrites(before.View())
	problems = slices.DeleteFunc(problems, func(p resource.Problem) bool {
		return slices.ContainsFunc(present, func(q resource.Problem) bool {
			return q.Object == p.Object && q.Path == p.Path && q.Message == p.Message
		})
	})
	for i := range problems {
		problems[i].Hint += "; this code may be from a release that gave it whole bodies, so correct it and apply it instead"
	}
	return problems
}

// mayPrecedeRaise reports whether a revision after the given one has changed the group's level, or is missing from the history.
func mayPrecedeRaise(g *state.Group, revision uint64) bool {
	newer := g.Revision() + 1
	for r := range g.Revisions() {
		if r.GetRevision() <= revision {
			break
		}
		if r.GetLevel() != 0 || state.RevisionsBetween(r.GetRevision(), newer) != 0 {
			return true
		}
		newer = r.GetRevision()
	}
	return state.RevisionsBetween(revision, newer) != 0
}
