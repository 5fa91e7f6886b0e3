package listing

import (
	"maps"
	"slices"
	"sync"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// Index keeps the resources of one group in one order. It follows the group when a page is requested, so commits do
// no work for it, and a page costs as much as the changes since the last one. It holds names and ids, but no
// resources. The zero value is ready, and safe for concurrent use.
type Index struct {
	mu        sync.Mutex
	at        cursor
	sorted    sorted
	positions map[resource.Key]position
	// fromSecrets has the certificates whose expiry can change while the ssl does not.
	fromSecrets map[resource.Key]struct{}
}

// Page returns the entries that a request asks for, and sets the counts, tokens, offset and total of resp. kinds must
// be ascending, and all requests must have the same order. The only error is [ErrToken].
func (x *Index) Page(g *state.Group, kinds []musterv1.Kind, req *musterv1.ListResourcesRequest, resp *musterv1.ListResourcesResponse) ([]*state.Entry, error) {
	x.mu.Lock()
	if x.at.isAhead(g) {
		x.mu.Unlock()
		return InOrder(g.View(), g.View().Entries(), kinds, req, resp)
	}
	x.follow(req.GetOrder(), g)
	all := x.sorted
	if req.GetSearch() == "" {
		defer x.mu.Unlock()
	} else { // a search reads every resource, and must not delay other pages
		all = sorted{}
		for kind, positions := range x.sorted {
			all[kind] = slices.Clone(positions)
		}
		x.mu.Unlock()
	}
	return all.page(g.View(), kinds, req, resp)
}

func (x *Index) follow(order musterv1.ListOrder, g *state.Group) {
	if keys, known := x.at.changed(g); !known {
		x.rebuild(order, g)
	} else if x.at.revision < g.Revision() {
		x.edit(order, g.View(), slices.AppendSeq(keys, maps.Keys(x.fromSecrets)))
	}
	x.at = cursorOf(g)
}

func (x *Index) edit(order musterv1.ListOrder, view state.View, keys []resource.Key) {
	for _, key := range keys {
		positions := x.sorted[key.Kind]
		if i, found := slices.BinarySearch(positions, x.positions[key]); found {
			positions = slices.Delete(positions, i, i+1)
		}
		delete(x.positions, key)
		delete(x.fromSecrets, key)
		if e, found := view.Get(key); found {
			p := x.add(order, e)
			i, _ := slices.BinarySearch(positions, p)
			positions = slices.Insert(positions, i, p)
		}
		x.sorted[key.Kind] = positions
	}
}

// add records and returns the position of an entry.
func (x *Index) add(order musterv1.ListOrder, e *state.Entry) position {
	p := positionOf(order, e)
	x.positions[e.Key] = p
	if order == musterv1.ListOrder_LIST_ORDER_EXPIRY && e.Served().GetSsl() != e.Resource.GetSsl() {
		x.fromSecrets[e.Key] = struct{}{}
	}
	return p
}

func (x *Index) rebuild(order musterv1.ListOrder, g *state.Group) {
	x.positions, x.fromSecrets = make(map[resource.Key]position, g.View().Len()), map[resource.Key]struct{}{}
	x.sorted = sortEntries(g.View().Entries(), func(e *state.Entry) position { return x.add(order, e) })
}
