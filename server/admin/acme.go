package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/certificate"
	"github.com/musterhq/muster/internal/claim"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/auth"
	"github.com/musterhq/muster/server/internal/acme"
)

// namesPerPage is the number of names from which a page ends with its group.
const namesPerPage = 2000

// acmeService implements AcmeService.
type acmeService struct {
	musterv1.UnimplementedAcmeServiceServer
	s *Service
}

// ListAcmeNames implements AcmeService.
func (a acmeService) ListAcmeNames(ctx context.Context, req *musterv1.ListAcmeNamesRequest) (*musterv1.ListAcmeNamesResponse, error) {
	if req.GetGroup() != "" {
		g, err := a.s.readGroup(ctx, req.GetGroup(), false)
		if err != nil {
			return nil, toStatus(err)
		}
		return &musterv1.ListAcmeNamesResponse{Names: a.s.cfg.ACME.Status(g), Issuers: a.s.cfg.ACME.IssuersOf(g.ID())}, nil
	}
	st, err := a.s.read(ctx, false)
	if err != nil {
		return nil, toStatus(err)
	}
	resp := &musterv1.ListAcmeNamesResponse{}
	for g := range visible(ctx, st) {
		if g.ID() < req.GetPageToken() {
			continue
		}
		if len(resp.GetNames()) >= namesPerPage {
			resp.NextPageToken = g.ID()
			break
		}
		resp.Names = append(resp.Names, a.s.cfg.ACME.Status(g)...)
	}
	return resp, nil
}

// RenewAcmeName implements AcmeService.
func (a acmeService) RenewAcmeName(ctx context.Context, req *musterv1.RenewAcmeNameRequest) (*musterv1.RenewAcmeNameResponse, error) {
	g, err := a.s.readGroup(ctx, req.GetGroup(), false)
	if err != nil {
		return nil, toStatus(err)
	}
	auth.Note(ctx, "name", fmt.Sprintf("%.253s", req.GetName()))
	var claims []claim.Claim
	var owner string
	for e := range g.Stable().View().All(musterv1.Kind_KIND_SSL) {
		c := claim.Claim{Issuer: e.Resource.GetSsl().GetAcme(), Name: strings.ToLower(req.GetName())}
		switch {
		case !certificate.Served(e.Resource.GetSsl()) || !slices.Contains(claim.Of(e.Resource.GetSsl()), c) || slices.Contains(claims, c):
		case otherOwner(req.GetOwner(), e) != "":
			owner = e.Owner()
		default:
			claims = append(claims, c)
		}
	}
	switch {
	case len(claims) == 0 && owner != "":
		return nil, status.Errorf(codes.PermissionDenied, "the ssl for this name belongs to owner %q; its owner renews it with --owner %[1]s", owner)
	case len(claims) == 0:
		return nil, status.Errorf(codes.NotFound, "no enabled ssl with acme has the name %.253q in group %q, outside a rollout; see `muster acme status`", req.GetName(), g.ID())
	}
	for _, c := range claims {
		if err := a.s.cfg.ACME.Renew(ctx, g.ID(), c); err != nil {
			return nil, acmeStatus(err)
		}
	}
	return &musterv1.RenewAcmeNameResponse{}, nil
}

// ExportAcmeSsls implements AcmeService.
func (a acmeService) ExportAcmeSsls(ctx context.Context, req *musterv1.ExportAcmeSslsRequest) (*musterv1.ExportAcmeSslsResponse, error) {
	g, err := a.s.readGroup(ctx, req.GetGroup(), false)
	if err != nil {
		return nil, toStatus(err)
	}
	resp := acme.Export(g.View())
	auth.Note(ctx, "ssls", len(resp.GetSsls()))
	return resp, nil
}

// ResetAcmeAccount implements AcmeService.
func (a acmeService) ResetAcmeAccount(ctx context.Context, req *musterv1.ResetAcmeAccountRequest) (*musterv1.ResetAcmeAccountResponse, error) {
	if err := a.readIssuer(ctx, req.GetIssuer()); err != nil {
		return nil, toStatus(err)
	}
	auth.Note(ctx, "issuer", req.GetIssuer())
	if err := a.s.cfg.ACME.Reset(ctx, req.GetIssuer()); err != nil {
		return nil, acmeStatus(err)
	}
	return &musterv1.ResetAcmeAccountResponse{}, nil
}

// ForgetAcmeRecords implements AcmeService.
func (a acmeService) ForgetAcmeRecords(ctx context.Context, req *musterv1.ForgetAcmeRecordsRequest) (*musterv1.ForgetAcmeRecordsResponse, error) {
	if err := a.readIssuer(ctx, req.GetIssuer()); err != nil {
		return nil, toStatus(err)
	}
	resp, err := a.s.cfg.ACME.Forget(ctx, req.GetIssuer(), req.GetDryRun())
	if err != nil {
		return nil, acmeStatus(err)
	}
	if !req.GetDryRun() {
		auth.Note(ctx, "issuer", req.GetIssuer(), "names", resp.GetForgotten())
	}
	return resp, nil
}

// readIssuer makes this server's state current, and checks the form of an issuer's name.
func (a acmeService) readIssuer(ctx context.Context, issuer string) error {
	switch {
	case issuer == "":
		return requiredField("issuer")
	case len(issuer) > 64 || strings.Contains(issuer, "/"):
		return &state.InvalidError{Field: "issuer", Reason: "is not the name of an issuer; for the manager acme/le, write le"}
	}
	return a.s.cfg.Store.ReadIndex(ctx)
}

func acmeStatus(err error) error {
	if _, refused := errors.AsType[*acme.Refusal](err); refused {
		err = fmt.Errorf("%w: %w", raftstore.ErrRefused, err)
	}
	return toStatus(err)
}
