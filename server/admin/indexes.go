package admin

import (
	"iter"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/internal/impact"
	"github.com/musterhq/muster/server/internal/listing"
)

// maxIndexes bounds the groups whose indexes a server keeps. Those of others are built again when they are needed.
const maxIndexes = 64

// groupIndexes are the indexes of one group. Each is built when it is first used.
type groupIndexes struct {
	orders       [musterv1.ListOrder_LIST_ORDER_CREATED + 1]listing.Index
	names, paths listing.Lookup
}

func (s *Service) indexesOf(g *state.Group) *groupIndexes {
	x, found := s.indexes.Get(g.ID())
	if !found {
		x = &groupIndexes{names: listing.Lookup{Terms: listing.NameTerms}, paths: listing.Lookup{Terms: impact.Places}}
		s.indexes.Add(g.ID(), x)
	}
	return x
}

// routesAfter returns the [impact.Difference.Find] of an evaluated transaction.
func (s *Service) routesAfter(e *evaluation) func([]string) iter.Seq[*state.Entry] {
	return func(prefixes []string) iter.Seq[*state.Entry] {
		committed, err := s.groupOf(e.before.ID())
		if err != nil || committed.Revision() > e.before.Revision() { // the outcome does not result from it
			return e.outcome.Group.View().Entries()
		}
		return s.indexesOf(committed).paths.Find(committed, e.outcome.Group, prefixes)
	}
}
