package acme

import (
	"context"
	"errors"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/claim"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

// This file has what users ask for, at any server. Callers have authorized them, and made the state current. Errors are a
// *Refusal, or the store's.

// Renew makes a group's claim due now, and ends its issuer's pause. It drops their errors, so that the status shows the result of
// the new attempt. It does not reset the count of failures.
func (m *Manager) Renew(ctx context.Context, group string, c claim.Claim) error {
	v := m.newView(m.readIssuers())
	if refusal := (reporter{view: v, group: group, counted: map[string]int{}}).refusal(&groupClaim{Claim: c}); refusal != nil {
		return refusal
	}
	if v.sparesRecord(c) {
		return stagingRefusal()
	}
	_, err := m.update(ctx, c, func(r *musterv1.AcmeRecord) error {
		for _, paused := range []*musterv1.AcmeRecord{r, v.account(c.Issuer)} {
			if isRateLimited(paused, v.now) {
				return &Refusal{"the CA has asked for a pause", "the next attempt is at " + timeOf(paused.GetNextAttemptAt()).Format(time.RFC3339)}
			}
		}
		if next := earliestRequest(r, v.now); next.After(v.now) {
			reason, remedy := c.Name+" had a request for a renewal or a failed attempt less than an hour ago", "try again at "
			if isRequested(r) {
				next, remedy = timeOf(r.GetNextAttemptAt()), "the next attempt is due at "
			}
			return &Refusal{reason, remedy + next.Format(time.RFC3339)}
		}
		r.RenewAt = nil
		requestAttempt(r, v.now)
		return nil
	})
	if err == nil {
		err = m.endPause(ctx, claim.Claim{Issuer: c.Issuer})
	}
	if errors.Is(err, errObsolete) {
		return nil // the claim is new, and about to be ordered
	}
	return err
}

// endPause lets the next attempt of an account or a name begin now, unless the CA asked for the pause.
func (m *Manager) endPause(ctx context.Context, c claim.Claim) error {
	_, err := m.update(ctx, c, func(r *musterv1.AcmeRecord) error {
		if !isRateLimited(r, m.cfg.Now()) {
			r.NextAttemptAt, r.RateLimited, r.Error = nil, false, ""
		}
		return nil
	})
	return err
}

// Forget deletes an issuer's records of names that no ssl claims, and its account if no claim is left.
func (m *Manager) Forget(ctx context.Context, issuer string, dryRun bool) (*musterv1.ForgetAcmeRecordsResponse, error) {
	st, claimed := m.cfg.Store.State(), map[string]bool{}
	for g := range st.Groups() {
		for _, c := range claimsOf(g) {
			if c.Issuer == issuer {
				claimed[c.Name] = true
			}
		}
	}
	resp := &musterv1.ForgetAcmeRecordsResponse{Claimed: uint32(len(claimed))}
	var changes []*musterv1.AcmeRecordChange
	for r := range st.ACMERecords() {
		switch {
		case r.GetIssuer() != issuer || claimed[r.GetName()]:
		case r.GetName() != "":
			changes, resp.Forgotten = append(changes, deletion(r)), resp.GetForgotten()+1
		case len(claimed) == 0:
			changes = append(changes, deletion(r))
		}
	}
	if st.ACMERecord(issuer, "") == nil && len(changes)+len(claimed) == 0 && m.readIssuers()[issuer] == nil {
		return nil, &Refusal{"there is neither an issuer " + issuer + " nor a record of one", "check the name"}
	}
	if dryRun {
		return resp, nil
	}
	slices.Reverse(changes) // the account goes last
	if err := m.write(ctx, changes...); errors.Is(err, errConflict) {
		return nil, &Refusal{errConflict.Error(), "try again"}
	} else if err != nil {
		return nil, err
	}
	return resp, nil
}

// Export returns the ssls with acme as ssls with their own certificates, for which data planes serve the same.
func Export(v state.View) *musterv1.ExportAcmeSslsResponse {
	resp := &musterv1.ExportAcmeSslsResponse{}
	for e := range v.All(musterv1.Kind_KIND_SSL) {
		claims := claim.Of(e.Served().GetSsl()) // in the order of the certificates
		if len(claims) == 0 {
			continue
		}
		var certs, keys []string
		for _, c := range claims {
			secret := c.Secret(v.Secret)
			if secret.Source == claim.SelfSigned {
				resp.SelfSignedNames = append(resp.SelfSignedNames, c.Name)
			}
			if !slices.Contains(certs, secret.Cert) {
				certs, keys = append(certs, secret.Cert), append(keys, secret.Key)
			}
		}
		r := proto.CloneOf(e.Resource)
		ssl := r.GetSsl()
		ssl.Acme, ssl.Cert, ssl.Key, ssl.Certs, ssl.Keys = "", certs[0], keys[0], certs[1:], keys[1:]
		resp.Ssls = append(resp.Ssls, r)
	}
	return resp
}
