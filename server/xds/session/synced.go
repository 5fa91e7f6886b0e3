package session

import (
	"slices"
	"time"

	"github.com/musterhq/muster/wire"
)

// reportSynced reports the version up to which the client has everything.
//
// A client that reconnects asks for one type after the other, and on a slow link the requests arrive seconds apart.
// That its first types are current says nothing about the others, so the report waits for them.
func (s *Session) reportSynced(now time.Time) {
	s.syncedWaits = false
	if len(s.types) == 0 || s.synced == s.newest.Version() {
		return
	}
	for _, t := range s.types {
		if t.acked.snapshot != s.newest || t.busy() || len(t.requested) > 0 || s.mustRemove(t) {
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
	s.synced = s.newest.Version()
	s.report(Effect{Synced: s.synced})
}

// omits reports whether the client has not asked for a type that it would need to serve the group.
func (s *Session) omits(t typeRules) bool {
	return t.phase != phaseAny && s.find(t.typeURL) == nil && s.newestSet(t.typeURL).Len() > 0
}
