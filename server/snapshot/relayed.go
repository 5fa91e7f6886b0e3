package snapshot

import (
	"slices"
	"sync"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/wire"
)

// viewNames are the views in names of relayed resources.
var viewNames = [viewCount]string{
	compile.ViewAll: wire.ViewAll, compile.ViewDelta: wire.ViewDelta, compile.ViewSotW: wire.ViewSotW, compile.ViewGRPC: wire.ViewGRPC,
}

// relayedName returns the name of a resource in the set of wire.RelayedType.
func relayedName(view compile.View, k compile.Key) string {
	return wire.RelayedName(viewNames[view], k.TypeURL, k.Name)
}

// ParseRelayName splits the name of a resource of wire.RelayedType.
func ParseRelayName(name string) (view compile.View, key compile.Key, ok bool) {
	v, typeURL, own, ok := wire.ParseRelayedName(name)
	i := slices.Index(viewNames[:], v)
	if !ok || i < 0 {
		return 0, compile.Key{}, false
	}
	return compile.View(i), compile.Key{TypeURL: typeURL, Name: own}, true
}

// relayed holds the set of wire.RelayedType of one snapshot. It is built when a relay first
// asks, and later snapshots derive theirs from it.
type relayed struct {
	mu  sync.Mutex
	set *Set
}

// relayHistory is how many earlier contents a set of wire.RelayedType remembers: a relay that
// reconnects sends one digest instead of a map of names.
const relayHistory = 256

func (s *Snapshot) relayedSet() *Set {
	s.relayed.mu.Lock()
	defer s.relayed.mu.Unlock()
	if s.relayed.set == nil {
		s.relayed.set = s.buildRelayed()
	}
	return s.relayed.set
}

// buildRelayed builds the set from those of all types and views.
func (s *Snapshot) buildRelayed() *Set {
	out := newSet(s.lineage, s.version.Epoch)
	out.history = relayHistory
	e := out.edit(out.version)
	add := func(t *Set, typeURL string, view compile.View) {
		e.set.floor = max(e.set.floor, t.floor)
		if e.to.Less(t.version) {
			e.to = t.version
		}
		for rev, c := range t.changesFrom(0) {
			name := relayedName(view, compile.Key{TypeURL: typeURL, Name: c.name})
			switch {
			case c.resource == nil:
				e.gone.Insert([]byte(name), rev)
				e.byRev.Insert(revKey(rev, name), change{name: name})
			case c.resource.view == view:
				e.index(relayedResource(c.resource), c.resource.Rev)
			case c.resource.unbumped != nil:
				// A resource of all views that shows a removal from this one.
				r := relayedResource(c.resource)
				if before, ok := e.byName.Get([]byte(r.Name)); ok && before.SameContent(r) && before.Rev < r.Rev {
					e.forget(before)
					e.index(r, r.Rev)
				}
			}
		}
	}
	for _, k := range s.types {
		if k.base.filled && (!e.set.filled || k.base.first < e.set.first) {
			e.set.first, e.set.filled = k.base.first, true
		}
	}
	for typeURL, k := range s.types {
		add(k.base, typeURL, compile.ViewAll)
		for view, set := range k.views {
			if set != nil {
				add(set, typeURL, compile.View(view))
			}
		}
	}
	e.dirty = true
	set := e.commit(out)
	set.past = nil
	return set
}

// relayedResource returns a resource as one of wire.RelayedType, with the same bytes.
func relayedResource(r *Resource) *Resource {
	name := relayedName(r.view, compile.Key{TypeURL: r.TypeURL, Name: r.Name})
	head := appendString(nil, resourceVersion, r.Version)
	head = appendString(head, resourceName, name)
	inHead, rest := r.tail()
	return &Resource{
		Name: name, TypeURL: wire.RelayedType, Version: r.Version, Rev: r.Rev,
		head: append(head, inHead...), versionGiven: true, Encoded: rest, Body: r.Body, Origins: r.Origins,
		anyLen: r.anyLen, view: r.view, content: r.content,
		fingerprint: fingerprintOf(name, r.content),
		digest:      wire.DigestOf(name, r.content),
	}
}

// deriveRelayed derives the set of wire.RelayedType from that of the snapshot before, if
// there is one.
func (s *Snapshot) deriveRelayed(before *relayed, upsert []Upsert, bumped []*Resource, remove []compile.Key) {
	before.mu.Lock()
	from := before.set
	before.mu.Unlock()
	if from == nil || from.lineage != s.lineage {
		return
	}
	e := from.edit(s.version)
	for _, k := range remove {
		for view := range viewCount {
			e.remove(relayedName(view, k))
		}
	}
	for _, u := range upsert {
		k := s.types[u.TypeURL]
		if k == nil {
			continue
		}
		// Take it from the type's set: what did not change keeps its version.
		r, ok := k.view(u.View).Get(u.Name)
		if !ok || r.view != u.View {
			continue
		}
		// Do not undo the bump of another view, unless the version came from upstream.
		next := relayedResource(r)
		before, ok := e.byName.Get([]byte(next.Name))
		if !ok || !before.SameContent(next) || u.Version != "" && before.Version != next.Version {
			e.put(next)
		}
	}
	for _, r := range bumped {
		e.put(relayedResource(r))
	}
	s.relayed.set = from
	if set := e.commit(from); set != nil {
		s.relayed.set = set
	}
}

// RevisionOf returns the revision at which a client is that has a version, and resources
// with a digest: that of the set or of one of its last predecessors. ok is false when there
// is none.
//
// After a rollback several revisions have one digest. The client is then at the one that it
// shows, and is sent everything that changed since, though only versions differ: it and its
// clients show by these versions that they are past the rollback.
func (t *Set) RevisionOf(d wire.Digest, at wire.Version) (rev uint64, ok bool) {
	if at.Less(t.version) && at.Epoch == t.version.Epoch {
		for i := len(t.past) - 1; i >= 0; i-- {
			if p := t.past[i]; p.digest == d && p.rev <= at.Revision && p.rev >= t.floor {
				return p.rev, true
			}
		}
	}
	if t.digest == d {
		return t.version.Revision, true
	}
	for i := len(t.past) - 1; i >= 0; i-- {
		if p := t.past[i]; p.digest == d && p.rev >= t.floor {
			return p.rev, true
		}
	}
	return 0, false
}

// WithManifest returns the snapshot with a Manifest for relays: a relay passes on the one
// that it received, with its signature.
func (s *Snapshot) WithManifest(m *musterv1.Manifest) *Snapshot {
	return s.with(func(c *Snapshot) { c.upstreamManifest, c.created, c.manifests = m, m.GetGroupCreatedAt(), &manifests{} })
}

// Partial returns the snapshot without a Manifest: its resources came from an upstream without
// revisions.
func (s *Snapshot) Partial() *Snapshot {
	return s.with(func(c *Snapshot) { c.partial, c.manifests = true, &manifests{} })
}

// Signed returns the snapshot with a function that signs its Manifests, and those of the
// snapshots derived from it.
func (s *Snapshot) Signed(sign func(*musterv1.Manifest)) *Snapshot {
	return s.with(func(c *Snapshot) { c.sign, c.manifests = sign, &manifests{} })
}

// RelayNames returns the names that a resource may have in the set of wire.RelayedType, one
// for each view.
func RelayNames(k compile.Key) []string {
	names := make([]string, viewCount)
	for view := range viewCount {
		names[view] = relayedName(view, k)
	}
	return names
}
