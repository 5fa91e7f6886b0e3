package snapshot

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"iter"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/radix"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/wire"
)

// Set holds the resources of one type in one view of one snapshot. It is immutable, apart
// from its caches; all methods are safe for concurrent use. Snapshots between which a type
// did not change share its Set, so that pointers can be compared.
type Set struct {
	version wire.Version // of the last change
	lineage *lineage     // sets of one lineage number their changes alike

	byName *radix.Tree[*Resource]
	byRev  *radix.Tree[change] // by revision, then name; one entry per name, except those of first
	gone   *radix.Tree[uint64] // tombstones: the revision by name
	// floor is the newest revision of a dropped tombstone: byRev does not have all changes
	// since an earlier one.
	floor uint64
	// first is the revision of the first resource that was added, if filled. Most resources never
	// change again, so byRev omits those of that revision.
	first  uint64
	filled bool

	// hadParts is set once the set has had a part of the catch-all.
	hadParts bool

	fingerprint, names fingerprint
	digest             wire.Digest
	past               []pastSet // of earlier sets of the lineage, oldest first
	history            int       // bounds past; 0 is maxPast

	mark     compile.GuardsMark // ends the version; see withMarkInVersions
	variants *variants
	// template returns the resource of a name that is not in byName; may be nil.
	template template
}

// template returns the resource of a name; false when there is none.
type template func(name string, epoch uint64) (*Resource, bool)

// lineage is the identity of a chain of snapshots that follow from each other.
type lineage struct{ hosts, clusters convertedSet }

// change is the last change of a name; resource is nil for a tombstone.
type change struct {
	name     string
	resource *Resource
}

// pastSet is the memory of the set at an earlier revision.
type pastSet struct {
	rev                uint64
	n                  int
	fingerprint, names fingerprint
	digest             wire.Digest
}

const (
	// maxPast bounds the remembered predecessors of a set.
	maxPast = 32
	// minTombstones is the number of tombstones that every set keeps; a large set keeps as
	// many as it has resources.
	minTombstones = 1024
)

func newSet(l *lineage, epoch uint64) *Set {
	return &Set{
		version: wire.Version{Epoch: epoch},
		lineage: l,
		byName:  radix.New[*Resource](),
		byRev:   radix.New[change](),
		gone:    radix.New[uint64](),

		variants: &variants{},
	}
}

// Len returns the number of resources.
func (t *Set) Len() int { return t.byName.Len() }

// Prerequisites separates the extension configurations that a client with the set needs before the
// others: new ones, and shards of API keys that come with their filter. A client that reconnects
// counts as having those shards, but may lack them or hold deleted keys in them.
func (t *Set) Prerequisites(up []*Resource) (first, rest []*Resource) {
	first, known := t.Partition(up)
	withFilter := slices.ContainsFunc(known, func(r *Resource) bool { return r.Name == wire.KeyFilter })
	for _, r := range known {
		if withFilter && strings.HasPrefix(r.Name, wire.KeyShardPrefix) {
			first = append(first, r)
		} else {
			rest = append(rest, r)
		}
	}
	return first, rest
}

// Partition separates the resources whose names the set lacks from the others.
func (t *Set) Partition(up []*Resource) (added, known []*Resource) {
	for _, r := range up {
		if _, ok := t.Get(r.Name); ok {
			known = append(known, r)
		} else {
			added = append(added, r)
		}
	}
	return added, known
}

// Get returns the resource of a name.
func (t *Set) Get(name string) (*Resource, bool) { return t.Find([]byte(name)) }

// Find is Get for a name in bytes.
func (t *Set) Find(name []byte) (*Resource, bool) {
	r, ok := t.byName.Get(name)
	if !ok && t.template != nil {
		return t.template(string(name), t.version.Epoch)
	}
	return r, ok
}

// All yields the resources in the order of their names.
func (t *Set) All() iter.Seq[*Resource] {
	return func(yield func(*Resource) bool) {
		it := t.byName.Root().Iterator()
		for _, r, ok := it.Next(); ok; _, r, ok = it.Next() {
			if !yield(r) {
				return
			}
		}
	}
}

