package snapshot

import (
	"sync"

	"github.com/musterhq/muster/server/compile"
)

// convertedVariant is the key of the result of convertedForEnvoy.
type convertedVariant struct{}

// conversion returns the body of a resource for Envoys, and whether it differs. Each type has at most one.
type conversion func(body []byte) ([]byte, bool)

// convertedSet is the newest set of one type that a lineage has converted. The next is derived from it.
type convertedSet struct {
	mu        sync.Mutex
	set       *Set // nil before the first
	converted int  // how many of its resources differ from the compiled ones
}

// withIndexedRoutes returns the set of virtual hosts for Envoys.
func (t *Set) withIndexedRoutes() *Set {
	return t.convertedForEnvoy(&t.lineage.hosts, compile.VirtualHostForEnvoy)
}

// withEnvoysClusters returns the set of clusters for Envoys.
func (t *Set) withEnvoysClusters() *Set {
	return t.convertedForEnvoy(&t.lineage.clusters, compile.ClusterForEnvoy)
}

// convertedForEnvoy returns the set with each resource converted, or t if none differs. It costs O(changes since the
// last result), and O(set) for the first of a lineage or an older set than the last.
func (t *Set) convertedForEnvoy(last *convertedSet, convert conversion) *Set {
	return t.variants.get(convertedVariant{}, func() *Set {
		last.mu.Lock()
		defer last.mu.Unlock()
		var set *Set
		var converted int
		if last.set != nil && last.set.version.Less(t.version) && last.set.ranges(t) {
			set, converted = t.convertChanges(last.set, last.converted, convert)
		} else {
			set, converted = t.convertAll(convert)
		}
		if converted == 0 {
			set = t
		}
		if last.set == nil || last.set.version.Less(t.version) {
			last.set, last.converted = set, converted
		}
		return set
	})
}

// convertAll derives the set for Envoys from t alone. It returns how many resources differ.
func (t *Set) convertAll(convert conversion) (_ *Set, converted int) {
	e := t.edit(t.version)
	for r := range t.All() {
		if own := r.convertedBy(convert); own != r {
			e.forget(r)
			e.index(own, own.Rev)
			converted++
		}
	}
	e.dirty = true
	return e.commit(t), converted
}

// convertChanges is convertAll for the successor of a set that has been derived, in which so many resources differ.
func (t *Set) convertChanges(before *Set, converted int, convert conversion) (*Set, int) {
	e := before.edit(t.version)
	for rev, c := range t.changesFrom(before.version.Revision + 1) {
		key := []byte(c.name)
		if old, ok := e.byName.Delete(key); ok {
			e.forget(old)
			if old.compiled != nil {
				converted--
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
		r := c.resource.convertedBy(convert)
		e.index(r, rev)
		if r.compiled != nil {
			converted++
		}
	}
	e.dirty = true
	return e.commit(before), converted
}

// convertedBy returns a resource as Envoys get it. Its version shows the same revision.
func (r *Resource) convertedBy(convert conversion) *Resource {
	if own := r.converted.Load(); own != nil {
		return own
	}
	body, changed := convert(r.Body)
	if !changed {
		return r
	}
	at, _ := r.At() // zero, and so older than any, if the upstream has no revisions
	own := newResource(r.TypeURL, r.Name, "", at, body, r.Origins, r.view)
	own.Rev, own.unbumped, own.compiled = r.Rev, r.unbumped, r.Body
	r.converted.Store(own)
	return own
}
