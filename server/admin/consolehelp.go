package admin

import (
	"context"
	"strings"

	"github.com/musterhq/muster/internal/display"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/internal/schema"
)

// maxAsked bounds the ids of GetNames and the revisions of CheckRollbacks.
const maxAsked = 1000

// GetSchema implements ConsoleService.
func (s *Service) GetSchema(ctx context.Context, req *musterv1.GetSchemaRequest) (*musterv1.GetSchemaResponse, error) {
	g, err := s.readGroup(ctx, req.GetGroup(), true)
	if err != nil {
		return nil, toStatus(err)
	}
	return schema.Of(s.cfg.Plugins, g.View().Level()), nil
}

// GetNames implements ConsoleService.
func (s *Service) GetNames(ctx context.Context, req *musterv1.GetNamesRequest) (*musterv1.GetNamesResponse, error) {
	if len(req.GetIds()) > maxAsked {
		return nil, toStatus(&state.InvalidError{Field: "ids", Reason: "has more than 1,000 items"})
	}
	g, err := s.readGroup(ctx, req.GetGroup(), true)
	if err != nil {
		return nil, toStatus(err)
	}
	names, missing := map[string]string{}, map[string]bool{}
	for _, id := range req.GetIds() {
		missing[id] = true
	}
	found := func(id, name string) { // those of a credential begin with its consumer
		consumer := id[:strings.LastIndexByte(id, '/')+1]
		if id, name = id[len(consumer):], strings.TrimPrefix(name, consumer); missing[id] && name != "" && name != id {
			names[id] = name
			delete(missing, id)
		}
	}
	for _, id := range req.GetIds() {
		for kind := range musterv1.Kind_name {
			if e, ok := g.View().Get(resource.Key{Kind: musterv1.Kind(kind), ID: id}); ok {
				found(id, display.Name(e.Resource))
				for _, upstream := range e.Resource.GetService().GetUpstreams() {
					found(upstream.GetId(), upstream.GetName())
				}
			}
		}
	}
	for rev := range g.Revisions() {
		if len(missing) == 0 {
			break
		}
		for _, c := range rev.GetChanges() {
			found(c.GetKey().GetId(), c.GetKey().GetDisplayName())
		}
	}
	return &musterv1.GetNamesResponse{Names: names}, nil
}

// CheckRollbacks implements ConsoleService.
func (s *Service) CheckRollbacks(ctx context.Context, req *musterv1.CheckRollbacksRequest) (*musterv1.CheckRollbacksResponse, error) {
	if len(req.GetRevisions()) > maxAsked {
		return nil, toStatus(&state.InvalidError{Field: "revisions", Reason: "has more than 1,000 items"})
	}
	g, err := s.readGroup(ctx, req.GetGroup(), true)
	if err != nil {
		return nil, toStatus(err)
	}
	resp := &musterv1.CheckRollbacksResponse{Refusals: map[uint64]string{}}
	for _, revision := range req.GetRevisions() {
		if err := g.CheckRollback(revision); err != nil {
			resp.Refusals[revision] = err.Error()
		}
	}
	return resp, nil
}
