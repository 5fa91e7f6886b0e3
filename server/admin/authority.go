package admin

import (
	"cmp"
	"context"
	"crypto/x509"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/internal/rotation"
	"github.com/musterhq/muster/join"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/auth"
	"github.com/musterhq/muster/server/fleet"
)

// GetAuthorityStatus implements AuthorityService.
func (s *Service) GetAuthorityStatus(ctx context.Context, _ *musterv1.GetAuthorityStatusRequest) (*musterv1.GetAuthorityStatusResponse, error) {
	_, now, err := s.authorityStatus(ctx)
	return &musterv1.GetAuthorityStatusResponse{Status: now}, toStatus(err)
}

// RotateAuthority implements AuthorityService.
func (s *Service) RotateAuthority(ctx context.Context, req *musterv1.RotateAuthorityRequest) (*musterv1.RotateAuthorityResponse, error) {
	if err := s.rotateAuthority(ctx, req); err != nil {
		return nil, toStatus(err)
	}
	_, now, err := s.authorityStatus(ctx)
	return &musterv1.RotateAuthorityResponse{Status: now}, toStatus(err)
}

func (s *Service) rotateAuthority(ctx context.Context, req *musterv1.RotateAuthorityRequest) error {
	st, err := s.readAuthority(ctx)
	if err != nil {
		return err
	}
	next := req.GetAuthority()
	if next == nil {
		if next, err = successor(st.Authority(), s.cfg.Now()); err != nil {
			return err
		}
	}
	rotated, refusal := rotation.Rotate(st.Authority(), next, s.cfg.Now())
	if refusal == nil {
		auth.Note(ctx, "action", "rotate the CA", "ca", fmt.Sprintf("%x", rotation.Fingerprint(next.GetCertificate())[:4]))
		return s.replaceAuthority(ctx, st, rotated, req.GetRequestId())
	}
	if req.GetRequestId() != "" {
		// An empty change succeeds only as the retry of the call that began the rotation.
		cmd := s.command(ctx, req.GetRequestId())
		cmd.Command = &musterv1.Command_ChangeJoining{ChangeJoining: &musterv1.ChangeJoiningCommand{}}
		if res, err := s.cfg.Store.Apply(ctx, cmd); err != nil || res.Replayed {
			return err
		}
	}
	return fmt.Errorf("%w: %w", raftstore.ErrRefused, refusal)
}

// successor generates a CA for the trust domain of current.
func successor(current *musterv1.ClusterAuthority, now time.Time) (*musterv1.ClusterAuthority, error) {
	old, err := join.LoadAuthority(current)
	if err != nil {
		return nil, err
	}
	made, err := join.NewAuthority(old.TrustDomain(), now)
	if err != nil {
		return nil, err
	}
	return made.Kept()
}

// RetireAuthority implements AuthorityService.
func (s *Service) RetireAuthority(ctx context.Context, req *musterv1.RetireAuthorityRequest) (*musterv1.RetireAuthorityResponse, error) {
	st, now, err := s.authorityStatus(ctx)
	if err != nil || !rotation.InProgress(st.Authority()) {
		return &musterv1.RetireAuthorityResponse{Status: now}, toStatus(err)
	}
	needed := now.GetDependents()
	if len(needed) > 0 && !req.GetForce() {
		return nil, toStatus(fmt.Errorf("%w: the old CA is still needed by %s/%s (%d in all): see muster ca status",
			raftstore.ErrRefused, needed[0].GetKind(), needed[0].GetId(), len(needed)))
	}
	step, action := rotation.Retire, "retire the old CA"
	if st.Authority().GetPending() != nil && !req.GetForce() {
		step, action = rotation.Promote, "sign with the pending CA"
	}
	auth.Note(ctx, "action", action, "dependents", len(needed))
	if err := s.replaceAuthority(ctx, st, step(st.Authority(), s.cfg.Now()), ""); err != nil {
		return nil, toStatus(err)
	}
	_, now, err = s.authorityStatus(ctx)
	return &musterv1.RetireAuthorityResponse{Status: now}, toStatus(err)
}

// replaceAuthority commits a CA record, unless the CA has changed since st.
func (s *Service) replaceAuthority(ctx context.Context, st *state.State, ca *musterv1.ClusterAuthority, requestID string) error {
	ca.Replaces = st.Authority().GetVersion()
	cmd := s.command(ctx, requestID)
	cmd.Command = &musterv1.Command_ChangeJoining{ChangeJoining: &musterv1.ChangeJoiningCommand{
		Change: &musterv1.ChangeJoiningCommand_Authority{Authority: ca},
	}}
	_, err := s.apply(ctx, cmd)
	return err
}

// readAuthority returns the newest state if the servers use its CA.
func (s *Service) readAuthority(ctx context.Context) (*state.State, error) {
	st, err := s.read(ctx, false)
	switch {
	case err != nil:
		return nil, err
	case !s.cfg.OwnAuthority:
		return nil, fmt.Errorf("%w: this server does not use the built-in CA", raftstore.ErrRefused)
	case st.Authority() == nil:
		return nil, status.Error(codes.Unavailable, "the cluster is still creating its CA")
	}
	return st, nil
}

