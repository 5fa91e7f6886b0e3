package snapshot

import (
	"github.com/musterhq/muster/internal/release"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/wire"
)

// Release 0.7 compiles no shards of limits for groups that have not been raised, and Envoys drain those chains during the upgrade.
const _ = uint(8 - release.Current)

// limitsVariant is the key of the result of withUnshardedLimits.
type limitsVariant struct{}

// ShardsLimits reports whether the snapshot spreads local limits over shards.
func (s *Snapshot) ShardsLimits() bool {
	_, found := s.Set(wire.ExtensionConfigType, View{}).Get(wire.AllLimits)
	return found
}

// withUnshardedLimits adds the missing ones of [compile.UnshardedLimits] to a set of extension configs, if the Envoy has
// filter chains of the other kind. That takes time in proportion to all limits, for each change of the set.
func (t *Set) withUnshardedLimits(view View) *Set {
	if _, sharded := t.Get(wire.AllLimits); (sharded && !view.UnshardedChains) || (!sharded && !view.ShardedChains) {
		return t
	}
	return t.variants.get(limitsVariant{}, func() *Set {
		var limits [][]byte
		var rev uint64
		for _, prefix := range []string{wire.LimitShardPrefix, wire.LimitFilter} {
			for r := range t.Under(prefix) {
				limits, rev = append(limits, r.Body), max(rev, r.Rev)
			}
		}
		if limits == nil {
			return t
		}
		e := t.edit(t.version)
		for _, r := range compile.UnshardedLimits(limits) {
			if _, taken := t.Get(r.Name); taken { // by the compiler, or by a raw resource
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
