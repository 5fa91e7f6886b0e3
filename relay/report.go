package relay

import (
	"time"

	"github.com/musterhq/muster/internal/level"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/fleet"
)

const (
	// reportInterval is how long changes are collected before a report, reportUrgent while somebody
	// upstream waits for acknowledgements. An immediate report would hold only the first data planes
	// that have a change, and delay the others. reportIdle is the longest time between two reports.
	reportInterval = 250 * time.Millisecond
	reportUrgent   = 25 * time.Millisecond
	reportIdle     = 5 * time.Second
)

// reporter decides what to report upstream, and when. Only one goroutine uses it.
type reporter struct {
	id, version string
	fleet       *fleet.Registry
	groups      *subscriptions

	// The state of the current stream.

	number  uint64 // of the last report
	pending bool   // the upstream has not confirmed it yet
	urgent  bool
	since   uint64 // the upstream has the fleet's changes up to here
	until   uint64 // the pending report has those up to here
	more    bool   // the last report had no room for all changes
	served  uint64 // the publications in the last report
	last    time.Time
	changed time.Time // since when there is something to report; zero when there is nothing
}

// begin starts a new stream, on which everything is reported again.
func (r *reporter) begin() {
	r.fleet.SetUpstreamWaiting(false)
	*r = reporter{id: r.id, version: r.version, fleet: r.fleet, groups: r.groups}
}

// answered handles a response of the upstream.
func (r *reporter) answered(resp *musterv1.AttendResponse) {
	r.urgent = resp.GetUrgent()
	r.fleet.SetUpstreamWaiting(r.urgent) // the relays below
	if r.pending && resp.GetReceived() == r.number {
		r.pending, r.since = false, r.until
	}
}

// due returns the next report, nil when none is due. There is none before the upstream has answered.
func (r *reporter) due(answered bool, now time.Time) *musterv1.RelayReport {
	if !answered || r.pending {
		return nil
	}
	wait := reportInterval
	if r.urgent {
		wait = reportUrgent
	}
	published := r.groups.published.Load()
	if r.changed.IsZero() && (r.fleet.Changes() != r.since || published != r.served) {
		r.changed = now
	}
	switch {
	case r.last.IsZero(), r.more, now.Sub(r.last) >= reportIdle:
	case r.changed.IsZero() || now.Sub(r.changed) < wait:
		return nil
	}
	r.changed = time.Time{}
	planes, until, more := r.fleet.Presence(r.since)
	r.number++
	r.pending, r.until, r.more, r.served, r.last = true, until, more, published, now
	return &musterv1.RelayReport{Number: r.number, DataPlanes: planes, Relays: r.relays(), TurnedAway: r.fleet.TurnedAwayHere()}
}

// relays returns this relay and those below it.
func (r *reporter) relays() []*musterv1.RelayState {
	out := []*musterv1.RelayState{{Id: r.id, Connected: true, Version: r.version, Level: uint32(level.Newest), Groups: r.groups.versions()}}
	for _, s := range r.fleet.RelayStates() {
		if s.GetId() == r.id {
			continue // from a relay that was above or below this one
		}
		if s.GetRelay() == "" {
			s.Relay = r.id
		}
		out = append(out, s)
	}
	return out
}
