package admin

import (
	"context"
	"fmt"
	"slices"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/internal/listing"
)

// maxSearch bounds a search, in bytes.
const maxSearch = 256

func errPageToken() error {
	return &state.InvalidError{Field: "page_token", Reason: listing.ErrToken.Error()}
}

// checkList checks the search and the page size of a request.
func checkList(search string, pageSize uint32) error {
	switch {
	case len(search) > maxSearch:
		return &state.InvalidError{Field: "search", Reason: fmt.Sprintf("must have at most %d bytes", maxSearch)}
	case pageSize > maxPageSize:
		return &state.InvalidError{Field: "page_size", Reason: fmt.Sprintf("must be at most %d", maxPageSize)}
	}
	return nil
}

// groupQuery is a request for a page of groups.
type groupQuery interface {
	GetSearch() string
	GetPageSize() uint32
	GetPageToken() string
}

// pageOfGroups returns a page of the matching groups that the caller may see.
func pageOfGroups(ctx context.Context, st *state.State, req groupQuery) (page []*state.Group, next string, total uint32, err error) {
	if err := checkList(req.GetSearch(), req.GetPageSize()); err != nil {
		return nil, "", 0, err
	}
	search := listing.NewSearch(req.GetSearch())
	all := slices.DeleteFunc(slices.Collect(visible(ctx, st)), func(g *state.Group) bool { return !search.Group(g.Meta()) })
	if page, next, err = listing.Page(all, (*state.Group).ID, req.GetPageSize(), req.GetPageToken()); err != nil {
		return nil, "", 0, errPageToken()
	}
	return page, next, uint32(len(all)), nil
}

// countResources counts the matching resources of each kind.
func countResources(view state.View, search listing.Search, req *musterv1.ListResourcesRequest) map[string]uint32 {
	counts := map[string]uint32{}
	for e := range view.Entries() {
		if !listing.Hidden(req, e) && search.Resource(view, e.Resource) {
			counts[resource.KindName(e.Key.Kind)]++
		}
	}
	return counts
}

// checkPlaneList checks what narrowPlanes applies.
func checkPlaneList(req *musterv1.ListDataPlanesRequest) error {
	if req.GetCompact() && (req.GetPageSize() > 0 || req.GetPageToken() != "") {
		return &state.InvalidError{Field: "compact", Reason: "cannot be combined with pages"}
	}
	return checkList(req.GetSearch(), req.GetPageSize())
}

// narrowPlanes applies the filters, page and form of a request to a complete list.
func (s *Service) narrowPlanes(req *musterv1.ListDataPlanesRequest, resp *musterv1.ListDataPlanesResponse) (*musterv1.ListDataPlanesResponse, error) {
	st := s.cfg.Store.State()
	err := listing.DataPlanes(req, resp, func(id string) time.Time {
		if g, found := st.Group(id); found {
			if info, kept := g.RevisionInfo(g.Revision()); kept {
				return info.GetCommittedAt().AsTime()
			}
		}
		return time.Time{}
	})
	if err != nil {
		return nil, toStatus(errPageToken())
	}
	return resp, nil
}

// labelRelays returns the relays of a group, without agents, for a list of all groups.
func labelRelays(g *state.Group, relays []*musterv1.Relay) []*musterv1.Relay {
	relays = slices.DeleteFunc(relays, (*musterv1.Relay).GetAgent)
	for _, r := range relays {
		r.Group = g.ID()
	}
	return relays
}
