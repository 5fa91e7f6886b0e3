package state

import (
	"fmt"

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
	if !l.Has(level.Templates) {
		g.Template = ""
	}
	if q := g.GetQuota(); q != nil && !l.Has(level.CompilerQuotas) {
		q.CompiledBytes, q.DenyXdsResources = nil, nil
	}
	if q := g.GetQuota(); q != nil && !l.Has(level.LuaCode) {
		q.DenyCode = nil
	}
}
