package state

import (
	"iter"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/level"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// Need is one thing in a state that servers below some level would misread.
type Need struct {
	Level level.Level
	// Group is empty for a record of the whole cluster.
	Group string
	// Object is nil unless the need is a part of an object. It has a display name.
	Object *musterv1.ResourceKey
	// What is the path of the object's field, or else a phrase for users, such as "a webhook". It has no secrets.
	What string
	// LastRevision is the newest revision with the object if only the history has it, and otherwise 0.
	LastRevision uint64
}

// Level returns the lowest feature level at which a server understands the whole state. It may
// visit every kept object.
func (s *State) Level() level.Level { return highestLevel(s.Needs) }

// CurrentLevel is Level without the needs that only the history has.
func (s *State) CurrentLevel() level.Level { return highestLevel(s.currentNeeds) }

// highestLevel starts again after each find, because most objects need no visit above a higher level.
func highestLevel(needs func(above level.Level) iter.Seq[Need]) level.Level {
	l := level.First
	for found := true; found && l < level.Newest; {
		found = false
		for n := range needs(l) {
			l, found = n.Level, true
			break
		}
	}
	return l
}

// Needs yields what needs more than a level: first the levels of groups, then other records, current objects, and last the
// history. An object appears at most once as a current one and once in the history, with its first such field.
func (s *State) Needs(above level.Level) iter.Seq[Need] {
	return concat(s.currentNeeds(above), s.eachGroup(above, (*Group).historyNeeds))
}

func (s *State) currentNeeds(above level.Level) iter.Seq[Need] {
	return concat(s.levelNeeds(above), s.contentNeeds(above))
}

// levelNeeds yields the needs that a backup for a command line without [level.GroupLevels] drops.
func (s *State) levelNeeds(above level.Level) iter.Seq[Need] {
	return func(yield func(Need) bool) {
		for g := range s.Groups() {
			if l := level.Level(g.view.level); l > above && !yield(Need{Level: l, Group: g.ID(), What: "level " + l.String()}) {
				return
			}
		}
		usedAbove(above, "", usage{level.CARotation.Level(), s.Authority().GetVersion() != 0, "a rotated CA"})(yield)
	}
}

// contentNeeds yields the other current needs. A new kind of record gets a row here or in recordNeeds.
func (s *State) contentNeeds(above level.Level) iter.Seq[Need] {
	bounded := slices.ContainsFunc(s.Revoked().All(), func(r *musterv1.Revocation) bool { return r.Since != nil })
	return concat(usedAbove(above, "",
		usage{level.Readmissions.Level(), len(s.joining.readmissions()) > 0, "a readmitted certificate"},
		usage{level.TrustInRestores.Level(), bounded, "revoked certificates of a reused group ID"},
		usage{level.StoredAPIKeys.Level(), s.apiKeys.Len() > 0, "API keys"},
		usage{level.Owners.Level(), s.hasOwnerGrants(), "an API key with --owner"},
		usage{level.ACME.Level(), s.acme.Len() > 0, "records of ACME issuers, which `muster acme forget` deletes"},
		usage{level.JoinTokens.Level(), s.joining.authority != nil, "the built-in CA"},
		usage{level.JoinTokens.Level(), s.joining.tokens.Len() > 0, "join tokens"},
		usage{level.Revocations.Level(), s.joining.revoked != nil, "revoked certificates"},
	), s.eachGroup(above, (*Group).recordNeeds), s.eachGroup(above, (*Group).objectNeeds))
}

func (g *Group) recordNeeds(above level.Level) iter.Seq[Need] {
	quota := g.meta.GetQuota()
	earlyDeadline := !g.view.Level().Has(level.RolloutDeadlines) && strings.Contains(g.meta.GetRollout(), "deadline=off")
	return usedAbove(above, g.ID(),
		usage{level.Quotas.Level(), quota != nil, "a quota"},
		usage{level.CompilerQuotas.Level(), quota.GetCompiledBytes() > 0 || quota.GetDenyXdsResources(), "--compiled-bytes or --deny-xds-resources"},
		usage{level.LuaCode.Level(), quota.GetDenyCode(), "--deny-code"},
		usage{level.ManagedGroups.Level(), g.meta.GetManagedBy() != "", "--managed-by"},
		usage{level.MinDataPlanes.Level(), g.meta.GetMinDataPlanes() > 0, "--min-data-planes"},
		usage{level.Notifications.Level(), g.meta.GetNotifications() != nil, "--notify-url"},
		usage{level.Templates.Level(), g.meta.GetTemplate() != "", "being a template"},
		usage{level.DeletedSecrets.Level(), g.view.hasDeletedSecrets(), "a secret that was deleted at its manager"},
		usage{level.Rollouts.Level(), g.meta.GetRollout() != "", "--rollout"},
		usage{level.EarlyOptOuts.Level(), earlyDeadline, "deadline=off below " + level.RolloutDeadlines.String()},
		usage{level.Rollouts.Level(), g.staging != nil, "a running rollout"},
		usage{level.IdlePasses.Level(), g.Rollout().GetPlan().GetPassIdle(), "a running rollout with --pass-idle"},
	)
}

// objectNeeds covers both sides of a rollout.
func (g *Group) objectNeeds(above level.Level) iter.Seq[Need] {
	return func(yield func(Need) bool) {
		check := g.newObjectCheck(above, yield)
		for e := range g.view.Entries() {
			if !check.visit(e.Resource, 0) {
				return
			}
		}
		for _, c := range g.Staged() {
			if c.Before != nil && !check.visit(c.Before.Resource, 0) {
				return
			}
		}
	}
}

// historyNeeds yields the newest need first.
func (g *Group) historyNeeds(above level.Level) iter.Seq[Need] {
	return func(yield func(Need) bool) {
		check := g.newObjectCheck(above, yield)
		for last, r := range g.history.replaced() {
			if !check.visit(r, last) {
				return
			}
		}
	}
}

// replaced yields the kept objects that were later changed or deleted, each with the last revision that has it, newest first.
func (h history) replaced() iter.Seq2[uint64, *musterv1.Resource] {
	return func(yield func(uint64, *musterv1.Resource) bool) {
		for i, r := range slices.Backward(h.records) {
			for _, c := range r.open().GetChanges() {
				if c.GetBefore() != nil && !yield(r.revision()-1, c.GetBefore()) {
					return
				}
			}
			if r.before == nil || i == 0 {
				continue
			}
			last := h.records[i-1].revision()
			kept, _ := h.at(last)
			for c := range differences(kept, *r.before) {
				if c.Before != nil && !sameRevision(c) && !yield(last, c.Before.Resource) {
					return
				}
			}
		}
	}
}

// objectCheck yields the needs of a group's objects, once for each key.
type objectCheck struct {
	group string
	above level.Level
	// most is the highest level that the group can have had. An older release may have stored and ignored a plugin's
	// field that a later level knows, and such a field needs nothing.
	most  level.Level
	seen  map[resource.Key]bool
	yield func(Need) bool
}

func (g *Group) newObjectCheck(above level.Level, yield func(Need) bool) objectCheck {
	most := g.view.Level()
	if slices.ContainsFunc(g.history.records, func(r *record) bool { return r.info.GetLevel() != 0 }) {
		most = level.Newest // the history may be from before the level was lowered
	}
	return objectCheck{group: g.ID(), above: above, most: most, seen: map[resource.Key]bool{}, yield: yield}
}

// visit returns false if the caller is to stop.
func (c objectCheck) visit(r *musterv1.Resource, lastRevision uint64) bool {
	most := max(c.most, level.OfOptOuts(r))
	if most <= c.above {
		return true
	}
	l, key := min(most, level.Of(r, c.above)), resource.KeyOf(r)
	if l <= c.above || c.seen[key] {
		return true
	}
	c.seen[key] = true
	kind, field, found := strings.Cut((l - 1).Lacks(r), ".")
	if !found {
		field = "the kind " + kind
	}
	return c.yield(Need{Level: l, Group: c.group, Object: display.Key(r), What: field, LastRevision: lastRevision})
}

// usage says whether a state has a kind of record.
type usage struct {
	level level.Level
	used  bool
	what  string
}

func usedAbove(above level.Level, group string, rows ...usage) iter.Seq[Need] {
	return func(yield func(Need) bool) {
		for _, u := range rows {
			if u.used && u.level > above && !yield(Need{Level: u.level, Group: group, What: u.what}) {
				return
			}
		}
	}
}

func (s *State) eachGroup(above level.Level, needs func(*Group, level.Level) iter.Seq[Need]) iter.Seq[Need] {
	return func(yield func(Need) bool) {
		for g := range s.Groups() {
			for n := range needs(g, above) {
				if !yield(n) {
					return
				}
			}
		}
	}
}

func concat(parts ...iter.Seq[Need]) iter.Seq[Need] {
	return func(yield func(Need) bool) {
		for _, part := range parts {
			for n := range part {
				if !yield(n) {
					return
				}
			}
		}
	}
}
