package compile

import (
	"bytes"
	"encoding/binary"
	"slices"

	"github.com/musterhq/muster/internal/radix"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
)

// An update by ECDS must not make Envoy subscribe to anything, be it a secret or another filter.
// Envoy never starts such a subscription, and it crashes if a filter chain with that filter has
// outlived an update of its listener, as those of TLS listeners do when a certificate is added.
// Logins and the shards of API keys need subscriptions, so they come with new filter chains.
//
// Nor should an update replace a filter that has subscriptions. The last request that uses the old
// filter frees them on its worker thread, and Envoy crashes if it updates one of them at that moment.
//
// Nor is such a filter safe while it stays unchanged. Envoy frees it later than its chain, and crashes if one of its
// subscriptions is updated in between. So no ECDS resource of a chain has any.

// Prefixes of the parts of logins and of API keys.
const (
	loginParts = "openid-connect\x00" + plugin.LoginFilter + "\x00"
	keyParts   = plugin.KeyFilter + "\x00"
)

// chains returns the HTTP filters of listeners, and the objects behind them.
func (t *txn) chains() (filters []plugin.ChainFilter, origins []resource.Key) {
	logins := partsAt(t.parts.Root(), loginParts)
	filters = slices.Clone(t.plugins.Chain())
	for i, f := range filters {
		if f.Name == plugin.LoginFilter {
			filters[i] = plugin.Logins(joined(nil, logins))
		}
	}
	if t.keepsSlashes {
		filters = slices.Insert(filters, 0, slashesFilter())
	}
	if t.manyKeys {
		return withShortTypes(withKeyFilters(filters, plugin.WithKeyShards)), originsOf(logins)
	}
	return withKeyFilters(filters, plugin.WithFewKeys), originsOf(logins)
}

// withKeyFilters returns a copy of a chain with another form of the filters that check API keys.
func withKeyFilters(chain []plugin.ChainFilter, form func(name string) plugin.ChainFilter) []plugin.ChainFilter {
	chain = slices.Clone(chain)
	for i, f := range chain {
		if f.Name == plugin.KeyFilter || f.Name == plugin.GlobalPrefix+plugin.KeyFilter {
			chain[i] = form(f.Name)
		}
	}
	return chain
}

// HasKeyShards reports whether the group's API keys are spread over shards. c may be nil.
func (c *Compiled) HasKeyShards() bool { return c != nil && c.manyKeys }

// LeftShards reports whether the changes that led to c replace the filter that subscribes to the
// shards of API keys. A view with KeyShards prevents that.
func (c *Compiled) LeftShards() bool { return c.leftShards }

// chooseKeyForm decides whether the group's API keys are spread over shards.
func (t *txn) chooseKeyForm() {
	t.manyKeys = t.view.KeyShards() || exceedsFew(t.parts.Root(), keyParts)
	if t.manyKeys != t.from.manyKeys {
		t.stale[plugin.KeyFilter] = struct{}{}
	}
}

// chainsChanged reports whether the transaction changes what chains returns.
func (t *txn) chainsChanged() bool {
	if _, stale := t.stale[plugin.LoginFilter]; stale && !slices.EqualFunc(partsAt(t.parts.Root(), loginParts), partsAt(t.from.parts.Root(), loginParts), part.equal) {
		return true
	}
	return t.manyKeys != t.from.manyKeys
}

// fewKeys compiles the keys for TLS filter chains of a group with few keys. Once the group has
// many, only draining chains use it. It then holds the oldest keys, which those chains knew.
func (t *txn) fewKeys() {
	if t.keysByAge = t.from.keysByAgeWith(t.parts.Root()); !t.start && t.keysByAge == t.from.keysByAge {
		return
	}
	var oldest []part
	length := 0
	t.keysByAge.Root().Walk(func(key []byte, _ struct{}) bool {
		p, _ := t.parts.Get(key[ageBytes:])
		oldest, length = append(oldest, p), length+len(p.config)
		return length >= plugin.FewBytes
	})
	r := extension(plugin.FewKeys, plugin.HoldingKeys(joined(nil, oldest)), nil)
	r.Origins = originsOf(oldest)
	t.put(r)
}

// keysByAgeWith returns what c.keysByAge becomes with other parts. It is the same tree if no part of a key differs.
func (c *Compiled) keysByAgeWith(parts *radix.Node[part]) *radix.Tree[struct{}] {
	index := c.keysByAge.Txn()
	var last []byte
	for changed := range radix.Changes(c.parts.Root(), parts) {
		value := uniqueOf(changed)
		if !bytes.HasPrefix(changed, []byte(keyParts)) || bytes.Equal(value, last) {
			continue
		}
		last = value
		if key, found := ageKey(c.parts.Root(), value); found {
			index.Delete(key)
		}
		if key, found := ageKey(parts, value); found {
			index.Insert(key, struct{}{})
		}
	}
	return index.Commit()
}

// ageBytes is the length of the revision in an ageKey.
const ageBytes = 8

// ageKey returns the key in keysByAge of the part that has a unique value: the revision that created it, and where it stands.
func ageKey(parts *radix.Node[part], value []byte) (key []byte, found bool) {
	parts.WalkPrefix(value, func(at []byte, p part) bool {
		if found = len(uniqueOf(at)) == len(value); found {
			key = append(binary.BigEndian.AppendUint64(make([]byte, 0, ageBytes+len(at)), p.created), at...)
		}
		return found
	})
	return key, found
}
