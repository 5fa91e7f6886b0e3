package snapshot

import (
	"slices"

	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/wire"
)

// httpsVariant is the key of the result of withHTTPS. Its field is View.InternalTLS.
type httpsVariant struct{ internal bool }

// withHTTPS returns the set of listeners for Envoys. An internal listener changes and disappears at the revisions
// of the listener that leads to it.
func (t *Set) withHTTPS(v httpsVariant) *Set {
	return t.variants.get(v, func() *Set {
		internal := map[string][]byte{} // by the outer listener
		s := t.derive(t.version, func(r *Resource) ([]byte, uint64) {
			outer, inner, err := t.listenerForEnvoy(r, v)
			if err != nil {
				return r.Body, r.Rev // a raw resource, for the data plane to judge
			}
			internal[r.Name] = inner
			return compile.WithOnlyProxyPeers(outer), r.Rev
		})
		e := s.edit(t.version)
		for rev, c := range t.changesFrom(0) {
			if name := t.internalListenerOf(c.name, v); name != "" {
				e.follow(name, internal[c.name], c.resource, rev)
			}
		}
		e.set.byName, e.set.byRev, e.set.gone = e.byName.Commit(), e.byRev.Commit(), e.gone.Commit()
		return e.set
	})
}

// internalListenerOf returns the name that a listener's internal listener would have in a variant, "" for none.
func (t *Set) internalListenerOf(listener string, v httpsVariant) string {
	name := compile.InternalListenerOf(listener)
	if _, taken := t.Get(name); taken { // by a raw resource, in a cache from before the name was reserved
		return ""
	}
	if v.internal {
		return name
	}
	return ""
}

func (t *Set) listenerForEnvoy(r *Resource, v httpsVariant) (outer, internal []byte, err error) {
	body := compile.RefusingNTLM(r.Body)
	if compile.InternalListenerOf(r.Name) == "" {
		return body, nil, nil
	}
	if t.internalListenerOf(r.Name, v) != "" {
		return compile.SharedForEnvoy(body)
	}
	outer, err = compile.HTTPSForEnvoy(body)
	return outer, nil, err
}

// follow adds an internal listener at the revision of its outer one, or without a body its removal.
func (e *edit) follow(name string, body []byte, outer *Resource, rev uint64) {
	if before, was := e.gone.Delete([]byte(name)); was {
		e.byRev.Delete(revKey(before, name))
		rev = max(rev, before)
	}
	if body == nil {
		e.gone.Insert([]byte(name), rev)
		e.byRev.Insert(revKey(rev, name), change{name: name})
		return
	}
	r := newResource(wire.ListenerType, name, "", wire.NewVersion(e.to.Epoch, rev), body, outer.Origins, outer.view)
	r.follows = true
	e.index(r, rev)
}

// internalFirst returns the resources of a response in the order in which Envoy must apply them, which it does one by one. An
// internal listener that receives handshakes precedes the listener that leads to it, because the earlier form would lose a client's certificate.
// One of the earlier form follows, by its name, for the same reason.
func internalFirst(typeURL string, resources []*Resource) []*Resource {
	if typeURL != wire.ListenerType {
		return resources
	}
	var first, rest []*Resource
	for _, r := range resources {
		if compile.ReceivesHandshakes(r.Name, r.Body) {
			first = append(first, r)
		} else {
			rest = append(rest, r)
		}
	}
	return slices.Concat(first, rest)
}
