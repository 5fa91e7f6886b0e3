package admin

import (
	"slices"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/internal/listing"
)

// maxIndexes bounds the ordered lists that a server keeps. Others are sorted again when they are requested.
const maxIndexes = 64

type indexKey struct {
	group string
	order musterv1.ListOrder
}

// pageInOrder is pageByID for a request with an order.
func (s *Service) pageInOrder(g *state.Group, kinds []musterv1.Kind, req *musterv1.ListResourcesRequest, resp *musterv1.ListResourcesResponse) (state.View, []*state.Entry, error) {
	view, order := g.View(), req.GetOrder()
	switch {
	case order == musterv1.ListOrder_LIST_ORDER_NAME:
	case order != musterv1.ListOrder_LIST_ORDER_EXPIRY:
		return view, nil, &state.InvalidError{Field: "order", Reason: "must be name or expiry"}
	case !slices.Equal(kinds, []musterv1.Kind{musterv1.Kind_KIND_SSL}):
		return view, nil, &state.InvalidError{Field: "order", Reason: "can be expiry only if kinds is ssl"}
	}
	var entries []*state.Entry
	var err error
	if parent := req.GetParent(); parent != "" {
		for _, kind := range kinds {
			entries = slices.AppendSeq(entries, listed(view, kind, parent))
		}
		entries, err = listing.InOrder(view, slices.Values(entries), kinds, req, resp)
	} else {
		key := indexKey{g.ID(), order}
		index, found := s.indexes.Get(key)
		if !found {
			index = &listing.Index{}
			s.indexes.Add(key, index)
		}
		entries, err = index.Page(g, kinds, req, resp)
	}
	if err != nil {
		return view, nil, errPageToken()
	}
	return view, entries, nil
}
