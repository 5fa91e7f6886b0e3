package state

import (
	"iter"

	"github.com/musterhq/muster/internal/level"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// TrimmedFor returns the state without the history that needs more than a level, and what each group lost. Such a
// group's history then begins after the last object that needs more. Current needs stay, so check the result's
// Level. The result is for a backup only: servers must not drop history on their own.
func (s *State) TrimmedFor(l level.Level) (*State, []*musterv1.OmittedHistory) {
	var omitted []*musterv1.OmittedHistory
	trimmed := s.withHistories(func(g *Group) history {
		h := g.historyFor(l)
		if lost := len(g.history.records) - len(h.records); lost > 0 {
			omitted = append(omitted, &musterv1.OmittedHistory{Group: g.ID(), Revisions: uint64(lost), OldestRevision: h.baseRev})
		}
		return h
	})
	return trimmed, omitted
}

func (g *Group) historyFor(l level.Level) history {
	h := g.history
	for newest := range g.historyNeeds(l) {
		first, _ := h.search(newest.LastRevision + 2) // a history also has the group just before its first record
		switch {
		case first < len(h.records):
			return h.from(first)
		case g.staging != nil: // no release reads a rollout without a revision
			return h.from(first - 1)
		}
		return history{base: g.view, baseRev: g.Revision()}
	}
	return h
}

// levelFor returns the level with which [State.EncodedFor] marks a backup.
func (s *State) levelFor(reader level.Level) level.Level {
	if reader.Has(level.GroupLevels) {
		return s.Level()
	}
	written := s.withHistories(func(g *Group) history { return g.history.consecutive() })
	l := highestLevel(func(above level.Level) iter.Seq[Need] {
		return concat(written.contentNeeds(above), written.eachGroup(above, (*Group).historyNeeds))
	})
	if l == level.Oldest {
		return level.First
	}
	return l
}

func (s *State) withHistories(of func(*Group) history) *State {
	next := s
	for g := range s.Groups() {
		changed := *g
		changed.history = of(g)
		next = next.withGroup(&changed)
	}
	return next
}