// authorityStatus returns the newest state and the status of its CA.
func (s *Service) authorityStatus(ctx context.Context) (*state.State, *musterv1.AuthorityStatus, error) {
	st, err := s.readAuthority(ctx)
	if err != nil {
		return nil, nil, err
	}
	ca := st.Authority()
	now := &musterv1.AuthorityStatus{Authorities: []*musterv1.TrustedAuthority{{Certificate: ca.GetCertificate(), State: "signing"}}}
	if pending := ca.GetPending(); pending != nil {
		now.Authorities = append(now.Authorities, &musterv1.TrustedAuthority{Certificate: pending.GetCertificate(), State: "pending"})
	}
	for _, der := range ca.GetOld() {
		now.Authorities = append(now.Authorities, &musterv1.TrustedAuthority{Certificate: der, State: "old"})
	}
	if ca.GetVersion() != 0 {
		now.ChangedAt = timestamppb.New(rotation.ChangedAt(ca))
	}
	if !rotation.InProgress(ca) {
		return st, now, nil
	}
	servers, err := s.dependentServers(ctx, st.Index())
	if err != nil {
		return nil, nil, err
	}
	s.cfg.Refresh(ctx)
	sites, err := dependentSites(st, s.cfg.Fleet.Holders(), s.cfg.CertificateLifetime)
	now.Dependents = slices.Concat(servers, sites, dependentTokens(st, s.cfg.Now()))
	return st, now, err
}

// dependentServers returns the servers that have not applied the log up to index. The others have
// issued themselves certificates of the signing CA.
func (s *Service) dependentServers(ctx context.Context, index uint64) (found []*musterv1.AuthorityDependent, err error) {
	const attempts, pause = 5, 50 * time.Millisecond // followers learn of a commit a moment later
	for attempt := 1; ; attempt++ {
		peers, err := s.cfg.Cluster.Peers(ctx)
		if err != nil {
			return nil, err
		}
		found = nil
		behind := false
		for _, p := range peers {
			switch {
			case !p.Reachable:
				found = append(found, &musterv1.AuthorityDependent{Kind: "server", Id: p.ID, Offline: true, Reason: "does not respond: start it, or muster cluster remove"})
			case !p.Self && (!p.Ready || p.AppliedIndex < index):
				found, behind = append(found, &musterv1.AuthorityDependent{Kind: "server", Id: p.ID, Reason: "has not caught up with the cluster"}), true
			}
		}
		if !behind || attempt == attempts {
			return found, nil
		}
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(pause): // vet:allow an unreferenced timer is garbage collected
		}
	}
}

// dependentSites returns the data planes and relays that the next step of the rotation would lock out.
func dependentSites(st *state.State, holders []fleet.Holder, lifetime time.Duration) (found []*musterv1.AuthorityDependent, err error) {
	ca, changed := st.Authority(), rotation.ChangedAt(st.Authority())
	outgoing := ca.GetOld()
	if ca.GetPending() != nil {
		outgoing = append([][]byte{ca.GetCertificate()}, outgoing...)
	}
	keyIDs := map[string]bool{}
	for _, der := range outgoing {
		cert, err := x509.ParseCertificate(der)
		if err != nil {
			return nil, fmt.Errorf("parse a trusted CA: %w", err)
		}
		keyIDs[string(cert.SubjectKeyId)] = true
	}
	for _, h := range holders {
		reason, issued := "has a certificate of the old CA", h.Certificate.GetNotBefore().AsTime().Add(rotation.Backdate)
		switch {
		case h.Certificate == nil && h.LastSeen.After(changed.Add(lifetime)):
			continue // it was connected after all earlier certificates had expired
		case h.Certificate == nil:
			reason, issued = "has a certificate that its relay does not report", h.LastSeen
		case !keyIDs[string(h.Certificate.GetAuthorityKeyId())]:
			continue
		case ca.GetPending() != nil && !issued.Before(changed):
			continue // the pending CA came with its certificate
		case ca.GetPending() != nil:
			reason = "may not trust the pending CA"
		}
		// The date of issue is only an estimate: a revocation can be dated after the certificate of a holder
		// that has joined again, and that of a restore spares those who were admitted earlier.
		admitted := issued
		if at := h.Certificate.GetAdmittedAt(); at != nil {
			admitted = at.AsTime()
		}
		if !h.Connected && st.Revoked().Covering(h.Role, h.Group, h.ID, admitted) != nil {
			continue
		}
		if h.Connected {
			reason += ": wait for its renewal"
		} else {
			reason += ": reconnect it, or muster dp forget"
		}
		found = append(found, &musterv1.AuthorityDependent{Kind: join.RoleName(h.Role), Group: h.Group, Id: h.ID, Offline: !h.Connected, Reason: reason})
	}
	return found, nil
}

// dependentTokens returns the valid join tokens that the retirement would delete.
func dependentTokens(st *state.State, now time.Time) (found []*musterv1.AuthorityDependent) {
	after := rotation.Retire(st.Authority(), now)
	for t := range st.JoinTokens() {
		if state.JoinTokenWorks(t, now) && !rotation.Satisfies(after, t.GetAuthority()) {
			found = append(found, &musterv1.AuthorityDependent{
				Kind: "join-token", Group: t.GetGroup(), Id: fmt.Sprintf("%x", t.GetSha256()[:4]),
				Reason: fmt.Sprintf("pins the old CA until %s: replace it, then muster join-token revoke", t.GetExpiresAt().AsTime().Format(time.RFC3339)),
			})
		}
	}
	slices.SortStableFunc(found, func(a, b *musterv1.AuthorityDependent) int { return cmp.Compare(a.GetGroup(), b.GetGroup()) })
	return found
}
