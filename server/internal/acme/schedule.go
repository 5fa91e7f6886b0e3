package acme

import (
	"crypto/sha256"
	"crypto/x509"
	"encoding/binary"
	"math"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// This file has the rules about time. Its functions take nil for a missing record.

const (
	day  = 24 * time.Hour
	week = 7 * day
	// retryInterval is the pause after a CA was unreachable or refused the account.
	retryInterval = time.Minute
	// longPause is the time between two orders for a name with a valid certificate, if they keep failing or coming early.
	longPause = 4 * time.Hour
	// hourlyFailures is how often Let's Encrypt lets a name fail in an hour.
	hourlyFailures = 5
	// requestInterval is the least time between two requests for an attempt, except between a name's first failures.
	requestInterval = time.Hour
	// maxPause bounds Retry-After. A time that is further away was stored by a server whose clock was wrong.
	maxPause = week
	// clockSkew is by how much a CA's clock may be ahead.
	clockSkew = time.Minute
)

// backoff returns the pause after a number of failures in a row. The pauses leave one of [hourlyFailures] for a request.
func backoff(r *musterv1.AcmeRecord, now time.Time) time.Duration {
	first := []time.Duration{15 * time.Second, 2 * time.Minute, 15 * time.Minute, time.Hour}
	switch n := int(max(r.GetFailures(), 1)); {
	case n <= len(first):
		return first[n-1]
	case isValid(r, now):
		return longPause
	}
	return day
}

// earliestRequest returns when an attempt may begin before its turn, for `acme renew` or a further group. Up to the fifth attempt in a
// row, that is now. The sixth then follows either a pause of an hour, or by an hour the request for the fifth, and so on.
func earliestRequest(r *musterv1.AcmeRecord, now time.Time) time.Time {
	free := endedFailures(r) > 0 && r.GetFailures() < hourlyFailures
	if next := timeOf(r.GetRequestedAt()).Add(requestInterval); !free && isAhead(next, now) {
		return next
	}
	return now
}

// endedFailures returns a name's failures in a row, without a running attempt.
func endedFailures(r *musterv1.AcmeRecord) uint32 {
	if r.GetAttempting() {
		return max(r.GetFailures(), 1) - 1
	}
	return r.GetFailures()
}

// isRequested reports whether a name's next attempt was requested, and has not begun.
func isRequested(r *musterv1.AcmeRecord) bool {
	return r.GetRequestedAt() != nil && timeOf(r.GetRequestedAt()).Equal(timeOf(r.GetNextAttemptAt()))
}

// timeOf returns the zero time for an absent one.
func timeOf(t *timestamppb.Timestamp) time.Time {
	if t == nil {
		return time.Time{}
	}
	return t.AsTime()
}

// isAhead reports whether a stored time has yet to come, and is plausible.
func isAhead(t, now time.Time) bool { return t.After(now) && !t.After(now.Add(maxPause+time.Hour)) }

// isPaused reports whether the next attempt of a name or an account must wait.
func isPaused(r *musterv1.AcmeRecord, now time.Time) bool {
	return isAhead(timeOf(r.GetNextAttemptAt()), now)
}

// isRateLimited reports whether a name or an account is in a pause that the CA asked for.
func isRateLimited(r *musterv1.AcmeRecord, now time.Time) bool {
	return r.GetRateLimited() && isPaused(r, now)
}

// isValid reports whether a record has a certificate that clients accept now.
func isValid(r *musterv1.AcmeRecord, now time.Time) bool {
	return now.Before(timeOf(r.GetNotAfter())) && timeOf(r.GetNotBefore()).Before(now.Add(clockSkew))
}

// isDue reports whether a name needs a new certificate.
func isDue(r *musterv1.AcmeRecord, now time.Time) bool { return !now.Before(timeOf(r.GetRenewAt())) }

// isInterrupted reports whether an attempt has an order that it did not follow to its end, because the leader changed.
// Going on with the order is no new attempt.
func isInterrupted(r *musterv1.AcmeRecord) bool { return r.GetAttempting() && r.GetOrderUrl() != "" }

func lifetimeOf(r *musterv1.AcmeRecord) time.Duration {
	return timeOf(r.GetNotAfter()).Sub(timeOf(r.GetNotBefore()))
}

// latestRenewal is after two thirds of the lifetime, or after half of one under ten days.
func latestRenewal(notBefore, notAfter time.Time) time.Time {
	lifetime := notAfter.Sub(notBefore)
	if lifetime < 10*day {
		return notBefore.Add(lifetime / 2)
	}
	return notBefore.Add(lifetime / 3 * 2)
}

// window is the time in which a CA wants a certificate renewed (RFC 9773). It is zero if the CA named none.
type window struct {
	start, end time.Time
	// askAt is when to ask again; zero if the CA did not say.
	askAt time.Time
}

// renewalTime returns a time in the window that is not after [latestRenewal]. Of a long window it uses only the end, a tenth of the
// lifetime. It depends on the certificate and not on chance, so that asking for the same window again changes no record.
func renewalTime(leaf *x509.Certificate, w window) time.Time {
	latest := latestRenewal(leaf.NotBefore, leaf.NotAfter)
	if w.start.IsZero() || !w.start.Before(latest) {
		return latest
	}
	sum := sha256.Sum256(leaf.Raw)
	usable := min(w.end.Sub(w.start), latest.Sub(w.start))
	spread := min(usable, leaf.NotAfter.Sub(leaf.NotBefore)/10)
	return w.start.Add(usable - time.Duration(float64(spread)*float64(binary.BigEndian.Uint32(sum[:]))/math.MaxUint32))
}

// nextWindowCheck returns when to ask for the window of a record's certificate again.
func nextWindowCheck(r *musterv1.AcmeRecord, w window, now time.Time) time.Time {
	pause := 6 * time.Hour
	if !w.askAt.IsZero() {
		pause = min(max(w.askAt.Sub(now), time.Minute), day)
	}
	return now.Add(min(pause, lifetimeOf(r)/10))
}

// isRoutine reports whether a record's certificate can stay in service for a while after its successor has arrived. It cannot if a
// user asked for the renewal, or the CA moved it forward, as it does before a revocation.
func isRoutine(r *musterv1.AcmeRecord, successor *x509.Certificate, now time.Time) bool {
	usual := latestRenewal(timeOf(r.GetNotBefore()), timeOf(r.GetNotAfter()))
	return r.GetRenewAt() != nil && timeOf(r.GetRenewAt()).After(usual.Add(-lifetimeOf(r)/10)) &&
		timeOf(r.GetNotAfter()).Sub(now) > successor.NotAfter.Sub(successor.NotBefore)/10
}

// deliveryTime returns when groups with an earlier certificate from the issuer must get the record's.
func deliveryTime(r *musterv1.AcmeRecord) time.Time {
	if !r.GetRoutine() {
		return time.Time{}
	}
	return timeOf(r.GetNotBefore()).Add(lifetimeOf(r) / 100)
}

// isExpired reports whether the record of a name that nobody claims can go. Until then, claiming the name again gets the same
// certificate and the same backoff.
func isExpired(r *musterv1.AcmeRecord, now time.Time) bool {
	return now.After(timeOf(r.GetNotAfter())) && (r.GetFailures() == 0 || now.After(timeOf(r.GetNextAttemptAt()).Add(week)))
}
