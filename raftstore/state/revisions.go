package state

import (
	"hash/crc32"

	"github.com/musterhq/muster/internal/radix"
)

// A revision number must not stand for two contents of a group's id, because callers and data planes compare by it.
// These limits are part of the state machine.
const (
	// epochGap is how many revisions a restore or recovery may have lost. Nobody knows the real number: the servers
	// that had them may be gone.
	epochGap = 1_000_000
	// maxTombstones bounds the deleted groups whose last revision is remembered.
	maxTombstones = 10_000
)

// NextRevision returns the number of the group's next revision. The first one of an epoch skips the numbers that lost
// revisions may have had. The gap grows with the epoch, so that two restores into one cluster differ too.
func (g *Group) NextRevision() uint64 {
	made := uint64(1)
	if last, found := g.RevisionInfo(g.Revision()); found {
		made = max(last.GetEpoch(), 1)
	}
	if made >= g.Epoch() || !g.view.rules().skipsLostRevisions() {
		return g.Revision() + 1
	}
	epochs := 1 + (g.Epoch()-made-1)%epochGap // an operator may have chosen a huge epoch
	return g.Revision() + 1 + epochs*epochGap
}

// RevisionsBetween returns how many revisions lie between two numbers, without the numbers that were skipped.
func RevisionsBetween(older, newer uint64) uint64 { return (newer - older - 1) % epochGap }

// Skipped reports whether the history shows that a number was skipped, so that it may be that of a lost revision.
func (g *Group) Skipped(revision uint64) bool {
	i, found := g.history.search(revision)
	return !found && i > 0 && i < len(g.history.records) && RevisionsBetween(g.history.records[i-1].revision(), g.history.records[i].revision()) == 0
}

// withTombstone returns the tombstones with one added for g. At the limit it drops others, which the id selects:
// their ages would have to be stored, and older servers would lose them.
func (s *State) withTombstone(g *Group) *radix.Tree[uint64] {
	tombstones, id := s.tombstones, []byte(g.ID())
	// Dropping two shrinks a state that is above the limit.
	for n := 0; n < 2 && tombstones.Len() >= maxTombstones && s.anyGroup(level.boundsTombstones); n++ {
		it := tombstones.Root().Iterator()
		for range int(crc32.ChecksumIEEE(id)>>1) % tombstones.Len() {
			it.Next()
		}
		dropped, _, _ := it.Next()
		tombstones, _, _ = tombstones.Delete(dropped)
	}
	tombstones, _, _ = tombstones.Insert(id, g.Revision())
	return tombstones
}
