package session

import (
	"time"

	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/wire"
)

// Envoy rebuilds all routes for each push of some, on the thread that also applies endpoints and runs health checks.
// After a rebuild of more than cheapRebuild, the next push waits restFactor times as long, up to maxRest.
const (
	cheapRebuild = 20 * time.Millisecond
	restFactor   = 4
	maxRest      = 2 * time.Second
)

// rest paces the pushes of an Envoy's routes.
type rest struct {
	answered  bool
	roundTrip time.Duration // the stream's quickest answer
	rebuild   time.Duration // what the last answer to routes took beyond roundTrip
	until     time.Time     // no push of routes begins earlier
	waiting   bool          // a push waits for until
}

// rests reports whether a type is the one that carries an Envoy's routes. Relays and gateways apply only what changed.
func (s *Session) rests(t *typeState) bool {
	if s.client.Delta {
		return t.typeURL == wire.VirtualHostType && s.client.Family == Envoy
	}
	return t.typeURL == wire.RouteConfigurationType && s.client.Family == Envoy
}

// timeAnswer records how long the client took to accept a response.
func (s *Session) timeAnswer(now time.Time, t *typeState, took time.Duration) {
	r := &s.rest
	if !r.answered || took < r.roundTrip {
		r.answered, r.roundTrip = true, took
	}
	if !s.rests(t) {
		return
	}
	// The quicker of two rebuilds counts, so that a single stall delays nothing.
	before := r.rebuild
	r.rebuild = took - r.roundTrip
	if cost := min(before, r.rebuild); cost > cheapRebuild {
		r.until = now.Add(min(restFactor*cost, maxRest))
	}
}

// mustRest reports whether the push of a type to a snapshot has to wait.
func (s *Session) mustRest(now time.Time, t *typeState, to *snapshot.Snapshot) bool {
	from := t.acked.snapshot
	if !now.Before(s.rest.until) || !s.rests(t) || from == nil {
		return false
	}
	same := func(typeURL string) bool {
		return from.Set(typeURL, s.client.View).Same(to.Set(typeURL, s.client.View))
	}
	switch {
	case same(t.typeURL):
		return false
	case t.replyDue || len(t.requested) > 0: // a listener waits for the response
		return false
	case from.IsInterim() || to.IsInterim() || s.newest != s.published: // routes are closed, or a step waits for them
		return false
	case !sameSide(from, to):
		return false
	}
	// These go first, and only the routes of the same revision are sure to match them.
	return same(wire.ExtensionConfigType) && same(wire.ListenerType) && (!s.client.Delta || same(wire.RouteConfigurationType))
}

// sameSide reports whether no rollout begins, ends or takes in the client between two snapshots. Nothing
// waits otherwise: an abort is urgent, and gates count from the switch.
func sameSide(from, to *snapshot.Snapshot) bool {
	fromRollout, fromCandidate := from.Side()
	toRollout, toCandidate := to.Side()
	return fromRollout == toRollout && fromCandidate == toCandidate
}
