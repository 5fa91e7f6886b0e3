package state

import (
	"fmt"

	"github.com/musterhq/muster/internal/release"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// Releases before 0.8 gave each group a level, which selected rules of the state machine. Those rules decide the numbers
// of revisions and what a rollback finds, and so whether later entries of a stored log apply. This file is frozen: a new
// rule is switched on by a new field of the command.

// GroupLevel is the level of every group that this release creates or raises.
const GroupLevel = 7

// level is the level of a group. It has the number of the release that introduced it.
type level uint32

// lowestLevel is stored as 0.
const lowestLevel level = 2

func levelOf(stored uint32) level { return max(level(stored), lowestLevel) }

// Level returns the group's level. It is below [GroupLevel] until a group of an earlier release has been raised.
func (g *Group) Level() uint32 { return uint32(g.view.rules()) }

func (v View) rules() level { return levelOf(v.level) }

// storedLevel returns a level as Group.level stores it.
func storedLevel(l uint32) uint32 {
	if level(l) == lowestLevel {
		return 0
	}
	return l
}

func checkLevel(l uint32) error {
	if l == 1 || l > GroupLevel {
		return &InvalidError{"level", fmt.Sprintf("must be %d to %d", lowestLevel, GroupLevel)}
	}
	return nil
}

func (l level) thinsHistory() bool       { return l >= 4 }
func (l level) keepsSeriesBases() bool   { return l >= 4 }
func (l level) keepsKeyShards() bool     { return l >= 4 }
func (l level) keepsDocuments() bool     { return l >= 4 }
func (l level) limitsPerGroup() bool     { return l >= 4 }
func (l level) keepsSecretURLs() bool    { return l >= 5 }
func (l level) keepsForms() bool         { return l >= 5 }
func (l level) holdsRollouts() bool      { return l >= 5 }
func (l level) skipsLostRevisions() bool { return l >= 5 }
func (l level) boundsTombstones() bool   { return l >= 5 }
func (l level) thinsSecretsFirst() bool  { return l >= 6 }

// anyGroup reports whether the level of some group has a rule for the whole cluster.
func (s *State) anyGroup(has func(level) bool) bool {
	for g := range s.Groups() {
		if has(g.view.rules()) {
			return true
		}
	}
	return false
}

// DropAbove clears the fields of a group that came after a release. An older program carries such fields
// along without acting on them, so they do not count in data that it wrote.
func DropAbove(n release.Number, g *musterv1.Group) {
	if n < 3 {
		g.Level = 0
	}
	if n < 4 {
		g.MinDataPlanes, g.Rollout, g.KeyShards = 0, "", nil
	}
	if n < 5 {
		g.Notifications = nil
	}
	if n < 6 {
		g.Template = ""
	}
	if n < 8 {
		g.UpgradedTo = 0
	}
	if q := g.GetQuota(); q != nil && n < 4 {
		q.CompiledBytes, q.DenyXdsResources = nil, nil
	}
	if q := g.GetQuota(); q != nil && n < 6 {
		q.DenyCode = nil
	}
}
