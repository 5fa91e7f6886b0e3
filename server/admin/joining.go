package admin

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/join"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/auth"
)

// maxTokenTTL bounds how long a join token works.
const maxTokenTTL = 365 * 24 * time.Hour

var errServerInGroup = &state.InvalidError{Field: "group", Reason: "does not apply to servers, which store all groups"}

// CreateJoinToken implements JoinTokenService.
func (s *Service) CreateJoinToken(ctx context.Context, req *musterv1.CreateJoinTokenRequest) (*musterv1.CreateJoinTokenResponse, error) {
	st, err := s.read(ctx, false)
	if err != nil {
		return nil, toStatus(err)
	}
	if st.Authority() == nil && s.cfg.OwnAuthority {
		return nil, status.Error(codes.Unavailable, "the cluster is still creating its CA")
	}
	if st.Authority() == nil {
		return nil, toStatus(&state.InvalidError{Field: "role", Reason: "this cluster has no built-in CA because its servers use certificate files: issue certificates from the CA that signed those"})
	}
	authority, err := join.LoadAuthority(st.Authority())
	if err != nil {
		return nil, toStatus(err)
	}
	kept, err := s.newJoinToken(ctx, req)
	if err != nil {
		return nil, toStatus(err)
	}
	token := join.NewToken(authority, req.GetServers())
	if g, found := s.cfg.Store.State().Group(kept.GetGroup()); found && kept.GetRole() == musterv1.JoinRole_JOIN_ROLE_DATA_PLANE {
		token = token.ForGroup(g.Meta().GetCreatedAt().AsTime())
	}
	hash := token.Hash()
	kept.Sha256 = hash[:]
	if st.Authority().GetVersion() != 0 {
		kept.Authority = token.Authority[:]
	}
	auth.Note(ctx, "action", "create a join token", "for", kept.GetRole().String(), "token", fmt.Sprintf("%x", hash[:4]))
	if err := s.changeJoining(ctx, &musterv1.ChangeJoiningCommand{Change: &musterv1.ChangeJoiningCommand_CreateToken{CreateToken: kept}}); err != nil {
		return nil, toStatus(err)
	}
	return &musterv1.CreateJoinTokenResponse{Token: token.String(), Kept: kept}, nil
}

// newJoinToken checks a request and returns its token without a secret.
func (s *Service) newJoinToken(ctx context.Context, req *musterv1.CreateJoinTokenRequest) (*musterv1.JoinToken, error) {
	ttl := req.GetTtl().AsDuration()
	switch {
	case req.GetRole() == musterv1.JoinRole_JOIN_ROLE_UNSPECIFIED:
		return nil, requiredField("role")
	case ttl <= 0 || ttl > maxTokenTTL:
		return nil, &state.InvalidError{Field: "ttl", Reason: "is not between 0 and 365 days"}
	case req.Uses != nil && req.GetUses() == 0:
		return nil, &state.InvalidError{Field: "uses", Reason: "is 0"}
	case req.GetRole() == musterv1.JoinRole_JOIN_ROLE_DATA_PLANE && req.GetGroup() == "":
		return nil, requiredField("group")
	case req.GetRole() == musterv1.JoinRole_JOIN_ROLE_SERVER && req.GetGroup() != "":
		return nil, errServerInGroup
	}
	for i, server := range req.GetServers() {
		if _, _, err := net.SplitHostPort(server); err != nil {
			return nil, &state.InvalidError{Field: fmt.Sprintf("servers[%d]", i), Reason: "is not host:port"}
		}
	}
	of, err := s.groupOrNone(ctx, req.GetGroup())
	if err != nil {
		return nil, err
	}
	if err := may(ctx, auth.Action{Verb: auth.Write, Kind: auth.KindJoinToken}, of); err != nil {
		return nil, err
	}
	if of.GetTemplate() != "" {
		return nil, &state.InvalidError{Field: "group", Reason: "is a template for new groups, and has no data planes"}
	}
	return &musterv1.JoinToken{Role: req.GetRole(), ExpiresAt: timestamppb.New(s.cfg.Now().Add(ttl)), Uses: req.Uses, Group: of.GetId()}, nil
}

