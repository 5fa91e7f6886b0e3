package session

import (
	"bytes"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/wire"
)

// Of the types with removedLast the client loses what is gone from the group only when no
// route uses it: the leftovers.

// removesLast reports whether removals of the type wait for the routes.
func (s *Session) removesLast(t *typeState) bool {
	return t.removedLast && s.client.OnlyType == "" && !s.atomic
}

// removeUnused sends the removals that no route stands in the way of.
func (s *Session) removeUnused(now time.Time, t *typeState) {
	if len(t.acked.leftovers) == 0 || !t.idle() || t.acked.set == nil {
		return
	}
	routes := s.routesAt()
	if routes == nil {
		return
	}
	removed := s.takeUnused(now, t, routes.Version())
	if len(removed) == 0 {
		return
	}
	if !s.client.Delta { // what is not in a response that holds everything is removed
		s.send(now, t, response{kind: kindRemoval})
		return
	}
	slices.Sort(removed)
	responses := responsesOf(s.encoder.EncodeDelta(t.typeURL, t.acked.set.String(), nil, removed), true)
	for i := range responses {
		responses[i].kind = kindRemoval
	}
	t.queue = responses[1:]
	s.send(now, t, responses[0])
}

// routesAt returns the oldest snapshot that a type which refers to clusters is at; nil while
// one of them is at none.
func (s *Session) routesAt() *snapshot.Snapshot {
	oldest := s.newest
	for _, t := range s.types {
		if t.phase != phaseRoutes || t.removedLast {
			continue
		}
		at := s.refersTo(t)
		if at == nil {
			return nil
		}
		if at.Version().Less(oldest.Version()) {
			oldest = at
		}
	}
	return oldest
}

// takeUnused takes out of the leftovers, and returns, what no route uses when all routes are
// at the version. It sets removeAt where some have to wait for time only.
func (s *Session) takeUnused(now time.Time, t *typeState, routes wire.Version) (names []string) {
	t.removeAt = time.Time{}
	for name, l := range t.acked.leftovers {
		switch {
		case !t.sub.has(name):
			delete(t.acked.leftovers, name) // the client no longer asks for it
			continue
		case routes.Less(l.gone) || s.usedByRefused(name):
			continue
		case s.client.Family != GRPC && !isKeyShard(t, name) && !isInternalCluster(t, name):
			// A client that came back may not have asked yet for everything that it has.
			l.removeAt = s.settleAt
		case l.removeAt.IsZero():
			l.removeAt = now.Add(s.cfg.Timing.Linger)
			t.acked.leftovers[name] = l
		}
		if now.Before(l.removeAt) {
			if t.removeAt.IsZero() || l.removeAt.Before(t.removeAt) {
				t.removeAt = l.removeAt
			}
			continue
		}
		delete(t.acked.leftovers, name)
		names = append(names, name)
	}
	return names
}

// isKeyShard reports whether a resource is a shard of API keys. Those linger, because Envoy crashes if
// it removes one just when the last request that uses the replaced key-auth filter ends.
func isKeyShard(t *typeState, name string) bool {
	return t.typeURL == wire.ExtensionConfigType && strings.HasPrefix(name, wire.KeyShardPrefix)
}

// isInternalCluster reports whether a resource leads to an internal listener. Those linger, because a connection
// uses one only after its handshake.
func isInternalCluster(t *typeState, name string) bool {
	return t.typeURL == wire.ClusterType && strings.HasPrefix(name, wire.InternalClusterPrefix)
}

// mustRemove reports whether the client still has a resource that is gone at a version.
func (s *Session) mustRemove(t *typeState, at wire.Version) bool {
	for name, l := range t.acked.leftovers {
		if !at.Less(l.gone) && t.sub.has(name) && !s.usedByRefused(name) {
			return true
		}
	}
	return false
}

// usedByRefused reports whether a name is mentioned, or may be, in the last good version of a
// refused resource, which the client still uses.
func (s *Session) usedByRefused(name string) bool {
	for _, t := range s.types {
		if t.phase != phaseRoutes {
			continue
		}
		for _, f := range t.quarantine {
			if good := f.lastGood; good.unknown || good.resource != nil && bytes.Contains(good.resource.Body, []byte(name)) {
				return true
			}
		}
	}
	return false
}
