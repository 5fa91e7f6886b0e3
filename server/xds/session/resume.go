package session

import (
	"iter"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/wire"
)

// resume works out what a client that came back has of the set: everything, usually, or
// everything but what changed since.
func (s *Session) resume(t *typeState, r *Request, set *snapshot.Set) {
	t.acked.set, t.acked.floor = set, s.newest
	everything := t.sub.wildcard || len(t.sub.globs) == 0 && t.sub.names.sum == r.tally.Names()
	if rev, ok := set.Holds(r.tally); ok && everything {
		if changed, ok := set.ChangedSince(rev); ok {
			t.noteNewHosts(r, changed)
			for name, res := range changed {
				s.resend(t, name, res)
			}
			s.showNewest(t, r.newest, set)
			return
		}
	}
	current := make(map[string]bool, r.initial) // names of which nothing is to be sent
	r.versions(func(name, version []byte) {
		if !t.sub.has(string(name)) {
			return // the protocol: a known version is no subscription
		}
		res, ok := set.Find(name)
		switch {
		case !ok:
			current[string(name)] = true
			t.setLeftover(string(name), leftover{gone: s.newest.Version()})
		case res.IsContent(version):
			current[res.Name] = true
		default:
			t.setStale(res.Name, serving{unknown: true})
		}
	})
	if !t.sub.byName() {
		for res := range set.All() {
			if !current[res.Name] && t.sub.has(res.Name) {
				t.setMissing(res.Name)
			}
		}
	}
	for name := range t.sub.names.all() {
		if !current[name] {
			t.setMissing(name)
		}
	}
	s.showNewest(t, r.newest, set)
}

// resend notes that the client does not have the set's resource of a name; nil is none.
func (s *Session) resend(t *typeState, name string, res *snapshot.Resource) {
	switch {
	case !t.sub.has(name):
	case res == nil:
		t.setLeftover(name, leftover{gone: s.newest.Version()})
	default:
		if _, ok := t.acked.stale[name]; !ok {
			t.setStale(name, serving{unknown: true})
		}
		t.setMissing(name)
	}
}

// showNewest makes the client's versions show how new its content is. A client that
// missed a change and its rollback has every content, under versions from before the change;
// a server that has not heard of the rollback yet would send it the change. So the client is
// sent the resource with the newest version, though it has the content. This also happens once
// after a restart of the server, which numbers everything by the revision of its start.
func (s *Session) showNewest(t *typeState, shown wire.Version, set *snapshot.Set) {
	if s.client.Family == Muster && !s.client.View.Relay {
		return // it shows its revision by the manifest
	}
	newest := set.Newest
	if !t.sub.wildcard && t.sub.names.sum != set.Names() {
		newest = func() []*snapshot.Resource { return snapshot.NewestOf(t.subscribedSince(shown, set)) }
	}
	for _, res := range newest() {
		if at, _ := res.At(); shown.Less(at) {
			if _, stale := t.acked.stale[res.Name]; !stale && s.takesSteps() && t.sub.has(res.Name) {
				t.setStale(res.Name, serving{resource: res}) // only its version is old
			}
			s.resend(t, res.Name, res)
		}
	}
}

// showsOlder reports whether a set has a newer version than a state-of-the-world client shows
// that has its content. The client is then sent all of it, for the same reason as in showNewest.
func showsOlder(set *snapshot.Set, version []byte) bool {
	shown, _, ok := wire.ParseVersion(version)
	return ok && slices.ContainsFunc(set.Newest(), func(r *snapshot.Resource) bool {
		at, _ := r.At()
		return shown.Less(at)
	})
}

// subscribedSince yields the subscribed resources of a set that have a newer version than v,
// and perhaps others. It costs O(changed since) where the set remembers that far back.
func (t *typeState) subscribedSince(v wire.Version, set *snapshot.Set) iter.Seq[*snapshot.Resource] {
	changed, ok := set.ChangedSince(v.Revision)
	if !ok || v.Epoch != set.Version().Epoch {
		return t.subscribed(set)
	}
	return func(yield func(*snapshot.Resource) bool) {
		for name, r := range changed {
			if r != nil && t.sub.has(name) && !yield(r) {
				return
			}
		}
	}
}

// subscribed yields the subscribed resources of a set.
func (t *typeState) subscribed(set *snapshot.Set) iter.Seq[*snapshot.Resource] {
	return func(yield func(*snapshot.Resource) bool) {
		if len(t.sub.globs) > 0 {
			for r := range set.All() {
				if t.sub.has(r.Name) && !yield(r) {
					return
				}
			}
			return
		}
		for name := range t.sub.names.all() {
			if r, ok := set.Get(name); ok && !yield(r) {
				return
			}
		}
	}
}

// resumeRelay is resume for a relay, which sends the digest of all that it has in a single
// entry. That costs O(changed) on both sides.
func (s *Session) resumeRelay(t *typeState, r *Request, set *snapshot.Set) error {
	rev, known := uint64(0), false
	var at wire.Version
	r.versions(func(name, version []byte) {
		if string(name) != wire.HeldName {
			return
		}
		if v, digest, ok := wire.ParseHeldVersion(version); ok {
			at = v
			rev, known = set.RevisionOf(digest, at)
		}
	})
	if known {
		t.acked.set, t.acked.floor = set, s.newest
		if changed, ok := set.ChangedSince(rev); ok {
			for name, res := range changed {
				s.resend(t, name, res)
			}
			s.showNewest(t, at, set)
			return nil
		}
	}
	return ErrResync
}

// ErrResync ends the stream of a relay or agent whose content this server cannot identify by its
// digest, as after a restart or an upgrade. The client reconnects at once and lists its resources.
// This is a normal step of the protocol, not a rejection.
//
// Clients depend on the code. The message identifies this step in the reports of servers and relays
// of 4413781, so it must not change.
var ErrResync = status.Error(codes.FailedPrecondition,
	"this server does not remember a revision with the relay's content: the relay must send its versions by name")
