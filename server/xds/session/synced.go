package session

import (
	"slices"
	"time"

	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/wire"
)

// reportSynced reports the version up to which the client has everything.
//
// A client that reconnects asks for one type after the other, and on a slow link the requests arrive seconds apart.
// That its first types are current says nothing about the others, so the report waits for them.
func (s *Session) reportSynced(now time.Time) {
	s.syncedWaits = false
	if s.newest.IsInterim() || s.steps.unplanned {
		return
	}
	upTo := s.newest
	if s.pacing.waiting { // while certificates keep coming, the client never has the newest
		upTo = s.find(wire.ListenerType).acked.snapshot
	}
	if len(s.types) == 0 || upTo.IsInterim() || s.synced == upTo.Version() {
		return
	}
	for _, t := range s.types {
		if !s.has(t, upTo) || len(t.requested) > 0 || s.mustRemove(t) {
			return
		}
		if t.phase == phaseManifest && len(t.quarantine) > 0 {
			return // it has refused the whole revision, and serves an earlier one
		}
	}
	if s.client.Family == Muster && s.find(wire.ManifestType) == nil { // it asks for the manifest last
		return
	}
	if s.syncedWaits = s.settling(now) && slices.ContainsFunc(knownTypes[:], s.omits); s.syncedWaits {
		return
	}
	s.synced = upTo.Version()
	s.report(Effect{Synced: s.synced})
}

// has reports whether the client has everything of a type up to a snapshot.
func (s *Session) has(t *typeState, upTo *snapshot.Snapshot) bool {
	at := t.acked.snapshot
	if upTo == s.newest {
		return (at == upTo || at == s.published) && !t.busy() // endpoints may be ahead
	}
	// Routes may always be on their way to a later one. A response of another type may be one that a listener waits for.
	return at != nil && !at.IsInterim() && !at.Version().Less(upTo.Version()) && (!t.busy() || s.rests(t))
}

// omits reports whether the client has not asked for a type that it would need to serve the group.
func (s *Session) omits(t typeRules) bool {
	return t.phase != phaseAny && s.find(t.typeURL) == nil && s.newestSet(t.typeURL).Len() > 0
}
