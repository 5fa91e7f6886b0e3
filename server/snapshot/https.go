package snapshot

import (
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/wire"
)

// httpsVariant is the key of the result of withHTTPS.
type httpsVariant struct{ internal bool }

// withHTTPS returns the set of listeners for Envoys, with or without [wire.InternalTLSCluster] in their
// bootstrap. The internal listener changes and disappears at the revisions of https.
func (t *Set) withHTTPS(hasInternal bool) *Set {
	if _, taken := t.Get(wire.InternalTLS); taken { // by a raw resource, at level 2
		hasInternal = false
	}
	https, found := t.Get(compile.ListenerHTTPS)
	rev, gone := t.gone.Get([]byte(compile.ListenerHTTPS))
	if !found && (!gone || !hasInternal) {
		return t
	}
	return t.variants.get(httpsVariant{hasInternal}, func() *Set {
		var internal []byte
		s := t.derive(t.version, func(r *Resource) ([]byte, uint64) {
			if r.Name != compile.ListenerHTTPS {
				return r.Body, r.Rev
			}
			outer, inner, err := compile.HTTPSForEnvoy(r.Body, hasInternal)
			if err != nil {
				return r.Body, r.Rev // a raw resource, for the data plane to judge
			}
			internal = inner
			return outer, r.Rev
		})
		if !hasInternal {
			return s
		}
		if found {
			rev = https.Rev
		}
		e := s.edit(t.version)
		if before, was := e.gone.Delete([]byte(wire.InternalTLS)); was {
			e.byRev.Delete(revKey(before, wire.InternalTLS))
			rev = max(rev, before)
		}
		if internal != nil {
			r := newResource(wire.ListenerType, wire.InternalTLS, "", wire.NewVersion(t.version.Epoch, rev), internal, https.Origins, https.view)
			r.follows = true
			e.index(r, rev)
		} else {
			e.gone.Insert([]byte(wire.InternalTLS), rev)
			e.byRev.Insert(revKey(rev, wire.InternalTLS), change{name: wire.InternalTLS})
		}
		e.set.byName, e.set.byRev, e.set.gone = e.byName.Commit(), e.byRev.Commit(), e.gone.Commit()
		return e.set
	})
}
