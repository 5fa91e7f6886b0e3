package session

import (
	"slices"
	"time"

	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/wire"
)

// The incremental protocol. A request answers a response by its nonce, and changes the
// subscription. A push is composed of the difference between the set that the client
// acknowledged and the set that it may have now, and of the names that it asked for.

// applyDelta applies a request: the answer that it may be, and its subscriptions.
func (s *Session) applyDelta(now time.Time, t *typeState, r *Request, first bool) error {
	if first {
		return s.firstDelta(t, r)
	}
	// The nonce only says which response is answered. An unknown one answers none, and the
	// subscriptions count all the same.
	if nonce, ok := parseNonce(r.nonce); ok {
		s.answered(now, t, nonce, r)
	}
	for name := range r.subscribed() {
		if err := s.subscribeDelta(t, name); err != nil {
			return err
		}
	}
	for name := range r.unsubscribed() {
		s.unsubscribeDelta(t, string(name))
	}
	return nil
}

// firstDelta applies the first request of a type. Its initial_resource_versions are what the
// client has from an earlier stream.
func (s *Session) firstDelta(t *typeState, r *Request) error {
	set := s.newestSet(t.typeURL)
	t.sub.wildcard = t.legacyWildcard && r.subscribe == 0 && r.unsubscribe == 0
	if !t.sub.names.shareRequested(r, set) {
		for name := range r.subscribed() {
			if err := s.subscribeDelta(t, name); err != nil {
				return err
			}
		}
	} else if err := s.checkSubscriptions(); err != nil {
		return err
	}
	for name := range r.unsubscribed() {
		s.unsubscribeDelta(t, string(name))
	}
	if t.sub.byName() || r.initial > 0 {
		t.requested = nil // the first push answers them all
	}
	if r.initial == 0 {
		t.replyDue = t.sub.wildcard
		return nil
	}
	t.replyDue, t.resendAll = false, false
	if t.typeURL == wire.RelayedType && r.initial == 1 {
		return s.resumeRelay(t, r, set)
	}
	s.resume(t, r, set)
	return nil
}

func (s *Session) subscribeDelta(t *typeState, name []byte) error {
	switch {
	case string(name) == "*":
		t.sub.wildcard, t.replyDue, t.resendAll = true, true, true
		return nil
	case isGlob(string(name)):
		if !slices.Contains(t.sub.globs, string(name)) {
			t.sub.globs = append(t.sub.globs, string(name))
		}
		t.request(string(name))
		return s.checkSubscriptions()
	}
	if _, err := s.subscribe(t, name); err != nil {
		return err
	}
	t.request(string(name))
	return nil
}

func (s *Session) unsubscribeDelta(t *typeState, name string) {
	switch {
	case name == "*":
		t.sub.wildcard = false
		return
	case isGlob(name):
		t.sub.globs = slices.DeleteFunc(t.sub.globs, func(g string) bool { return g == name })
		delete(t.requested, name)
		return
	}
	removed := t.sub.names.remove(name)
	delete(t.requested, name)
	if removed && t.sub.wildcard {
		// By the protocol the client now forgets the resource, unless it is sent again for the
		// wildcard.
		t.request(name)
	}
	if !t.sub.has(name) {
		s.clearRefusal(t, name)
	}
}

// composeDelta returns the responses that bring the client from the acknowledged set to another,
// which is that of the version.
func (s *Session) composeDelta(now time.Time, t *typeState, set *snapshot.Set, to wire.Version) []response {
	removesLast, replyDue := s.removesLast(t), t.replyDue
	resendAll := t.resendAll && t.acked.set != nil // a first push has everything anyway
	t.replyDue, t.resendAll = false, false

	// Usually a client with a wildcard has no exceptions, and needs what all others need.
	if t.sub.wildcard && !resendAll && len(t.requested)+len(t.quarantine) == 0 && (removesLast || len(t.acked.leftovers) == 0) {
		if t.acked.set.Same(set) && !replyDue {
			return nil
		}
		return s.sharedDelta(t, set, replyDue, to)
	}

	var c composition
	shareable := s.addChanges(t, set, &c, to)
	changes := c.len()
	s.addRequested(t, set, &c, to)
	if resendAll {
		for r := range set.All() {
			if t.sub.has(r.Name) {
				c.addOnce(r)
			}
		}
	}
	var closed []response
	if !removesLast {
		had := t.acked.leftovers
		for name := range had {
			if t.sub.has(name) && !hasName(set, name) {
				c.removeOnce(name)
			}
		}
		t.acked.leftovers = nil
		c.removed, closed = s.closeCoveredHosts(t, c.removed, had, t.outdatedIn(set))
	}
	s.retryRefused(now, t, set, &c)
	if shareable && len(c.alone) == 0 && c.len() == changes && (removesLast || len(t.acked.leftovers) == 0) && (changes > 0 || replyDue) {
		return s.sharedDelta(t, set, replyDue, to)
	}
	c.joined = s.switchesHosts(t)
	return append(closed, c.responses(s.encoder, t, set, replyDue)...)
}

