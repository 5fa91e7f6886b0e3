package admin

import (
	"context"
	"fmt"

	"github.com/musterhq/muster/join"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/auth"
)

// RevokeCertificates implements JoinTokenService.
func (s *Service) RevokeCertificates(ctx context.Context, req *musterv1.RevokeCertificatesRequest) (*musterv1.RevokeCertificatesResponse, error) {
	r, err := s.holderOf(ctx, auth.KindRevocation, req)
	if err != nil {
		return nil, toStatus(err)
	}
	auth.Note(ctx, "action", "revoke certificates", "of", join.Subject{Role: r.GetRole(), ID: r.GetId()}.Name())
	cmd := s.command(ctx, "")
	cmd.Command = &musterv1.Command_RevokeCertificates{RevokeCertificates: r}
	if _, err := s.apply(ctx, cmd); err != nil {
		return nil, toStatus(err)
	}
	return &musterv1.RevokeCertificatesResponse{}, nil
}

// holderOf checks whom a request names, and that the caller may write a kind for them.
func (s *Service) holderOf(ctx context.Context, kind string, req *musterv1.RevokeCertificatesRequest) (*musterv1.Revocation, error) {
	group, err := s.groupOrNone(ctx, req.GetGroup())
	if err != nil {
		return nil, err
	}
	if err := may(ctx, auth.Action{Verb: auth.Write, Kind: kind}, group); err != nil {
		return nil, err
	}
	r := &musterv1.Revocation{Role: req.GetRole(), Group: group.GetId(), Id: req.GetId()}
	server, badID := r.Role == musterv1.JoinRole_JOIN_ROLE_SERVER, auth.CheckNodeID(r.Id)
	switch {
	case group == nil && (req.GetAll() || r.Role == musterv1.JoinRole_JOIN_ROLE_DATA_PLANE):
		return nil, requiredField("group")
	case req.GetAll() && (r.Id != "" || r.Role != musterv1.JoinRole_JOIN_ROLE_UNSPECIFIED):
		return nil, &state.InvalidError{Field: "all", Reason: "cannot be combined with role and id"}
	case req.GetAll():
	case r.Role < musterv1.JoinRole_JOIN_ROLE_DATA_PLANE || r.Role > musterv1.JoinRole_JOIN_ROLE_SERVER:
		return nil, requiredField("role")
	case badID != nil:
		return nil, &state.InvalidError{Field: "id", Reason: badID.Error()}
	case server && group != nil:
		return nil, errServerInGroup
	case server && s.cfg.Member != nil && s.cfg.Member(r.Id): // the cluster could lose its majority for good
		return nil, fmt.Errorf("%w: server %q is a cluster member: remove it first with muster cluster remove", raftstore.ErrRefused, r.Id)
	}
	return r, nil
}

// ListRevocations implements JoinTokenService.
func (s *Service) ListRevocations(ctx context.Context, req *musterv1.ListRevocationsRequest) (*musterv1.ListRevocationsResponse, error) {
	st, err := s.read(ctx, false)
	if err != nil {
		return nil, toStatus(err)
	}
	only, err := s.groupOrNone(ctx, req.GetGroup())
	if err != nil {
		return nil, toStatus(err)
	}
	resp := &musterv1.ListRevocationsResponse{}
	for _, r := range st.Revoked().All() {
		var of *musterv1.Group // stays nil for an earlier group of the id
		if g, found := st.Group(r.GetGroup()); found && g.ID() == r.GetGroup() && !r.GetAt().AsTime().Before(g.Meta().GetCreatedAt().AsTime()) {
			of = g.Meta()
		}
		if (only == nil || only.GetId() == r.GetGroup()) && may(ctx, auth.Action{Verb: auth.Read, Kind: auth.KindRevocation}, of) == nil {
			resp.Revocations = append(resp.Revocations, r)
		}
	}
	return resp, nil
}