// Under yields the resources whose names begin with the prefix, in order.
func (t *Set) Under(prefix string) iter.Seq[*Resource] {
	return func(yield func(*Resource) bool) {
		it := t.byName.Root().Iterator()
		it.SeekPrefix([]byte(prefix))
		for _, r, ok := it.Next(); ok; _, r, ok = it.Next() {
			if !yield(r) {
				return
			}
		}
	}
}

// Version returns the version of the last change of any of the resources.
func (t *Set) Version() wire.Version { return t.version }

// String returns `<epoch>.<revision>.<content>` of the whole set: the version of
// state-of-the-world responses. It depends on the resources and the revision only.
func (t *Set) String() string {
	b := t.version.Append(make([]byte, 0, 48))
	b = append(b, '.')
	b = base64.RawURLEncoding.AppendEncode(b, t.digest.Bytes()[:wire.ContentLen*6/8])
	return string(b) + string(t.mark)
}

// Is reports whether a version, from String here or on another server, means the same
// resources. The revision does not matter: a relay that missed some gives the set a later
// one than a server does.
func (t *Set) Is(version []byte) bool {
	_, content, _ := wire.ParseVersion(version)
	_, own, _ := wire.ParseVersion(t.String())
	return string(content) == own
}

// Digest returns the digest of the resources.
func (t *Set) Digest() wire.Digest { return t.digest }

// ChangedSince yields each name that changed after a revision of the set's lineage, in the
// order of the changes, with its resource or nil if it was removed. It costs O(changed), or
// O(set) for a revision before the set's first. ok is false when the set does not remember
// all removals since; use Changes then.
func (t *Set) ChangedSince(rev uint64) (seq iter.Seq2[string, *Resource], ok bool) {
	if rev < t.floor {
		return nil, false
	}
	return func(yield func(string, *Resource) bool) {
		for _, c := range t.changesFrom(rev + 1) {
			if !yield(c.name, c.resource) {
				return
			}
		}
	}, true
}

// changesFrom yields the last change of each name with its revision, in order, from a revision on.
func (t *Set) changesFrom(rev uint64) iter.Seq2[uint64, change] {
	return func(yield func(uint64, change) bool) {
		omitted := rev <= t.first
		it := t.byRev.Root().Iterator()
		it.SeekLowerBound(revKey(rev, ""))
		for {
			key, c, ok := it.Next()
			if omitted && (!ok || revOf(key) >= t.first) {
				omitted = false
				for r := range t.All() {
					if r.Rev == t.first && !yield(r.Rev, change{r.Name, r}) {
						return
					}
				}
			}
			if !ok || !yield(revOf(key), c) {
				return
			}
		}
	}
}

// Changes yields each name that differs from an earlier set, with its resource or nil if it
// was removed; from nil, every resource. It is a range read if t remembers that far back,
// and else compares the sets by name.
func (t *Set) Changes(from *Set) iter.Seq2[string, *Resource] {
	switch {
	case from == t || from != nil && from.lineage == t.lineage && from.version == t.version:
		return func(func(string, *Resource) bool) {}
	case from == nil:
		return func(yield func(string, *Resource) bool) {
			for r := range t.All() {
				if !yield(r.Name, r) {
					return
				}
			}
		}
	}
	if from.ranges(t) {
		return func(yield func(string, *Resource) bool) {
			for _, c := range t.changesFrom(from.version.Revision + 1) {
				if !from.hasFollower(c.resource) && !yield(c.name, c.resource) {
					return
				}
			}
		}
	}
	if from.lineage == t.lineage {
		return t.compare(from)
	}
	return func(yield func(string, *Resource) bool) {
		for _, c := range t.crossing(from) {
			if !yield(c.name, c.resource) {
				return
			}
		}
	}
}

// hasFollower reports whether r, which may be nil, has a new revision only because the resource that it follows has.
func (t *Set) hasFollower(r *Resource) bool {
	if r == nil || !r.follows {
		return false
	}
	before, _ := t.Get(r.Name)
	return r.SameContent(before)
}

// ranges reports whether the changes from t to a later set are a range read.
func (t *Set) ranges(to *Set) bool {
	return t.lineage == to.lineage && t.version.Revision >= to.floor
}

