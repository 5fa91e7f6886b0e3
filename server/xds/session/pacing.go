package session

import (
	"time"

	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/wire"
)

// Envoy keeps a replaced listener for its drain time, ten minutes by default, in about seven times its encoded size.
// After the replacement of a listener above pacedSize, further certificates wait a second for each pacedSize, up to maxPause.
// That is below the 30 s after which `--wait` gives up and `muster doctor` complains.
const (
	pacedSize = 100_000
	maxPause  = 25 * time.Second
)

// pacing paces the pushes of an Envoy's listeners that only add certificates.
type pacing struct {
	until   time.Time // no such push begins earlier
	waiting bool      // one waits for until
	// checked is the newest snapshot whose listeners are known to add only certificates to the acknowledged ones,
	// and set has those listeners. Both are nil if no push has waited since the last one.
	checked *snapshot.Snapshot
	set     *snapshot.Set
}

// Paced reports whether new certificates wait, because the Envoy has recently replaced a large listener.
func (s *Session) Paced() bool { return s.pacing.waiting }

// paces reports whether a type is that of an Envoy's listeners. Relays and gateways keep nothing of a replaced one.
func (s *Session) paces(t *typeState) bool {
	return t.typeURL == wire.ListenerType && s.client.Family == Envoy && !s.atomic
}

// pauseAfter begins the pause after a response.
func (s *Session) pauseAfter(now time.Time, t *typeState, r *response) {
	if !s.paces(t) || (t.acked.set == nil && !s.order.returning) { // a new Envoy replaces nothing
		return
	}
	var pause time.Duration
	for _, listener := range r.changed {
		if size := len(listener.Body); size > pacedSize {
			pause += time.Duration(size) * time.Second / pacedSize
		}
	}
	if until := now.Add(min(pause, maxPause)); until.After(s.pacing.until) {
		s.pacing.until = until
	}
}

// mustPause reports whether the push of a type to a snapshot has to wait.
func (s *Session) mustPause(now time.Time, t *typeState, to *snapshot.Snapshot) bool {
	p := &s.pacing
	if !s.paces(t) || !now.Before(p.until) || t.acked.snapshot == nil || !sameSide(t.acked.snapshot, to) {
		return false
	}
	if t.replyDue || t.resendAll || len(t.requested)+len(t.acked.leftovers) > 0 {
		return false
	}
	if r := s.nextRetry(t); r != nil && !now.Before(t.quarantine[r.Name].retryAt) {
		return false
	}
	// Each snapshot is compared with the one before, so that all streams share the result.
	from, set := t.acked.set, to.Set(t.typeURL, s.client.View)
	if p.set != nil {
		from = p.set
	}
	if set.Digest() == t.acked.set.Digest() {
		return false
	}
	for name, r := range set.Changes(from) {
		if before, _ := from.Get(name); r.SameContent(before) {
			continue
		}
		if r == nil || len(r.Body) <= pacedSize || t.quarantine[name] != nil {
			return false
		}
	}
	if !set.OnlyGainsCertificates(from) {
		return false
	}
	if p.checked == nil {
		s.synced = wire.Version{} // its report is repeated, so that relays pass on that the client waits
	}
	p.checked, p.set = to, set
	return true
}

// refersTo returns the newest snapshot that has everything to which the client's resources of a type refer; nil if unknown.
func (s *Session) refersTo(t *typeState) *snapshot.Snapshot {
	if s.paces(t) && s.pacing.checked != nil {
		return s.pacing.checked
	}
	return t.acked.snapshot
}