// groupOrNone returns a group by id or name; nil for an empty one.
func (s *Service) groupOrNone(ctx context.Context, idOrName string) (*musterv1.Group, error) {
	if idOrName == "" {
		return nil, nil
	}
	g, err := s.readGroup(ctx, idOrName, false)
	if err != nil {
		return nil, err
	}
	return g.Meta(), nil
}

// may returns an error unless the caller may do something in a group, or with nil in all groups.
func may(ctx context.Context, action auth.Action, group *musterv1.Group) error {
	caller, _ := auth.FromContext(ctx)
	if allowed, why := caller.May(action, group); !allowed {
		return status.Error(codes.PermissionDenied, why)
	}
	return nil
}

// joinTokens returns the tokens with which the caller may do something.
func joinTokens(ctx context.Context, st *state.State, verb string) (tokens []*musterv1.JoinToken) {
	for t := range st.JoinTokens() {
		var of *musterv1.Group
		if g, found := st.Group(t.GetGroup()); found {
			of = g.Meta()
		}
		if may(ctx, auth.Action{Verb: verb, Kind: auth.KindJoinToken}, of) == nil {
			tokens = append(tokens, t)
		}
	}
	return tokens
}

func (s *Service) changeJoining(ctx context.Context, change *musterv1.ChangeJoiningCommand) error {
	cmd := s.command(ctx, "")
	cmd.Command = &musterv1.Command_ChangeJoining{ChangeJoining: change}
	_, err := s.apply(ctx, cmd)
	return err
}

// ListJoinTokens implements JoinTokenService.
func (s *Service) ListJoinTokens(ctx context.Context, req *musterv1.ListJoinTokensRequest) (*musterv1.ListJoinTokensResponse, error) {
	st, err := s.read(ctx, false)
	if err != nil {
		return nil, toStatus(err)
	}
	only, err := s.groupOrNone(ctx, req.GetGroup())
	if err != nil {
		return nil, toStatus(err)
	}
	resp := &musterv1.ListJoinTokensResponse{}
	for _, t := range joinTokens(ctx, st, auth.Read) {
		if state.JoinTokenWorks(t, s.cfg.Now()) && (only == nil || t.GetGroup() == only.GetId()) {
			resp.Tokens = append(resp.Tokens, t)
		}
	}
	slices.SortFunc(resp.Tokens, func(a, b *musterv1.JoinToken) int {
		return a.GetExpiresAt().AsTime().Compare(b.GetExpiresAt().AsTime())
	})
	return resp, nil
}

// RevokeJoinToken implements JoinTokenService.
func (s *Service) RevokeJoinToken(ctx context.Context, req *musterv1.RevokeJoinTokenRequest) (*musterv1.RevokeJoinTokenResponse, error) {
	st, err := s.read(ctx, false)
	if err != nil {
		return nil, toStatus(err)
	}
	var found []*musterv1.JoinToken
	for _, t := range joinTokens(ctx, st, auth.Delete) {
		if len(req.GetSha256()) >= 4 && bytes.HasPrefix(t.GetSha256(), req.GetSha256()) {
			found = append(found, t)
		}
	}
	if len(found) != 1 {
		return nil, toStatus(&state.InvalidError{Field: "sha256", Reason: fmt.Sprintf("is a prefix of %d join tokens", len(found))})
	}
	auth.Note(ctx, "action", "revoke a join token", "token", fmt.Sprintf("%x", found[0].GetSha256()[:4]))
	if err := s.changeJoining(ctx, &musterv1.ChangeJoiningCommand{Change: &musterv1.ChangeJoiningCommand_RevokeToken{RevokeToken: found[0].GetSha256()}}); err != nil {
		return nil, toStatus(err)
	}
	return &musterv1.RevokeJoinTokenResponse{}, nil
}
