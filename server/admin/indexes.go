package admin

import (
	"iter"

	"github.com/musterhq/muster/internal/overlap"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/internal/impact"
	"github.com/musterhq/muster/server/internal/listing"
)

// maxIndexes bounds the groups whose indexes a server keeps. Those of others are built again when they are needed.
const maxIndexes = 64

// groupIndexes are the indexes of one group. Each is built when it is first used.
type groupIndexes struct {
	orders       [musterv1.ListOrder_LIST_ORDER_CREATED + 1]listing.Index
	names, paths listing.Lookup
	likenesses   map[musterv1.Kind]*listing.Lookup
}

func (s *Service) indexesOf(g *state.Group) *groupIndexes {
	x, found := s.indexes.Get(g.ID())
	if !found {
		x = &groupIndexes{
			names:      listing.Lookup{Terms: listing.NameTerms},
			paths:      listing.Lookup{Terms: impact.Places, Inherited: overlap.PlaceOfService},
			likenesses: map[musterv1.Kind]*listing.Lookup{},
		}
		for _, kind := range resource.Kinds() {
			x.likenesses[kind] = &listing.Lookup{Terms: listing.LikenessTerms(kind)}
		}
		s.indexes.Add(g.ID(), x)
	}
	return x
}

// finder yields at least the entries that have a term with one of the prefixes, each once.
type finder = func(prefixes []string) iter.Seq[*state.Entry]

// finderIn returns a finder for g, which is base or results from it. base may have pending commits.
func (s *Service) finderIn(base, g *state.Group, lookup func(*groupIndexes) *listing.Lookup) finder {
	return func(prefixes []string) iter.Seq[*state.Entry] {
		committed, err := s.groupOf(base.ID())
		if err != nil || committed.Revision() > base.Revision() { // g does not result from it
			return g.View().Entries()
		}
		return lookup(s.indexesOf(committed)).Find(committed, g, prefixes)
	}
}

// routesAfter returns the [impact.Difference.Find] of an evaluated transaction.
func (s *Service) routesAfter(e *evaluation) finder {
	return s.finderIn(e.before, e.outcome.Group, func(x *groupIndexes) *listing.Lookup { return &x.paths })
}

// byName returns the finder of [listing.NameTerm].
func (s *Service) byName(g *state.Group) finder {
	return s.finderIn(g, g, func(x *groupIndexes) *listing.Lookup { return &x.names })
}

// byLikeness returns the finder of [listing.LikenessTerm] among the objects of a kind.
func (s *Service) byLikeness(g *state.Group, kind musterv1.Kind) finder {
	return s.finderIn(g, g, func(x *groupIndexes) *listing.Lookup { return x.likenesses[kind] })
}
