package admin

import (
	"iter"
	"slices"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/internal/listing"
)

// pageInOrder is pageByID for a request with an order.
func (s *Service) pageInOrder(g *state.Group, kinds []musterv1.Kind, req *musterv1.ListResourcesRequest, resp *musterv1.ListResourcesResponse) (state.View, []*state.Entry, error) {
	view, order := g.View(), req.GetOrder()
	switch {
	case order < 0 || order > musterv1.ListOrder_LIST_ORDER_CREATED:
		return view, nil, &state.InvalidError{Field: "order", Reason: "must be name, expiry, id or created"}
	case order == musterv1.ListOrder_LIST_ORDER_EXPIRY && !slices.Equal(kinds, []musterv1.Kind{musterv1.Kind_KIND_SSL}):
		return view, nil, &state.InvalidError{Field: "order", Reason: "can be expiry only if kinds is ssl"}
	case req.GetOffset() > 0 && req.GetPageToken() != "":
		return view, nil, &state.InvalidError{Field: "offset", Reason: "cannot be combined with a page token"}
	}
	var entries []*state.Entry
	var err error
	switch {
	case req.GetParent() != "" || selectsSingly(req):
		for _, kind := range kinds {
			entries = slices.AppendSeq(entries, s.selected(g, view, g.Revision(), kind, req, ""))
		}
		entries, err = listing.InOrder(view, s.withHealth(g, slices.Values(entries), req.GetHealth()), kinds, req, resp)
	case len(req.GetHealth()) > 0: // of all kinds, for the counts
		entries, err = listing.InOrder(view, s.withHealth(g, view.Entries(), req.GetHealth()), kinds, req, resp)
	default:
		entries, err = s.indexesOf(g).orders[order].Page(g, kinds, req, resp)
	}
	if err != nil {
		return view, nil, errPageToken()
	}
	return view, entries, nil
}

// withHealth yields the entries whose summary has one of the states; without states, all.
func (s *Service) withHealth(g *state.Group, entries iter.Seq[*state.Entry], states []musterv1.Health) iter.Seq[*state.Entry] {
	if len(states) == 0 {
		return entries
	}
	upstreams, states := s.healthOf(g.ID()), slices.Compact(slices.Sorted(slices.Values(states)))
	return func(yield func(*state.Entry) bool) {
		for e := range entries {
			h, _ := upstreams.Object(e.Key)
			if _, wanted := slices.BinarySearch(states, h); wanted && !yield(e) {
				return
			}
		}
	}
}
