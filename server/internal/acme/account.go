package acme

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/internal/claim"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// This file gives an issuer its account: the first, one at another CA, and one with a new key.

// isRegistered reports whether an account, which may be nil, is known to work at a directory.
func isRegistered(account *musterv1.AcmeRecord, directory string) bool {
	return account.GetAccountUrl() != "" && account.GetDirectory() == directory && !account.GetAttempting()
}

// triedDirectory returns the CA that an account's error and pause concern.
func triedDirectory(account *musterv1.AcmeRecord) string {
	return cmp.Or(account.GetOrderUrl(), account.GetDirectory())
}

// tryDirectory prepares an account, which may be new, for a registration at a CA. It keeps the account at the previous CA.
func tryDirectory(account *musterv1.AcmeRecord, directory string) {
	if account.GetKey() == "" {
		account.Key, account.Directory = newKey(), directory
	}
	endAttempts(account)
	if account.GetDirectory() != directory {
		account.OrderUrl = directory
	}
}

// isSameAccount reports whether two versions of an account differ at most in their failures.
func isSameAccount(a, b *musterv1.AcmeRecord) bool {
	return a.GetKey() == b.GetKey() && a.GetDirectory() == b.GetDirectory() && a.GetAccountUrl() == b.GetAccountUrl() &&
		triedDirectory(a) == triedDirectory(b) && a.GetAttempting() == b.GetAttempting()
}

func (w *worker) register(ctx context.Context) error {
	url, err := w.ca.register(ctx)
	if err != nil {
		return w.pauseIssuer(ctx, asCAError(err))
	}
	for attempts := maxConflicts; ; attempts-- {
		v := w.newView(nil)
		if !isSameAccount(v.account(w.Issuer), w.account) {
			return errObsolete
		}
		if err := w.write(context.WithoutCancel(ctx), v.registration(w.Issuer, w.issuer.URL, url)...); !errors.Is(err, errConflict) || attempts == 0 {
			return err
		}
	}
}

// registration returns the changes that store an account's URL. At another CA, the issuer's names lose their failures and orders, but
// keep their certificates. The account comes last, so that a new leader repeats what is not complete.
func (v view) registration(issuer, directory, url string) (changes []*musterv1.AcmeRecordChange) {
	account := proto.CloneOf(v.account(issuer))
	for stored := range v.ACMERecords() {
		if stored.GetIssuer() != issuer || stored.GetName() == "" || account.GetDirectory() == directory {
			continue
		}
		r := proto.CloneOf(stored)
		if url != account.GetAccountUrl() {
			endAttempts(r)
		} else if r.GetDirectory() == account.GetDirectory() { // the CA has two URLs
			r.Directory = directory
		}
		if !proto.Equal(r, stored) {
			changes = append(changes, replacement(r))
		}
	}
	account.Directory, account.AccountUrl = directory, url
	endAttempts(account)
	return append(changes, replacement(account))
}

func (w *worker) updateAccount(ctx context.Context, edit func(*musterv1.AcmeRecord)) error {
	_, err := w.update(ctx, claim.Claim{Issuer: w.Issuer}, func(r *musterv1.AcmeRecord) error {
		if !isSameAccount(r, w.account) {
			return errObsolete
		}
		edit(r)
		return nil
	})
	return err
}

// pauseIssuer records a failure that is no name's fault, and holds back all names.
func (w *worker) pauseIssuer(ctx context.Context, e *caError) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	w.issuerError = e
	return w.updateAccount(ctx, func(r *musterv1.AcmeRecord) {
		logged := r.GetError() != ""
		e.storeIn(r, retryInterval, w.cfg.Now())
		if !logged {
			w.log.Warn("cannot use the ACME issuer", "error", r.GetError())
		}
	})
}

// resumeIssuer ends an account's pause after the CA has responded, unless the CA asked for the pause.
func resumeIssuer(account *musterv1.AcmeRecord) {
	if !account.GetRateLimited() {
		endAttempts(account)
	}
}

