package snapshot

import (
	"sync"

	"github.com/musterhq/muster/server/compile"
)

// indexedVariant is the key of the result of withIndexedRoutes.
type indexedVariant struct{}

// indexedHosts is the newest set of virtual hosts that a lineage has derived for Envoys. The next is derived from it.
type indexedHosts struct {
	mu      sync.Mutex
	set     *Set // nil before the first
	indexed int  // how many of its resources differ from the compiled ones
}

// withIndexedRoutes returns the set of virtual hosts for Envoys, or t if none has an index. It costs O(changes since the
// last result), and O(set) for the first of a lineage or an older set than the last.
func (t *Set) withIndexedRoutes() *Set {
	return t.variants.get(indexedVariant{}, func() *Set {
		last := &t.lineage.hosts
		last.mu.Lock()
		defer last.mu.Unlock()
		var set *Set
		var indexed int
		if last.set != nil && last.set.version.Less(t.version) && last.set.ranges(t) {
			set, indexed = t.indexChanges(last.set, last.indexed)
		} else {
			set, indexed = t.indexAll()
		}
		if indexed == 0 {
			set = t
		}
		if last.set == nil || last.set.version.Less(t.version) {
			last.set, last.indexed = set, indexed
		}
		return set
	})
}

// indexAll derives the set for Envoys from t alone. It returns how many virtual hosts have an index.
func (t *Set) indexAll() (_ *Set, indexed int) {
	e := t.edit(t.version)
	for r := range t.All() {
		if own := r.withIndexedRoutes(); own != r {
			e.forget(r)
			e.index(own, own.Rev)
			indexed++
		}
	}
	e.dirty = true
	return e.commit(t), indexed
}

// indexChanges is indexAll for the successor of a set that has been derived, with so many indexes.
func (t *Set) indexChanges(before *Set, indexed int) (*Set, int) {
	e := before.edit(t.version)
	for rev, c := range t.changesFrom(before.version.Revision + 1) {
		key := []byte(c.name)
		if old, ok := e.byName.Delete(key); ok {
			e.forget(old)
			if old.unindexed != nil {
				indexed--
			}
		} else if gone, ok := e.gone.Delete(key); ok {
			e.byRev.Delete(revKey(gone, c.name))
		}
		if c.resource == nil {
			// Also for a name that before lacks: a client may have it from a set in between.
			e.gone.Insert(key, rev)
			e.byRev.Insert(revKey(rev, c.name), c)
			continue
		}
		r := c.resource.withIndexedRoutes()
		e.index(r, rev)
		if r.unindexed != nil {
			indexed++
		}
	}
	e.dirty = true
	return e.commit(before), indexed
}

// withIndexedRoutes returns a virtual host as Envoys get it. Its version shows the same revision.
func (r *Resource) withIndexedRoutes() *Resource {
	if own := r.indexed.Load(); own != nil {
		return own
	}
	body, changed := compile.VirtualHostForEnvoy(r.Body)
	if !changed {
		return r
	}
	at, _ := r.At() // zero, and so older than any, if the upstream has no revisions
	own := newResource(r.TypeURL, r.Name, "", at, body, r.Origins, r.view)
	own.Rev, own.unbumped, own.unindexed = r.Rev, r.unbumped, r.Body
	r.indexed.Store(own)
	return own
}
