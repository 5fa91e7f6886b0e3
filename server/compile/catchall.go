package compile

import (
	"bytes"
	"encoding/hex"
	"hash/crc32"
	"maps"
	"slices"

	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// This file builds the catch-all virtual host, whole or as a head and parts. See "The catch-all in parts" in DESIGN.md.

const (
	// maxUndivided is the most placements that the catch-all has without parts.
	maxUndivided = 64
	// partLength is the mean number of placements in a part.
	partLength = 16
)

func catchAllKey() Key { return Key{wire.VirtualHostType, CatchAll} }

// partKey returns the key of the part that begins at a key of tree.catchAll; the first part begins at the empty key.
// Names sort as the keys do.
func partKey(start []byte) Key {
	return Key{wire.VirtualHostType, wire.CatchAllPartPrefix + hex.EncodeToString(start)}
}

func (r *Resource) isPart() bool {
	return r.TypeURL == wire.VirtualHostType && wire.IsCatchAllPart(r.Name)
}

// beginsPart reports whether a part begins at a key of tree.catchAll. That depends on no other key, so a change moves no other part's bounds.
func beginsPart(key []byte) bool { return crc32.ChecksumIEEE(key)%partLength == 0 }

func (t tree) isDivided() bool { return t.catchAll.Len() > maxUndivided }

// compileCatchAll builds what differs in the catch-all after edits of some keys of tree.catchAll.
func (t *txn) compileCatchAll(edited [][]byte, common commonRoutes) {
	var head Resource
	if t.after.isDivided() {
		head = t.compileDivided(t.editedParts(edited), common)
	} else {
		for _, part := range t.from.catchAllParts() {
			t.drop(part.Key)
		}
		head = t.after.undividedHost(common)
	}
	head.Key, head.View = catchAllKey(), ViewDelta
	t.put(head)
}

// editedParts returns the keys at which those parts begin, or began, that may differ.
func (t *txn) editedParts(edited [][]byte) []string {
	if !t.from.tree.isDivided() {
		return t.after.allParts()
	}
	if t.keepsSlashes != t.from.keepsSlashes { // it changes the 404
		last, _, _ := t.after.catchAll.Root().Maximum()
		edited = append(edited, last)
	}
	starts, prefix := map[string]bool{}, outKey(partKey(nil))
	for _, key := range edited {
		if beginsPart(key) {
			starts[string(key)] = true
		}
		// The part before holds the key, or grows or shrinks because another begins there.
		before, _ := t.from.out.Root().Before(outKey(partKey(key)))
		if name, isPart := bytes.CutPrefix(before, prefix); isPart {
			start, _ := hex.DecodeString(string(name)) // partKey has encoded it
			starts[string(start)] = true
		} else {
			starts[""] = true
		}
	}
	return slices.Sorted(maps.Keys(starts))
}

// allParts returns the keys at which parts may begin.
func (t tree) allParts() []string {
	starts := []string{""}
	t.catchAll.Root().Walk(func(key []byte, _ *placement) bool {
		if beginsPart(key) {
			starts = append(starts, string(key))
		}
		return false
	})
	return starts
}

// compileDivided builds or removes the parts that begin at some keys, and returns the head.
func (t *txn) compileDivided(starts []string, common commonRoutes) Resource {
	var head Resource
	var digest wire.Digest
	if before := t.from.effective(catchAllKey()); before != nil {
		_, digest, _ = wire.CutSeal(before.Body)
		head.parts = before.parts
	}
	for _, start := range starts {
		key := partKey([]byte(start))
		if before, found := t.out.Get(outKey(key)); found {
			digest.Sub(wire.PartDigest(key.Name, before.Body))
			head.parts -= len(before.Body)
		}
		part, exists := t.after.part([]byte(start), common.notFound)
		if !exists {
			t.drop(key)
			continue
		}
		part.Key, part.View = key, ViewDelta
		digest.Add(wire.PartDigest(key.Name, part.Body))
		head.parts += len(part.Body)
		t.put(part)
	}
	head.Body = wire.SealHead(newVirtualHost(CatchAll, commonRoutes{first: common.first}, 0, 0, "*").body, digest)
	return head
}

// part builds the part that begins at a key, if there is one. The last ends with notFound.
func (t tree) part(start, notFound []byte) (_ Resource, exists bool) {
	if _, found := t.catchAll.Get(start); !found && len(start) > 0 {
		return Resource{}, false
	}
	var places []*placement
	it := t.catchAll.Root().Iterator()
	it.SeekLowerBound(start)
	for key, p, ok := it.Next(); ok; key, p, ok = it.Next() {
		if beginsPart(key) && !bytes.Equal(key, start) {
			notFound = nil
			break
		}
		places = append(places, p)
	}
	return openHost("", commonRoutes{notFound: notFound}, places), len(places) > 0
}

// undividedHost builds the virtual host for everything that no node takes.
func (t tree) undividedHost(common commonRoutes) Resource {
	places := make([]*placement, 0, t.catchAll.Len())
	t.catchAll.Root().Walk(func(_ []byte, p *placement) bool {
		places = append(places, p)
		return false
	})
	return openHost(CatchAll, common, places, "*")
}

// openHost builds a virtual host from placements in the order of tree.catchAll.
func openHost(name string, common commonRoutes, places []*placement, domains ...string) Resource {
	var size int
	for _, p := range places {
		size += max(len(p.body), len(p.open)) + 8
	}
	v := newVirtualHost(name, common, size, len(places), domains...)
	var at tier
	for _, p := range places {
		if p.tier != at {
			v.shadow.forget()
			at = p.tier
		}
		if p.open != nil {
			v.add(p, p.open)
		} else {
			v.add(p, p.body)
		}
	}
	if at != "" {
		v.shadow.forget()
	}
	return v.finish()
}

// catchAllParts returns the parts of the catch-all in order.
func (c *Compiled) catchAllParts() (parts []*Resource) {
	c.out.Root().WalkPrefix(outKey(partKey(nil)), func(_ []byte, r *Resource) bool {
		parts = append(parts, r)
		return false
	})
	return parts
}

// CatchAllSize returns the bytes of the undivided catch-all. c may be nil.
func (c *Compiled) CatchAllSize() int {
	if c == nil {
		return 0
	}
	return c.effective(catchAllKey()).undividedSize()
}

// originsOfParts returns those of the parts that the transaction has built, or else of the first part.
func (t *txn) originsOfParts() (origins []resource.Key) {
	for _, key := range slices.SortedFunc(maps.Keys(t.touched), compareKeys) {
		if r := t.touched[key]; r != nil && r.isPart() {
			origins = append(origins, r.Origins...)
		}
	}
	t.out.Root().WalkPrefix(outKey(partKey(nil)), func(_ []byte, r *Resource) bool {
		origins = append(origins, r.Origins...)
		return true
	})
	return origins
}
