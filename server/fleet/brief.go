package fleet

import (
	"slices"
	"strings"
	"sync"

	"google.golang.org/protobuf/reflect/protoreflect"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// A brief report of relays has only the versions that changed, so that a write to one group costs nothing for the other
// groups of a relay, nor for other relays and agents. Any other change needs a whole report.

// progressLimit bounds the entries of a progressLog. A reader that needs more gets a whole report.
const progressLimit = 4096

// progressLog has the new versions of the relays below this server, since the last change of another kind. Write to it
// with Registry.mu held, or after the change.
type progressLog struct {
	mu      sync.Mutex
	start   uint64 // the position of the first entry; 0 is none
	entries []*musterv1.RelayState
}

// add logs versions of a relay.
func (l *progressLog) add(s *musterv1.RelayState, versions []*musterv1.RelayedVersion) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, v := range versions {
		if len(l.entries) == progressLimit {
			l.start, l.entries = l.start+progressLimit, nil
		}
		l.entries = append(l.entries, &musterv1.RelayState{
			Id: s.GetId(), Agent: s.GetAgent(), Scope: s.GetScope(), Connected: s.GetConnected(), Groups: []*musterv1.RelayedVersion{v},
		})
	}
}

// reset makes the next report to each reader a whole one.
func (l *progressLog) reset() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.start, l.entries = l.start+uint64(len(l.entries))+1, nil
}

// relaysChanged records a change of the relays that is more than a new version.
func (r *Registry) relaysChanged() {
	r.progress.reset()
	r.seq.Add(1)
}

// RelaysSince returns a brief report of the relays below this server if it can, and otherwise RelayStates. since is the
// until of the last call, or 0 for a whole report. Do not modify the entries of a brief one.
func (r *Registry) RelaysSince(since uint64) (states []*musterv1.RelayState, until uint64, brief bool) {
	l := &r.progress
	l.mu.Lock()
	until = l.start + uint64(len(l.entries))
	// A receiver reads relayLimit entries, and one is the sender's own.
	if brief = l.start <= since && since <= until && until-since < relayLimit; brief {
		states = slices.Clone(l.entries[since-l.start:])
	}
	l.mu.Unlock()
	if !brief {
		states = r.RelayStates() // a change since until is reported twice, not missed
	}
	return states, until, brief
}

// MergePeerProgress is MergePeerRelays for a brief report.
func (r *Registry) MergePeerProgress(server string, progress []*musterv1.RelayState) {
	r.mu.Lock()
	if states, known := r.relays.ofPeers[server]; known {
		r.relays.ofPeers[server], progress = withProgress(states, progress)
	}
	r.mu.Unlock()
	r.setRelayVersions(progress)
}

// withProgress returns relays with the versions of a brief report, and the entries of that report whose relays it knows.
// It modifies neither argument.
func withProgress(states, progress []*musterv1.RelayState) (next, known []*musterv1.RelayState) {
	if len(progress) == 0 {
		return states, nil
	}
	byID := map[string][]*musterv1.RelayState{}
	for _, p := range progress {
		byID[p.GetId()] = append(byID[p.GetId()], p)
	}
	next = slices.Clone(states)
	for i, s := range states {
		var versions []*musterv1.RelayedVersion
		for _, p := range byID[s.GetId()] {
			if p.GetAgent() == s.GetAgent() && p.GetScope() == s.GetScope() {
				versions, known = append(versions, p.GetGroups()...), append(known, p)
			}
		}
		if len(versions) > 0 {
			next[i] = shallowCopy(s)
			next[i].Groups = withVersions(s.GetGroups(), versions)
		}
	}
	return next, known
}

// withVersions returns a copy of versions, which relays order by group, with the newer ones. It adds no group.
func withVersions(versions, newer []*musterv1.RelayedVersion) []*musterv1.RelayedVersion {
	if len(newer) == 0 {
		return versions
	}
	versions = slices.Clone(versions)
	for _, v := range newer {
		if i, found := slices.BinarySearchFunc(versions, v, func(a, b *musterv1.RelayedVersion) int { return strings.Compare(a.GetGroup(), b.GetGroup()) }); found {
			versions[i] = v
		}
	}
	return versions
}

// changedVersions returns the versions of a relay that differ from those of its last report, which has the same groups.
func changedVersions(before, after *musterv1.RelayState) (changed []*musterv1.RelayedVersion) {
	for i, v := range after.GetGroups() {
		if was := before.GetGroups()[i]; was.GetEpoch() != v.GetEpoch() || was.GetRevision() != v.GetRevision() {
			changed = append(changed, v)
		}
	}
	return changed
}

// shallowCopy returns a copy that shares the messages and lists of s.
func shallowCopy(s *musterv1.RelayState) *musterv1.RelayState {
	c := &musterv1.RelayState{}
	s.ProtoReflect().Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		c.ProtoReflect().Set(f, v)
		return true
	})
	return c
}
