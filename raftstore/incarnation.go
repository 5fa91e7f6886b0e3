package raftstore

import (
	"maps"
	"slices"
	"sync"

	"github.com/hashicorp/raft"
)

// A new server may take the ID and the address of a removed one, even between two looks at the configuration. So
// whatever is known about a member is kept by its incarnation, or is dropped in forgetFollower.

// incarnations numbers the members. A server that joins with a removed one's ID gets another number.
type incarnations struct {
	mu   sync.Mutex
	last uint64
	byID map[string]uint64
}

// list returns the numbers of the members. It calls members with the lock held, so that no server gets a number after
// its removal.
func (x *incarnations) list(members func() []raft.Server) map[string]uint64 {
	x.mu.Lock()
	defer x.mu.Unlock()
	current := map[string]uint64{}
	for _, server := range members() {
		number, known := x.byID[string(server.ID)]
		if !known {
			x.last++
			number = x.last
		}
		current[string(server.ID)] = number
	}
	x.byID = current
	return maps.Clone(current)
}

// keepOnly ends the incarnations of the servers that a configuration lacks.
func (x *incarnations) keepOnly(servers []raft.Server) {
	x.mu.Lock()
	defer x.mu.Unlock()
	maps.DeleteFunc(x.byID, func(id string, _ uint64) bool {
		return !slices.ContainsFunc(servers, func(server raft.Server) bool { return string(server.ID) == id })
	})
}

// Incarnations returns a positive number for each of [Store.Members]. The number changes when a server is removed and
// another joins with its ID, unless this server is a follower that learns of both from one snapshot. Numbers have no
// meaning outside this process.
func (s *Store) Incarnations() map[string]uint64 {
	if s.up() != nil {
		return nil
	}
	return s.incarnations.list(s.servers)
}

// forgetFollower drops what the leader knows about a server when replication to it ends, and when it begins, because a
// removed server may still accept its last entries. It runs inside raft, before the next change, and must not block.
func (s *Store) forgetFollower(server raft.Server) {
	s.incarnations.keepOnly(s.servers())
	if s.wire != nil {
		s.wire.installed.Delete(server.ID)
		s.wire.followers.forgetLog(server.Address)
	}
}
