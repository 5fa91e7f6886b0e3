package state

import (
	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// sslsBesideShards is how many ssls fit into a listener with key shards, whatever their settings.
const sslsBesideShards = 500

// withKeyShardsOf returns the backup s with key_shards set in each group that has it in current, if the group's
// level can store it. The data planes of such a group still have filter chains that use the shards. Shards
// enlarge the chain of each ssl, so a group with more ssls than are known to fit stays as it is.
func (s *State) withKeyShardsOf(current *State) *State {
	next := s
	for g := range s.Groups() {
		now, found := current.groups.Get([]byte(g.ID()))
		if found && now.meta.GetKeyShards() && g.view.rules().keepsKeyShards() && g.ssls() <= max(now.ssls(), sslsBesideShards) {
			kept := *g
			kept.meta = proto.CloneOf(g.meta)
			kept.meta.KeyShards = new(true)
			next = next.withGroup(&kept)
		}
	}
	return next
}

func (g *Group) ssls() (n int) {
	for range g.view.All(musterv1.Kind_KIND_SSL) {
		n++
	}
	return n
}
