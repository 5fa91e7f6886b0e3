package session

import (
	"slices"
	"time"

	"github.com/musterhq/muster/wire"
)

// reportSynced reports the version up to which the client has everything. While changes keep coming, that is never the newest.
//
// A client that reconnects asks for one type after the other, and on a slow link the requests arrive seconds apart.
// That its first types are current says nothing about the others, so the report waits for them.
func (s *Session) reportSynced(now time.Time) {
	s.syncedWaits = false
	s.noteCompleted()
	upTo := s.oldest(func(t *typeState) wire.Version { return t.completed })
	if s.newest.IsInterim() || s.steps.unplanned || upTo == (wire.Version{}) || upTo == s.synced {
		return
	}
	for _, t := range s.types {
		if !upTo.Less(s.newest.Version()) && !s.isCurrent(t) {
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
	s.synced = upTo
	s.report(Effect{Synced: s.synced})
}

// noteCompleted updates typeState.completed. A client asks for what a resource refers to before it acknowledges the resource.
// So a type with nothing unanswered has given it all that the version needs which every type has reached.
func (s *Session) noteCompleted() {
	reached := s.oldest(func(t *typeState) wire.Version {
		if at := t.acked.snapshot; at != nil && !at.IsInterim() {
			return at.Version()
		}
		return wire.Version{}
	})
	for _, t := range s.types {
		if !t.busy() && len(t.requested) == 0 && !s.mustRemove(t, reached) {
			t.completed = reached
		}
	}
}

// oldest returns the oldest of the types' versions; zero without a type.
func (s *Session) oldest(versionOf func(*typeState) wire.Version) (oldest wire.Version) {
	for i, t := range s.types {
		if v := versionOf(t); i == 0 || v.Less(oldest) {
			oldest = v
		}
	}
	return oldest
}

// isCurrent reports whether the client has all of a type that it may get.
func (s *Session) isCurrent(t *typeState) bool {
	at := t.acked.snapshot
	atNewest := at == s.newest || at == s.published // endpoints may be ahead
	return atNewest && !t.busy() && len(t.requested) == 0 && !s.mustRemove(t, s.newest.Version())
}

// omits reports whether the client has not asked for a type that it would need to serve the group.
func (s *Session) omits(t typeRules) bool {
	return t.phase != phaseAny && s.find(t.typeURL) == nil && s.newestSet(t.typeURL).Len() > 0
}
