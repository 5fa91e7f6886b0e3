package snapshot

import (
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/wire"
)

// limitsVariant is the key of the result of withUnshardedLimits.
type limitsVariant struct{}

// withUnshardedLimits adds to a set of extension configs those of [compile.UnshardedLimits]. Only an Envoy with
// a filter chain of a lower level subscribes to them. They change at the revisions of the shards.
func (t *Set) withUnshardedLimits() *Set {
	return t.variants.get(limitsVariant{}, func() *Set {
		var shards [][]byte
		var rev uint64
		for r := range t.Under(wire.LimitShardPrefix) {
			shards, rev = append(shards, r.Body), max(rev, r.Rev)
		}
		if shards == nil {
			return t
		}
		e := t.edit(t.version)
		for _, r := range compile.UnshardedLimits(shards) {
			if _, taken := t.Get(r.Name); taken { // by a raw resource
				continue
			}
			if gone, was := e.gone.Delete([]byte(r.Name)); was {
				e.byRev.Delete(revKey(gone, r.Name))
				rev = max(rev, gone)
			}
			e.index(newResource(r.TypeURL, r.Name, "", wire.NewVersion(t.version.Epoch, rev), r.Body, nil, compile.ViewAll), rev)
		}
		e.set.byName, e.set.byRev, e.set.gone, e.set.past = e.byName.Commit(), e.byRev.Commit(), e.gone.Commit(), nil
		return e.set
	})
}
