package state

import (
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/level"
)

// withKeyShardsOf returns the backup s with key_shards set in each group that has it in current, if the group's
// level can store it. The data planes of such a group still have filter chains that use the shards.
func (s *State) withKeyShardsOf(current *State) *State {
	next := s
	for g := range s.Groups() {
		now, found := current.groups.Get([]byte(g.ID()))
		if found && now.meta.GetKeyShards() && g.view.Level().Has(level.KeptKeyShards) {
			kept := *g
			kept.meta = proto.CloneOf(g.meta)
			kept.meta.KeyShards = new(true)
			next = next.withGroup(&kept)
		}
	}
	return next
}
