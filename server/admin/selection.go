package admin

import (
	"fmt"
	"iter"
	"slices"

	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/plan"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/internal/listing"
)

// This file finds the resources that a list request selects by their parent, ids or names.

func selectsSingly(req *musterv1.ListResourcesRequest) bool {
	return len(req.GetIds())+len(req.GetNames()) > 0
}

func checkSelection(req *musterv1.ListResourcesRequest) error {
	switch {
	case len(req.GetIds())+len(req.GetNames()) > plan.MaxSelected:
		return &state.InvalidError{Field: "ids", Reason: fmt.Sprintf("and names must be at most %d in all", plan.MaxSelected)}
	case selectsSingly(req) && req.GetParent() != "":
		return &state.InvalidError{Field: "parent", Reason: "cannot be combined with ids or names"}
	case selectsSingly(req) && req.GetCounts():
		return &state.InvalidError{Field: "counts", Reason: "cannot be combined with ids or names"}
	}
	return nil
}

// selected yields the selected resources of a kind at a revision of g by id, from the first id after the given one.
func (s *Service) selected(g *state.Group, view state.View, revision uint64, kind musterv1.Kind, req *musterv1.ListResourcesRequest, after string) iter.Seq[*state.Entry] {
	if !selectsSingly(req) {
		return view.After(kind, req.GetParent(), after)
	}
	ids := slices.Clone(req.GetIds())
	if len(req.GetNames()) > 0 {
		// wanted has the texts of the request, by the display names that each may mean.
		candidates, wanted, terms := view.All(kind), map[string][]string{}, []string(nil)
		for _, text := range req.GetNames() {
			for _, name := range display.Candidates(text) {
				wanted[name], terms = append(wanted[name], text), append(terms, listing.NameTerm(name))
			}
		}
		if revision == g.Revision() {
			candidates = s.indexesOf(g).names.Find(g, g, terms)
		}
		names := display.Among(func(key resource.Key) *musterv1.Resource {
			if e, found := view.Get(key); found {
				return e.Resource
			}
			return nil
		})
		for e := range candidates {
			selects := func(text string) bool { return names.Selects(text, e.Resource) }
			if e.Key.Kind == kind && slices.ContainsFunc(display.Names(e.Resource), func(name string) bool { return slices.ContainsFunc(wanted[name], selects) }) {
				ids = append(ids, e.Key.ID)
			}
		}
	}
	slices.Sort(ids)
	var entries []*state.Entry
	for _, id := range slices.Compact(ids) {
		if e, found := view.Get(resource.Key{Kind: kind, ID: id}); found && id > after {
			entries = append(entries, e)
		}
	}
	return slices.Values(entries)
}
