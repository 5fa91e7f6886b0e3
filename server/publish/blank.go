package publish

import (
	"slices"
	"sync"

	"github.com/musterhq/muster/internal/level"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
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

// blanks holds the blank of each feature level, compiled on first use. It is immutable.
type blanks map[level.Level]func() blank

func newBlanks() blanks {
	all := blanks{}
	for l := level.Oldest; l <= level.Newest; l++ {
		all[l] = sync.OnceValue(func() blank {
			const id = "blank"
			st, _ := state.New().Apply(&musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: id, Level: uint32(l)}}})
			g, _ := st.Group(id)
			compiled, delta, _ := compile.Full(g.View())
			return blank{compiled, delta.Upsert, snapshot.Empty(id, 0).Next(wire.Version{Revision: 1}, delta)}
		})
	}
	return all
}

// emptySnapshot returns the predecessor of a group's first snapshot.
func (p *Publisher) emptySnapshot(g *state.Group) *snapshot.Snapshot {
	return snapshot.Empty(g.ID(), g.Epoch()).Signed(p.cfg.Sign).Sharing(p.blanks[g.View().Level()]().snap)
}

// full returns the resources of compile.Full, in no particular order. Those that equal the blank's
// have no origins, as after a commit that did not change them.
func (all blanks) full(v state.View) (*compile.Compiled, compile.Delta) {
	b := all[v.Level()]()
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