// Reset deactivates an issuer's accounts, registers a new key, and has failing names tried again. It can be repeated after any
// error. The caller has authorized it, and made the state current. Errors are a *Refusal, or the store's.
func (m *Manager) Reset(ctx context.Context, issuer string) error {
	v := m.newView(m.readIssuers())
	i := v.issuers[issuer]
	switch {
	case i == nil:
		return &Refusal{"the secrets file of this server has no manager acme/" + issuer + ", or cannot be read", "the account can be deactivated only at its CA's url"}
	case v.account(issuer) == nil:
		return &Refusal{"the issuer " + issuer + " has no account yet", "it gets one with its first claim"}
	}
	old, err := m.deactivate(ctx, issuer, i)
	if err != nil {
		return err
	}
	left := m.deactivateEarlier(ctx, v, i, old)
	account, err := m.update(context.WithoutCancel(ctx), claim.Claim{Issuer: issuer}, func(r *musterv1.AcmeRecord) error {
		if r.GetKey() == old.GetKey() {
			r.Key, r.AccountUrl = newKey(), ""
			tryDirectory(r, i.URL)
			r.NextAttemptAt = timestamppb.New(m.cfg.Now().Add(retryInterval)) // the leader registers only if this call does not
		}
		return nil
	})
	if err == nil {
		err = m.cfg.Store.ReadIndex(ctx) // a follower's state may lack the new key
	}
	if err == nil {
		err = m.retryFailingNames(ctx, issuer)
	}
	if err != nil {
		return err
	}
	w := &worker{Manager: m, job: job{Claim: claim.Claim{Issuer: issuer}, kind: registration, issuer: i, account: account}, log: m.cfg.Logger.With("issuer", issuer)}
	switch err := w.run(ctx); {
	case isRegistered(m.cfg.Store.State().ACMERecord(issuer, ""), i.URL): // perhaps by the leader
		return left
	case w.issuerError != nil:
		reason := fmt.Sprintf("the old account is deactivated, but the CA gave no new one: %.*q", maxError, w.issuerError.reason)
		if left != nil {
			reason = left.Error() + "; otherwise " + reason
		}
		return &Refusal{reason, "nothing is renewed until you correct the cause, such as a used eab_key_id; the servers then register without another reset"}
	default:
		return cmp.Or(left, err)
	}
}

// deactivate returns the account that it has deactivated. It first marks the account as doubtful: if this server stops or the CA's
// response is lost, the leader registers the same key again, and the status shows a refusal.
func (m *Manager) deactivate(ctx context.Context, issuer string, i *Issuer) (*musterv1.AcmeRecord, error) {
	account, err := m.update(ctx, claim.Claim{Issuer: issuer}, func(r *musterv1.AcmeRecord) error {
		r.Attempting = true
		if !isRateLimited(r, m.cfg.Now()) {
			r.NextAttemptAt, r.RateLimited = timestamppb.New(m.cfg.Now().Add(retryInterval)), false
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	directory := i.URL
	if account.GetAccountUrl() != "" { // the issuer may have a new url that has given no account yet
		directory = account.GetDirectory()
	}
	if err := m.deactivateAt(ctx, directory, *i, account); err != nil {
		return nil, &Refusal{fmt.Sprintf("the account cannot be deactivated: %.*q", maxError, err.Error()), "it stays in use, so try again"}
	}
	return account, nil
}

// deactivateEarlier deactivates an account's key at the issuer's earlier CAs, as far as its names have certificates from them. One that is
// gone must not keep the key in use at the present CA, so the result is only a *Refusal to report, or nil.
func (m *Manager) deactivateEarlier(ctx context.Context, v view, i *Issuer, account *musterv1.AcmeRecord) error {
	asked := map[string]bool{account.GetDirectory(): true}
	var failures []string
	for r := range v.ACMERecords() {
		if r.GetIssuer() != account.GetIssuer() || r.GetChain() == "" || asked[r.GetDirectory()] {
			continue
		}
		asked[r.GetDirectory()] = true
		if err := m.deactivateAt(ctx, r.GetDirectory(), *i, account); err != nil {
			failures = append(failures, fmt.Sprintf("%s: %.*q", r.GetDirectory(), maxError, err.Error()))
		}
	}
	if failures == nil {
		return nil
	}
	return &Refusal{"the key is replaced, but the old one may still have an account at the earlier CA " + strings.Join(failures, ", and at "), "ask that CA to deactivate it"}
}

func (m *Manager) deactivateAt(ctx context.Context, directory string, i Issuer, account *musterv1.AcmeRecord) error {
	i.URL = directory
	ca, err := m.connect(ctx, &i, account)
	if err != nil {
		return err
	}
	defer ca.close()
	return ca.deactivate(ctx)
}

// retryFailingNames ends the pauses of an issuer's names, which may have failed because of the old account.
func (m *Manager) retryFailingNames(ctx context.Context, issuer string) error {
	for r := range m.cfg.Store.State().ACMERecords() {
		if r.GetIssuer() != issuer || r.GetName() == "" || r.GetError() == "" || r.GetRateLimited() {
			continue
		}
		_, err := m.update(ctx, claim.Claim{Issuer: issuer, Name: r.GetName()}, func(r *musterv1.AcmeRecord) error {
			r.NextAttemptAt = timestamppb.New(m.cfg.Now())
			return nil
		})
		if err != nil && !errors.Is(err, errObsolete) {
			return err
		}
	}
	return nil
}
