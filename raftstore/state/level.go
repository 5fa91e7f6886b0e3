package state

import (
	"fmt"
	"iter"
	"slices"

	"github.com/musterhq/muster/internal/level"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// Level returns the feature level that the view is compiled for.
func (v View) Level() level.Level { return level.OrOldest(v.level) }

// storedLevel returns a level as Group.level stores it. Level 2 is stored as 0, so that such groups
// are the same bytes on servers that have no levels.
func storedLevel(l uint32) uint32 {
	if level.Level(l) == level.Oldest {
		return 0
	}
	return l
}

func checkLevel(l uint32) error {
	if l := level.OrOldest(l); l < level.Oldest || l > level.Newest {
		return &InvalidError{"level", fmt.Sprintf("must be %s to %s", level.Oldest, level.Newest)}
	}
	return nil
}

// DropAbove clears the fields of a group that need more than level l. An older program carries such fields
// along without acting on them, so they do not count in data that it wrote.
func DropAbove(l level.Level, g *musterv1.Group) {
	if !l.Has(level.GroupLevels) {
		g.Level = 0
	}
	if !l.Has(level.MinDataPlanes) {
		g.MinDataPlanes = 0
	}
	if !l.Has(level.Rollouts) {
		g.Rollout = ""
	}
	if !l.Has(level.Notifications) {
		g.Notifications = nil
	}
	if !l.Has(level.KeptKeyShards) {
		g.KeyShards = nil
	}
	if q := g.GetQuota(); q != nil && !l.Has(level.CompilerQuotas) {
		q.CompiledBytes, q.DenyXdsResources = nil, nil
	}
}

// Level returns the lowest feature level at which a server understands the whole state. It may
// visit every kept object.
func (s *State) Level() level.Level {
	l := level.First.With(level.CARotation, s.Authority().GetVersion() != 0)
	for g := range s.Groups() {
		l = max(l, level.Level(g.view.level))
	}
	return s.contentLevel(l)
}

// contentLevel is Level without the levels of the groups themselves, and at least l.
func (s *State) contentLevel(l level.Level) level.Level {
	l = l.With(level.Readmissions, len(s.joining.readmissions()) > 0).
		With(level.TrustInRestores, slices.ContainsFunc(s.Revoked().All(), func(r *musterv1.Revocation) bool { return r.Since != nil })).
		With(level.StoredAPIKeys, s.apiKeys.Len() > 0).
		With(level.JoinTokens, s.joining.authority != nil || s.joining.tokens.Len() > 0).
		With(level.Revocations, s.joining.revoked != nil)
	for g := range s.Groups() {
		if g.meta.GetQuota() != nil || g.meta.GetManagedBy() != "" {
			l = max(l, QuotaLevel(g.meta.GetQuota()))
		}
		l = l.With(level.MinDataPlanes, g.meta.GetMinDataPlanes() > 0).
			With(level.Notifications, g.meta.GetNotifications() != nil).
			With(level.DeletedSecrets, g.view.hasDeletedSecrets()).
			With(level.Rollouts, g.meta.GetRollout() != "" || g.staging != nil)
		most := g.view.Level()
		if slices.ContainsFunc(g.history.records, func(r *record) bool { return r.info.GetLevel() != 0 }) {
			most = level.Newest // the history may be from before the level was lowered
		}
		for r := range g.history.objects() {
			if l.HasOptOuts() {
				break
			}
			l = max(l, level.OfOptOuts(r))
		}
		for r := range g.history.consecutive().objects() { // what a snapshot without [level.ThinnedHistory] would contain
			if l >= most {
				break
			}
			l = min(most, level.Of(r, l))
		}
	}
	return l
}

// objects yields the objects of all revisions.
func (h history) objects() iter.Seq[*musterv1.Resource] {
	return func(yield func(*musterv1.Resource) bool) {
		for e := range h.base.Entries() {
			if !yield(e.Resource) {
				return
			}
		}
		for _, r := range h.records {
			for _, c := range r.open().GetChanges() {
				if c.GetAfter() != nil && !yield(c.GetAfter()) {
					return
				}
			}
		}
	}
}