// Same reports whether both are the same set of the same lineage.
func (t *Set) Same(o *Set) bool {
	return t == o || t != nil && o != nil && t.lineage == o.lineage && t.version == o.version
}

// compare merges the two sets in the order of names: O(both).
func (t *Set) compare(from *Set) iter.Seq2[string, *Resource] {
	return func(yield func(string, *Resource) bool) {
		old, now := from.byName.Root().Iterator(), t.byName.Root().Iterator()
		_, a, aok := old.Next()
		_, b, bok := now.Next()
		for aok || bok {
			switch order := compareNames(a, b, aok, bok); {
			case order < 0:
				if !yield(a.Name, nil) {
					return
				}
				_, a, aok = old.Next()
			case order > 0:
				if !yield(b.Name, b) {
					return
				}
				_, b, bok = now.Next()
			default:
				if !a.SameContent(b) && !yield(b.Name, b) {
					return
				}
				_, a, aok = old.Next()
				_, b, bok = now.Next()
			}
		}
	}
}

func compareNames(a, b *Resource, aok, bok bool) int {
	switch {
	case !aok:
		return 1
	case !bok:
		return -1
	}
	return strings.Compare(a.Name, b.Name)
}

// Holds returns the revision at which a client is that has the tallied resources: that of
// the set or of one of its last predecessors. ok is false when there is none.
func (t *Set) Holds(c Tally) (rev uint64, ok bool) {
	if c.n == t.Len() && c.fingerprint == t.fingerprint && c.names == t.names {
		return t.version.Revision, true
	}
	for i := len(t.past) - 1; i >= 0; i-- {
		p := t.past[i]
		if p.n == c.n && p.fingerprint == c.fingerprint && p.names == c.names && p.rev >= t.floor {
			return p.rev, true
		}
	}
	return 0, false
}

// rebase returns the set in another lineage, where everything changed at v.
func (t *Set) rebase(l *lineage, v wire.Version) *Set {
	empty := newSet(l, v.Epoch)
	empty.template = t.template
	e := empty.edit(v)
	for r := range t.All() {
		e.put(r.at(v.Revision))
	}
	if s := e.commit(empty); s != nil {
		return s
	}
	return empty
}

// revOf returns the revision in a key of byRev.
func revOf(key []byte) uint64 { return binary.BigEndian.Uint64(key) }

// revKey returns the key of a change in byRev.
func revKey(rev uint64, name string) []byte {
	k := make([]byte, 8, 8+len(name))
	binary.BigEndian.PutUint64(k, rev)
	return append(k, name...)
}

// edit builds the next version of a set. Its methods are O(log n).
type edit struct {
	set       *Set
	to        wire.Version
	byName    *radix.Txn[*Resource]
	byRev     *radix.Txn[change]
	gone      *radix.Txn[uint64]
	dirty     bool
	versioned bool // some resource has the edit's version
}

func (t *Set) edit(to wire.Version) *edit {
	next := *t
	next.variants = &variants{}
	return &edit{set: &next, to: to, byName: t.byName.Txn(), byRev: t.byRev.Txn(), gone: t.gone.Txn()}
}

// put adds or replaces a resource whose Rev is the edit's revision.
func (e *edit) put(r *Resource) {
	key := []byte(r.Name)
	if before, ok := e.byName.Get(key); ok {
		if before.view == r.view && before.SameContent(r) && bytes.Equal(before.Body, r.Body) {
			if !r.versionGiven || before.Version == r.Version {
				return
			}
			// Upstream bumped its version.
			if r.unbumped = before; before.unbumped != nil {
				r.unbumped = before.unbumped
			}
		}
		e.forget(before)
	} else if rev, ok := e.gone.Delete(key); ok {
		e.byRev.Delete(revKey(rev, r.Name))
	}
	e.insert(r)
}

// insert adds a resource that changes at the edit's revision.
func (e *edit) insert(r *Resource) {
	e.index(r, e.to.Revision)
	e.dirty, e.versioned = true, true
}

