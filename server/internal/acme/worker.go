package acme

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"
	"unicode"

	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

const (
	// maxError bounds a stored error, in characters.
	maxError = 500
	// attemptsPerOrder is the number of failures from which each attempt makes a new order. Until then it goes on with an open one,
	// whose certificate may exist already.
	attemptsPerOrder = 4
)

// authority is a connection to a CA, with an issuer's account. Errors may be a *caError.
type authority interface {
	// register creates the account, or finds it, and returns its URL.
	register(ctx context.Context) (string, error)
	deactivate(ctx context.Context) error
	// newOrder returns the URL of a new order. replaces may be nil.
	newOrder(ctx context.Context, name string, replaces *x509.Certificate) (string, error)
	// isOpen reports whether an order can still lead to a certificate. In doubt it can.
	isOpen(ctx context.Context, url string) bool
	// complete takes an order from whatever step it is at to its certificate chain, for the key.
	complete(ctx context.Context, url, name, key string) (string, error)
	// window returns the zero value if the CA names none.
	window(ctx context.Context, leaf *x509.Certificate) window
	close()
}

// caError is a failed call of a CA.
type caError struct {
	reason string
	// unreachable is set if the CA did not respond, or said that it is unavailable.
	unreachable bool
	// noAccount is set if the CA does not know the account.
	noAccount bool
	// retryAt is the time in Retry-After, or zero.
	retryAt time.Time
}

func (e *caError) Error() string { return e.reason }

func asCAError(err error) *caError {
	if e, ok := errors.AsType[*caError](err); ok {
		return e
	}
	return &caError{reason: err.Error()}
}

// storeIn sets a record's error, and its next attempt to after a pause or Retry-After.
func (e *caError) storeIn(r *musterv1.AcmeRecord, pause time.Duration, now time.Time) {
	r.Error = fmt.Sprintf("%.*s", maxError, strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return ' '
		}
		return r
	}, e.reason))
	r.RateLimited = e.retryAt.After(now)
	r.NextAttemptAt = timestamppb.New(now.Add(max(pause, min(e.retryAt.Sub(now), maxPause))))
}

// worker runs one job. Its methods store what the CA says, and return only errors of the store.
type worker struct {
	*Manager
	job
	log       *slog.Logger
	claimants []string // the ids of job.groups, which only the leader's goroutine may read
	ca        authority
	// nextCheck is set to the time of the next windowCheck.
	nextCheck time.Time
	// issuerError is set to the failure that has paused the issuer.
	issuerError *caError
}

func (w *worker) run(ctx context.Context) (err error) {
	if w.ca, err = w.connect(ctx, w.issuer, w.account); err != nil {
		if w.kind == windowCheck { // nothing is due, so nothing fails
			w.nextCheck = nextWindowCheck(w.record, window{askAt: w.cfg.Now().Add(time.Hour)}, w.cfg.Now())
			return nil
		}
		return w.pauseIssuer(ctx, asCAError(err))
	}
	defer w.ca.close()
	switch w.kind {
	case registration:
		return w.register(ctx)
	case windowCheck:
		return w.checkWindow(ctx)
	default:
		return w.attempt(ctx)
	}
}

// checkWindow moves a renewal when the CA has moved its window.
func (w *worker) checkWindow(ctx context.Context) error {
	leaf := leafOf(w.record.GetChain())
	suggested, now := w.ca.window(ctx, leaf), w.cfg.Now()
	w.nextCheck = nextWindowCheck(w.record, suggested, now)
	if suggested.start.IsZero() {
		return nil
	}
	_, err := w.update(ctx, w.Claim, func(r *musterv1.AcmeRecord) error {
		if r.GetChain() != w.record.GetChain() || isDue(r, now) {
			return errObsolete
		}
		r.RenewAt = timestamppb.New(renewalTime(leaf, suggested))
		if isDue(r, now) {
			r.RenewAt = nil
		}
		return nil
	})
	return err
}

// edit updates the name's record, unless another attempt or another CA has taken over. A result is worth storing also after the leader
// has changed.
func (w *worker) edit(ctx context.Context, edit func(*musterv1.AcmeRecord)) error {
	r, err := w.update(context.WithoutCancel(ctx), w.Claim, func(r *musterv1.AcmeRecord) error {
		moved := w.cfg.Store.State().ACMERecord(w.Issuer, "").GetDirectory() != w.issuer.URL
		if moved || r.GetOrderKey() != w.record.GetOrderKey() || r.GetChain() != w.record.GetChain() || r.GetDirectory() != w.record.GetDirectory() {
			return errObsolete
		}
		edit(r)
		return nil
	})
	if err == nil {
		w.record = r
	}
	return err
}

