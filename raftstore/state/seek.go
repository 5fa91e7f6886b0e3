package state

import (
	"bytes"
	"iter"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// After yields the resources of a kind whose ids follow an id, which need not exist, by id. It does not visit the
// others. With a parent it yields only the routes or stream routes of that service, or the credentials of that consumer.
func (v View) After(kind musterv1.Kind, parent, id string) iter.Seq[*Entry] {
	// The key of a resource is ids and its id. Those that are wanted have the prefix.
	tree, ids := v.entries, entryKey(resource.Key{Kind: kind})
	prefix := ids
	switch {
	case parent == "":
	case kind == musterv1.Kind_KIND_CREDENTIAL:
		prefix = entryKey(resource.CredentialKey(parent, ""))
	case kind == musterv1.Kind_KIND_ROUTE, kind == musterv1.Kind_KIND_STREAM_ROUTE:
		tree, ids = v.members, memberPrefix(kind, parent)
		prefix = ids
	default:
		tree = nil
	}
	return func(yield func(*Entry) bool) {
		if tree == nil {
			return
		}
		it := tree.Root().Iterator()
		it.SeekLowerBound([]byte(max(string(prefix), string(ids)+id+"\x00")))
		for {
			if key, e, found := it.Next(); !found || !bytes.HasPrefix(key, prefix) || !yield(e) {
				return
			}
		}
	}
}