// sharedDelta returns the responses that every client with the same acknowledged set needs.
// They are encoded once.
func (s *Session) sharedDelta(t *typeState, set *snapshot.Set, replyDue bool, to wire.Version) []response {
	parts := snapshot.PartBoth
	if s.removesLast(t) {
		parts = snapshot.PartUpserts
	}
	if s.switchesHosts(t) {
		parts |= snapshot.PartsJoined
	}
	frames := s.encoder.Delta(t.typeURL, t.acked.set, set, parts)
	for _, name := range frames[0].Gone {
		t.keep(name, to)
	}
	if len(t.acked.leftovers) > 0 {
		for _, f := range frames {
			for _, r := range f.Upserts {
				t.restore(r.Name)
			}
		}
	}
	return responsesOf(frames, replyDue)
}

// addChanges adds what changed of the subscribed resources since the acknowledged set. It
// reports whether that is all that changed, so that the responses can be shared.
func (s *Session) addChanges(t *typeState, set *snapshot.Set, c *composition, to wire.Version) (all bool) {
	if t.acked.set == nil && t.sub.byName() {
		return s.addNamed(t, set, c, to)
	}
	all = true
	removesLast := s.removesLast(t)
	for name, r := range set.Changes(t.acked.set) {
		switch {
		case !t.sub.has(name):
			all = false
		case r == nil && removesLast:
			t.keep(name, to)
		default:
			t.restore(name)
			all = c.addChange(t, name, r) && all
		}
	}
	return all
}

// addNamed adds every resource that the client subscribes to by name, for a first push. It
// reports whether that is the whole set.
func (s *Session) addNamed(t *typeState, set *snapshot.Set, c *composition, to wire.Version) (all bool) {
	if n := &t.sub.names; n.base == set && len(n.minus)+len(n.plus) == 0 {
		for r := range set.All() {
			c.upserts = append(c.upserts, r)
		}
		return true
	}
	for name := range t.sub.names.all() {
		if r, ok := s.lookup(t, set, name, to); ok {
			c.upserts = append(c.upserts, r)
		} else {
			c.removed = append(c.removed, name)
			c.missing = append(c.missing, name)
		}
	}
	return false
}

// addRequested adds the answers to the names that the client asked for.
func (s *Session) addRequested(t *typeState, set *snapshot.Set, c *composition, to wire.Version) {
	for name, asked := range t.requested {
		switch r, ok := s.lookup(t, set, name, to); {
		case ok && s.remembersSecrets(t) && t.acked.stale[name].exists():
			// It replaces one that nobody here knows: see secrets.go.
			if c.first(name) {
				c.alone = append(c.alone, r)
			}
		case ok:
			c.addOnce(r)
		case isGlob(name) && c.addCollection(set, name):
		case asked:
			c.removeOnce(name)
			c.missing = append(c.missing, name)
		}
	}
	t.requested = nil
}

// answerDelta returns responses to the names that the client asked for while a push to the
// set is under way. A name that comes only with the next push waits for that: an Envoy
// that learns that it does not exist continues without it.
func (s *Session) answerDelta(t *typeState, set *snapshot.Set) []response {
	var c composition
	var next *snapshot.Set
	if to := s.sendable(t); to != nil {
		next = to.Set(t.typeURL, s.client.View)
	}
	for name, asked := range t.requested {
		if r, ok := s.lookup(t, set, name, s.newest.Version()); ok {
			c.addOnce(r)
		} else if next != nil && hasName(next, name) {
			continue
		} else if !(isGlob(name) && c.addCollection(set, name)) && asked {
			c.removeOnce(name)
			c.missing = append(c.missing, name)
		}
		delete(t.requested, name)
	}
	responses := c.responses(s.encoder, t, set, false)
	for i := range responses {
		responses[i].kind = kindAnswer
	}
	return responses
}

// lookup returns the resource of a name. It finds one that is gone from the set, too, while
// routes may still refer to it.
func (s *Session) lookup(t *typeState, set *snapshot.Set, name string, to wire.Version) (*snapshot.Resource, bool) {
	if r, ok := set.Get(name); ok || !s.removesLast(t) {
		return r, ok
	}
	if l, ok := t.acked.leftovers[name]; ok && l.resource != nil {
		return l.resource, true
	}
	// The client has the clusters or routes of these snapshots, or is getting them.
	for _, other := range s.types {
		if other.phase != phaseRoutes && other.typeURL != wire.ClusterType {
			continue
		}
		for _, snap := range [...]*snapshot.Snapshot{other.push.snapshot, other.acked.snapshot} {
			if snap == nil {
				continue
			}
			if r, ok := snap.Set(t.typeURL, s.client.View).Get(name); ok {
				t.setLeftover(name, leftover{resource: r, gone: to})
				return r, true
			}
		}
	}
	return nil, false
}

func hasName(set *snapshot.Set, name string) bool {
	_, ok := set.Get(name)
	return ok
}