// index adds a resource that the indexes do not have, as changed at a revision.
func (e *edit) index(r *Resource, rev uint64) {
	e.byName.Insert([]byte(r.Name), r)
	e.set.hadParts = e.set.hadParts || strings.Contains(r.Name, wire.CatchAllPartPrefix) // relayed names have it further back
	if !e.set.filled {
		e.set.first, e.set.filled = r.Rev, true
	}
	if r.Rev != e.set.first {
		e.byRev.Insert(revKey(rev, r.Name), change{r.Name, r})
	}
	e.set.fingerprint += r.fingerprint
	e.set.names += nameFingerprintOf(r.Name)
	e.set.digest.Add(r.digest)
}

// bumpCandidates is the number of resources among which bump chooses.
const bumpCandidates = 16

// bump gives one resource the edit's version if the edit only removes: a client must show
// that it is past the removals, or a server that is behind could bring the resources back.
// It prefers a resource of the view itself, which no other view has. See DESIGN.md.
func (e *edit) bump(view compile.View) *Resource {
	if !e.dirty || e.versioned {
		return nil
	}
	var least *Resource
	it := e.byName.Root().Iterator()
	_, r, ok := it.Next()
	for n := 0; ok && n < bumpCandidates; n++ {
		own := r.view == view
		// Of a divided catch-all, Envoys would get all for the head, and nothing for a part.
		divided := e.set.hadParts && wire.InCatchAll(r.TypeURL, r.Name)
		if !divided && len(r.content) == wire.ContentLen && (least == nil || own && least.view != view ||
			own == (least.view == view) && len(r.Body) < len(least.Body)) {
			least = r
		}
		_, r, ok = it.Next()
	}
	if least == nil {
		return nil
	}
	version := string(append(e.to.Append(nil), '.')) + least.content
	e.forget(least)
	r = newResource(least.TypeURL, least.Name, version, e.to, least.Body, least.Origins, least.view)
	if r.unbumped = least; least.unbumped != nil {
		r.unbumped = least.unbumped
	}
	e.insert(r)
	return r
}

// adopt takes over the version that a resource got in another view.
func (e *edit) adopt(r *Resource) {
	if before, ok := e.byName.Get([]byte(r.Name)); ok && before.view == r.view && before.Version != r.Version {
		e.forget(before)
		e.insert(r)
	}
}

func (e *edit) remove(name string) {
	before, ok := e.byName.Delete([]byte(name))
	if !ok {
		return
	}
	e.forget(before)
	e.gone.Insert([]byte(name), e.to.Revision)
	e.byRev.Insert(revKey(e.to.Revision, name), change{name: name})
	e.dirty = true
}

// forget removes a resource from all indexes except byName.
func (e *edit) forget(r *Resource) {
	e.byRev.Delete(revKey(r.Rev, r.Name))
	e.set.fingerprint -= r.fingerprint
	e.set.names -= nameFingerprintOf(r.Name)
	e.set.digest.Sub(r.digest)
}

// commit returns the edited set, or nil when nothing changed.
func (e *edit) commit(before *Set) *Set {
	if !e.dirty {
		return nil
	}
	s := e.set
	s.version = e.to
	s.byName, s.gone = e.byName.Commit(), e.gone.Commit()
	if s.gone.Len() > max(minTombstones, s.byName.Len()) {
		e.compact()
		s.gone = e.gone.Commit()
	}
	s.byRev = e.byRev.Commit()
	if before.version == e.to { // of a rebase: the set before was never published
		s.past = nil
		return s
	}
	past, limit := before.past, maxPast
	if s.history > 0 {
		limit = s.history
	}
	if len(past) >= limit {
		past = past[len(past)-limit+1:]
	}
	s.past = append(past[:len(past):len(past)], pastSet{before.version.Revision, before.Len(), before.fingerprint, before.names, before.digest})
	return s
}

// compact drops the older half of the tombstones.
func (e *edit) compact() {
	drop := e.set.gone.Len() / 2
	var keys [][]byte
	var names []string
	it := e.byRev.Root().Iterator()
	for k, c, ok := it.Next(); ok && len(keys) < drop; k, c, ok = it.Next() {
		if c.resource == nil {
			keys, names = append(keys, k), append(names, c.name)
			e.set.floor = binary.BigEndian.Uint64(k)
		}
	}
	for i, k := range keys {
		e.byRev.Delete(k)
		e.gone.Delete([]byte(names[i]))
	}
}
