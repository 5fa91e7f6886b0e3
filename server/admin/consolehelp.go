package admin

import (
	"context"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/auth"
	"github.com/musterhq/muster/server/internal/rollback"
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
	resp, version := &musterv1.GetSchemaResponse{}, schema.Version(g)
	if version != req.GetKnownVersion() {
		resp = schema.WithCustom(schema.Of(s.cfg.Plugins), g.View())
	}
	resp.Version = version
	return resp, nil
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
	resp := &musterv1.GetNamesResponse{Names: map[string]string{}}
	for _, id := range req.GetIds() {
		for kind := range len(musterv1.Kind_name) { // in order, since kinds can share an id
			if name := g.DisplayName(resource.Key{Kind: musterv1.Kind(kind), ID: id}); name != "" && name != id {
				resp.Names[id] = name
				break
			}
		}
	}
	return resp, nil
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
	resp := &musterv1.CheckRollbacksResponse{Refusals: map[uint64]string{}, Reverts: map[uint64]*musterv1.RevertOffer{}}
	caller, _ := auth.FromContext(ctx)
	history := rollback.HistoryOf(g)
	for _, revision := range req.GetRevisions() {
		if err := g.CheckRollback(revision); err != nil {
			resp.Refusals[revision] = err.Error()
		}
		if _, kept := g.RevisionInfo(revision); kept {
			resp.Reverts[revision] = s.offerRevert(caller, g, history.Scope(revision))
		}
	}
	return resp, nil
}
