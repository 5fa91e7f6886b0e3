package admin

import (
	"context"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/join"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/auth"
)

// maxReadmission bounds a readmission, during which an expired certificate is as good as a valid one.
const maxReadmission = 30 * 24 * time.Hour

// ReadmitCertificates implements JoinTokenService. It needs the permission to create join tokens, which
// admit the same holders.
func (s *Service) ReadmitCertificates(ctx context.Context, req *musterv1.ReadmitCertificatesRequest) (*musterv1.ReadmitCertificatesResponse, error) {
	ttl := req.GetTtl().AsDuration()
	switch {
	case req.Ttl == nil:
		return nil, toStatus(requiredField("ttl"))
	case ttl < 0 || ttl > maxReadmission:
		return nil, toStatus(&state.InvalidError{Field: "ttl", Reason: "is not between 0 and 30 days"})
	case req.GetRole() == musterv1.JoinRole_JOIN_ROLE_SERVER:
		return nil, toStatus(&state.InvalidError{Field: "role", Reason: "is server: a member of the cluster renews its own certificate, even an expired one"})
	case s.cfg.Store.State().Authority() == nil && !s.cfg.OwnAuthority:
		return nil, toStatus(&state.InvalidError{Field: "role", Reason: "has its certificate from an external CA, which must renew it"})
	}
	holder, err := s.holderOf(ctx, auth.KindJoinToken, &musterv1.RevokeCertificatesRequest{Role: req.GetRole(), Group: req.GetGroup(), Id: req.GetId(), All: req.GetAll()})
	if err != nil {
		return nil, toStatus(err)
	}
	auth.Note(ctx, "action", "readmit certificates", "of", join.Subject{Role: holder.GetRole(), ID: holder.GetId()}.Name(), "for", ttl.String())
	cmd := s.command(ctx, "")
	r := &musterv1.Readmission{Role: holder.GetRole(), Group: holder.GetGroup(), Id: holder.GetId(), Until: timestamppb.New(cmd.GetTime().AsTime().Add(ttl))}
	cmd.Command = &musterv1.Command_Readmit{Readmit: r}
	if _, err := s.apply(ctx, cmd); err != nil {
		return nil, toStatus(err)
	}
	resp, st := &musterv1.ReadmitCertificatesResponse{Readmission: r}, s.cfg.Store.State()
	var since time.Time // earlier revocations are those of another group with the same id
	if g, found := st.Group(r.GetGroup()); found {
		since = g.Meta().GetCreatedAt().AsTime()
	}
	if revocation := st.Revoked().Covering(r.GetRole(), r.GetGroup(), r.GetId(), since); revocation.GetGroup() == r.GetGroup() {
		resp.Revocation = revocation
	}
	return resp, nil
}
