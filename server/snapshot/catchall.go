package snapshot

import (
	"crypto/sha256"
	"encoding/base64"
	"iter"
	"slices"
	"sync"

	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// This file joins the parts of the catch-all for clients that need one virtual host. See "The undivided catch-all" in DESIGN.md.

// undividedVariant is the key of the result of undivided.
type undividedVariant struct{}

// undivided returns a set of virtual hosts in which the catch-all is one resource. It costs O(parts), and
// O(catch-all) if that has changed.
func (t *Set) undivided() *Set {
	if !t.hadParts {
		return t
	}
	return t.variants.get(undividedVariant{}, func() *Set {
		e := t.edit(t.version)
		e.erase(t, wire.CatchAllPartPrefix)
		if j := t.joinedCatchAll(); j != nil {
			e.forget(j.head)
			e.index(j.resource(), j.head.Rev)
		}
		e.dirty = true
		return e.commit(t)
	})
}

// erase takes the resources of a set under a prefix out of its edit, as if it never had them.
func (e *edit) erase(from *Set, prefix string) {
	for r := range from.Under(prefix) {
		e.byName.Delete([]byte(r.Name))
		e.forget(r)
	}
	from.gone.Root().WalkPrefix([]byte(prefix), func(name []byte, rev uint64) bool {
		e.gone.Delete(name)
		e.byRev.Delete(revKey(rev, string(name)))
		return false
	})
}

// joined is the undivided form of a head and its parts. Its functions compute their result once.
type joined struct {
	head *Resource
	// resource has the revision of the head, and content is the content part of its version.
	resource func() *Resource
	content  func() string
	// pieces are those of the body, in order.
	pieces iter.Seq[[]byte]
}

// joinedCatchAll returns nil unless the catch-all of a set of virtual hosts is divided. The head keeps the result,
// because it changes with each of its parts.
func (t *Set) joinedCatchAll() *joined {
	head, found := t.Get(wire.CatchAll)
	if !t.hadParts || !found {
		return nil
	}
	if j := head.joined.Load(); j != nil {
		return j
	}
	start, _, sealed := wire.CutSeal(head.Body)
	if !sealed {
		return nil
	}
	parts := slices.Values(slices.Collect(t.Under(wire.CatchAllPartPrefix))) // the head must not keep the set in memory
	j := &joined{head: head, pieces: func(yield func([]byte) bool) {
		if yield(start) {
			bodiesOf(parts)(yield)
		}
	}}
	j.resource = sync.OnceValue(func() *Resource {
		at, _ := head.At()
		u := Upsert{Body: slices.Concat(slices.Collect(j.pieces)...), Origins: originsOf(parts), View: head.view, Shared: true}
		u.TypeURL, u.Name = head.TypeURL, head.Name
		r := encodeResource(u, at)
		r.Rev, r.unbumped = head.Rev, head.unbumped
		return r
	})
	j.content = sync.OnceValue(func() string {
		h := sha256.New()
		for piece := range j.pieces {
			_, _ = h.Write(piece) // a hash never fails
		}
		return base64.RawURLEncoding.EncodeToString(h.Sum(nil))[:wire.ContentLen]
	})
	head.joined.CompareAndSwap(nil, j)
	return head.joined.Load()
}

// originsOf returns the origins of all resources, each once.
func originsOf(resources iter.Seq[*Resource]) (origins []resource.Key) {
	seen := map[resource.Key]bool{}
	for r := range resources {
		for _, key := range r.Origins {
			if !seen[key] {
				seen[key], origins = true, append(origins, key)
			}
		}
	}
	return origins
}