// attempt obtains a certificate. It counts as failed before the CA gets an order, so that no crash can cause a second one early.
func (w *worker) attempt(ctx context.Context) error {
	if !isInterrupted(w.record) {
		url := w.record.GetOrderUrl()
		open := url != "" && w.record.GetFailures() < attemptsPerOrder && w.ca.isOpen(ctx, url)
		if err := w.edit(ctx, func(r *musterv1.AcmeRecord) { w.begin(r, open) }); err != nil {
			return err
		}
	}
	if w.record.GetOrderUrl() == "" {
		var replaces *x509.Certificate
		if w.record.GetDirectory() == w.issuer.URL {
			replaces = leafOf(w.record.GetChain())
		}
		url, err := w.ca.newOrder(ctx, w.Name, replaces)
		if err != nil {
			return w.fail(ctx, asCAError(err))
		}
		if err := w.edit(ctx, func(r *musterv1.AcmeRecord) { r.OrderUrl = url }); err != nil {
			return err
		}
	}
	chain, err := w.ca.complete(ctx, w.record.GetOrderUrl(), w.Name, w.record.GetOrderKey())
	if err != nil {
		return w.fail(ctx, asCAError(err))
	}
	leaf, err := checkIssued(w.Name, chain, w.record.GetOrderKey(), w.cfg.Now())
	if err != nil {
		return w.fail(ctx, asCAError(err))
	}
	return w.succeed(ctx, chain, leaf)
}

// begin counts an attempt, and gives it a new key unless it goes on with the last attempt's order.
func (w *worker) begin(r *musterv1.AcmeRecord, keepOrder bool) {
	if !keepOrder {
		r.OrderUrl, r.OrderKey = "", newKey()
	}
	if r.GetChain() == "" {
		r.Directory = w.issuer.URL
	}
	now := w.cfg.Now()
	requestedSince := isRequested(r) && !timeOf(r.GetRequestedAt()).Equal(timeOf(w.record.GetRequestedAt()))
	r.Attempting, r.RateLimited, r.Failures = true, false, r.GetFailures()+1
	r.NextAttemptAt = timestamppb.New(now.Add(backoff(r, now)))
	if requestedSince { // this attempt has not waited for that group's data planes
		requestAttempt(r, now)
	}
}

// fail ends an attempt. An outage before the order counts against no name. Afterwards it does, because it may concern only this
// order; if it does not, the next job finds that out.
func (w *worker) fail(ctx context.Context, e *caError) error {
	if ctx.Err() != nil {
		return ctx.Err() // the next leader goes on
	}
	now := w.cfg.Now()
	if e.unreachable && w.record.GetOrderUrl() == "" {
		return errors.Join(w.edit(ctx, func(r *musterv1.AcmeRecord) {
			r.Attempting, r.Failures, r.NextAttemptAt = false, endedFailures(r), timestamppb.New(now.Add(retryInterval))
		}), w.pauseIssuer(ctx, e))
	}
	err := w.edit(ctx, func(r *musterv1.AcmeRecord) {
		requested := isRequested(r) // during the attempt
		r.Attempting = false
		e.storeIn(r, backoff(r, now), now)
		if requested && !r.GetRateLimited() {
			r.NextAttemptAt = r.GetRequestedAt()
		}
	})
	w.log.Warn("cannot obtain a certificate", "error", w.record.GetError(), "failures", w.record.GetFailures(), "next_attempt", timeOf(w.record.GetNextAttemptAt()))
	return errors.Join(err, w.updateAccount(ctx, func(r *musterv1.AcmeRecord) {
		resumeIssuer(r)
		if e.noAccount {
			r.AccountUrl = ""
		}
	}))
}

func (w *worker) succeed(ctx context.Context, chain string, leaf *x509.Certificate) error {
	suggested, now := w.ca.window(ctx, leaf), w.cfg.Now()
	err := w.edit(ctx, func(r *musterv1.AcmeRecord) {
		failures, sameCA := r.GetFailures(), r.GetDirectory() == w.issuer.URL
		early := sameCA && now.Before(timeOf(r.GetNotBefore()).Add(lifetimeOf(r)/20))
		if failures > 1 { // the count starts again, so a request within the hour could exceed hourlyFailures
			r.RequestedAt = timestamppb.New(now)
		}
		r.Directory, r.Routine = w.issuer.URL, sameCA && isRoutine(r, leaf, now)
		r.Chain, r.Key, r.NotBefore, r.NotAfter = chain, r.GetOrderKey(), timestamppb.New(leaf.NotBefore), timestamppb.New(leaf.NotAfter)
		r.RenewAt = timestamppb.New(renewalTime(leaf, suggested))
		// Groups that dropped the name earlier did not cause this certificate.
		r.Groups = slices.DeleteFunc(r.GetGroups(), func(id string) bool { return !slices.Contains(w.claimants, id) })
		endAttempts(r)
		if isDue(r, now.Add(lifetimeOf(r)/20)) {
			r.Failures, r.RenewAt = failures, nil
			(&caError{reason: "the CA's new certificate is already due for renewal"}).storeIn(r, backoff(r, now), now)
		} else if early { // a CA may move each window into the past soon after it has named it
			r.NextAttemptAt = timestamppb.New(now.Add(min(longPause, lifetimeOf(r)/20)))
		}
	})
	if err != nil {
		return err
	}
	w.nextCheck = nextWindowCheck(w.record, suggested, now)
	w.log.Info("certificate obtained", "expires", leaf.NotAfter, "renewal", timeOf(w.record.GetRenewAt()))
	return w.updateAccount(ctx, resumeIssuer)
}
