package session

import (
	"slices"
	"time"
)

// answered works on the answer to the response of a nonce. Earlier responses of the type that
// are not answered count as accepted: a stream is in order, and some clients answer only the
// last of several responses. A refusal of those may still come.
func (s *Session) answered(now time.Time, t *typeState, nonce uint64, r *Request) {
	is := func(f inFlight) bool { return f.nonce == nonce }
	at := slices.IndexFunc(t.inFlight, is)
	if at < 0 {
		if i := slices.IndexFunc(t.skipped, is); i >= 0 && r.failed {
			f := t.skipped[i]
			t.skipped = slices.Delete(t.skipped, i, i+1)
			s.refused(now, t, &f, r.failure)
		}
		return
	}
	answered := t.inFlight[: at+1 : at+1]
	if at > 0 {
		t.skipped = answered[:at]
	}
	for i := range answered {
		if t.inFlight = t.inFlight[1:]; len(t.inFlight) == 0 {
			t.inFlight = nil
		}
		if i == at && r.failed {
			s.refused(now, t, &answered[i], r.failure)
		} else {
			s.accepted(now, t, &answered[i])
		}
	}
}

// accepted works on an ACK.
func (s *Session) accepted(now time.Time, t *typeState, f *inFlight) {
	a := &Acked{TypeURL: t.typeURL, After: now.Sub(f.sent), Cleared: t.clearAccepted(f)}
	s.timeAnswer(now, t, a.After)
	for _, r := range f.changed {
		if t.accepted != nil {
			t.accepted[r.Name] = true
		}
	}
	if s.completeAnswered(t) {
		if at := t.acked.snapshot.PublishedAt(); !at.IsZero() {
			a.SincePublished = now.Sub(at)
		}
	}
	closesHosts := s.switchesHosts(t) && len(t.acked.leftovers) > 0
	if t.acked.snapshot != nil && !t.acked.snapshot.IsInterim() && !closesHosts {
		a.Version = t.acked.snapshot.Version()
	}
	if !f.forWatch {
		s.report(Effect{Acked: a})
	}
}

// clearAccepted ends the exceptions that an accepted response replaced, and returns the names
// of those that were refused.
func (t *typeState) clearAccepted(f *inFlight) (cleared []string) {
	if len(t.acked.stale) > 0 {
		for _, r := range f.changed {
			delete(t.acked.stale, r.Name)
		}
	}
	if len(t.quarantine)+len(t.refusedRemovals) == 0 {
		return nil
	}
	lift := func(name string) {
		if t.quarantine[name] != nil || t.refusedRemovals[name] {
			delete(t.quarantine, name)
			delete(t.refusedRemovals, name)
			cleared = append(cleared, name)
		}
	}
	for _, r := range f.changed {
		lift(r.Name)
	}
	for _, name := range f.removed {
		lift(name)
	}
	return cleared
}

// completeAnswered completes the push under way if all of it is answered; it reports whether
// that is so.
func (s *Session) completeAnswered(t *typeState) bool {
	if t.push.set == nil || t.busy() {
		return false
	}
	s.completePush(t, t.push.set, t.push.snapshot)
	return true
}
