package raftstore

import (
	"maps"
	"math"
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
	byID map[string]incarnation
}

type incarnation struct {
	number uint64
	seenAt uint64 // the last index of the log when the member got its number
}

// list returns the numbers of the members. It calls members with the lock held, so that no server gets a number after
// its removal. lastIndex is that of the log before the call.
func (x *incarnations) list(lastIndex uint64, members func() []raft.Server) map[string]uint64 {
	x.mu.Lock()
	defer x.mu.Unlock()
	current, numbers := map[string]incarnation{}, map[string]uint64{}
	for _, server := range members() {
		id := string(server.ID)
		member, known := x.byID[id]
		if !known {
			x.last++
			member = incarnation{number: x.last, seenAt: lastIndex}
		}
		current[id], numbers[id] = member, member.number
	}
	x.byID = current
	return numbers
}

// keepOnly ends the incarnations of the servers that the configuration at an index lacks. A server that replays
// its log applies configurations from before members joined, which say nothing about them.
func (x *incarnations) keepOnly(index uint64, servers []raft.Server) {
	x.mu.Lock()
	defer x.mu.Unlock()
	maps.DeleteFunc(x.byID, func(id string, member incarnation) bool {
		return member.seenAt < index && !slices.ContainsFunc(servers, func(server raft.Server) bool { return string(server.ID) == id })
	})
}

// Incarnations returns a positive number for each of [Store.Members]. The number changes when a server is removed and
// another joins with its ID, unless this server is a follower that learns of both from one snapshot. Numbers have no
// meaning outside this process.
func (s *Store) Incarnations() map[string]uint64 {
	if s.up() != nil {
		return nil
	}
	return s.incarnations.list(s.raft.LastIndex(), s.servers)
}

// forgetFollower drops what the leader knows about a server when replication to it ends, and when it begins, because a
// removed server may still accept its last entries. It runs inside raft, before the next change, and must not block.
func (s *Store) forgetFollower(server raft.Server) {
	s.incarnations.keepOnly(math.MaxUint64, s.servers())
	if s.wire != nil {
		s.wire.installed.Delete(server.ID)
		s.wire.followers.forgetLog(server.Address)
	}
}
