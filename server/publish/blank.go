package publish

import (
	"slices"

	"github.com/musterhq/muster/internal/parallel"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/wire"
)

// blank is the compilation of a group without objects. Groups are compiled as changes to it, so that
// they share the resources that their objects do not affect.
type blank struct {
	compiled  *compile.Compiled
	resources []compile.Resource
	snap      *snapshot.Snapshot // has the encoded resources that the groups' snapshots share
}

func compileBlank() blank {
	compiled, delta, _ := compile.FullWith(parallel.Run, state.View{})
	return blank{compiled, delta.Upsert, snapshot.Empty("blank", 0).Next(wire.Version{Revision: 1}, delta)}
}

// emptySnapshot returns the predecessor of a group's first snapshot.
func (p *Publisher) emptySnapshot(g *state.Group) *snapshot.Snapshot {
	return snapshot.Empty(g.ID(), g.Epoch()).Signed(p.cfg.Sign).Sharing(p.blank().snap)
}

// full returns the resources of compile.Full, in no particular order. Those that equal the blank's
// have no origins, as after a commit that did not change them.
func (b blank) full(v state.View) (*compile.Compiled, compile.Delta) {
	compiled, delta, _ := b.compiled.Next(v, compareViews(state.View{}, v))
	replaced := make(map[compile.Key]bool, len(b.resources))
	for _, r := range delta.Upsert {
		replaced[r.Key] = true
	}
	for _, r := range b.resources {
		if !replaced[r.Key] && !slices.Contains(delta.Remove, r.Key) {
			delta.Upsert = append(delta.Upsert, r)
		}
	}
	return compiled, compile.Delta{Upsert: delta.Upsert}
}
