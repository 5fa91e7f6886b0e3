package luaapi

import (
	"math"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"github.com/musterhq/muster/internal/lua"
)

const (
	maxShared         = 16 << 20
	maxSharedValue    = 1 << 20
	entryOverhead     = 320
	maxDictionaryName = 255
)

// Scope identifies the code that shares state: ngx.shared, and within a request ctx.
type Scope struct {
	Owner string `json:"owner,omitempty"`
	// Namespace divides the code of an owner.
	Namespace string `json:"namespace,omitempty"`
}

// sharedStore is ngx.shared and core.lrucache for all scopes. Nothing is charged while it is locked, since a charge may wait.
type sharedStore struct {
	mu     sync.Mutex
	scopes map[Scope]*scopeStore
	bytes  int
}

type scopeStore struct {
	entries *simplelru.LRU[sharedKey, sharedEntry]
	// caches has the names of each cache's entries, in the order of their use.
	caches map[fingerprint]*simplelru.LRU[string, struct{}]
	bytes  int
}

// dictionaryName is the data of a dictionary's object.
type dictionaryName string

// sharedKey has either a cache or a dictionary.
type sharedKey struct {
	cache      fingerprint
	dictionary dictionaryName
	name       string
}

type sharedEntry struct {
	value   lua.Value // a boolean, number, string or *cachedData; nil for no entry
	flags   float64
	expires time.Time // zero for never
}

func (e sharedEntry) live(now time.Time) bool {
	return e.value != nil && (e.expires.IsZero() || now.Before(e.expires))
}

func entrySize(key sharedKey, e sharedEntry) int {
	if data, is := e.value.(*cachedData); is {
		return entryOverhead + cacheOverhead + data.bytes
	}
	text, _ := e.value.(string)
	return entryOverhead + len(key.dictionary) + len(key.name) + len(text)
}

// with calls f with a scope's entries, and then evicts until the store fits.
func (s *sharedStore) with(scope Scope, f func(o *scopeStore)) (evicted bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.scopes[scope] == nil {
		o := &scopeStore{}
		o.entries, _ = simplelru.NewLRU(math.MaxInt, o.removed)
		if s.scopes == nil {
			s.scopes = map[Scope]*scopeStore{}
		}
		s.scopes[scope] = o
	}
	for s.change(scope, f); s.bytes > maxShared; evicted = true {
		s.evict()
	}
	return evicted
}

// change calls f with the entries of a known scope, and forgets the scope if none are left.
func (s *sharedStore) change(scope Scope, f func(*scopeStore)) {
	o := s.scopes[scope]
	s.bytes -= o.bytes
	f(o)
	s.bytes += o.bytes
	if o.bytes == 0 {
		delete(s.scopes, scope)
	}
}

// evict removes old entries from the largest scopes of the owner that uses most, so an owner gains nothing by having
// many scopes. It takes up to an eighth of a scope at once, which keeps the passes over all scopes few.
func (s *sharedStore) evict() {
	totals, largest, owner := map[string]int{}, map[string]int{}, ""
	for scope, o := range s.scopes {
		totals[scope.Owner] += o.bytes
		largest[scope.Owner] = max(largest[scope.Owner], o.bytes)
		if totals[scope.Owner] > totals[owner] {
			owner = scope.Owner
		}
	}
	for scope, o := range s.scopes {
		for scope.Owner == owner && o.bytes > largest[owner]/8*7 && s.bytes > maxShared {
			s.change(scope, func(o *scopeStore) { o.entries.RemoveOldest() })
		}
	}
}

func (r *Request) dictionary(key lua.Value) lua.Value {
	if key == nil {
		return nil
	}
	name := r.text(values{key}, 0)
	if len(name) > maxDictionaryName {
		r.abort("the name of a dictionary in ngx.shared is longer than %d bytes", maxDictionaryName)
	}
	return r.object("ngx.shared.DICT", dictionaryName(strings.Clone(name)))
}

// withEntry calls f under the lock with the live entry that a method's arguments name, or an empty one, and stores what f leaves.
func (r *Request) withEntry(args values, f func(e *sharedEntry, now time.Time) values) (results values, evicted bool) {
	key, now := sharedKey{dictionary: receiver[dictionaryName](r, args), name: r.s.ToString(lua.Arg(args, 1))}, r.now()
	switch {
	case lua.Arg(args, 1) == nil:
		return values{nil, "nil key"}, false
	case key.name == "":
		return values{nil, "empty key"}, false
	case len(key.name)+len(key.dictionary) > math.MaxUint16:
		return values{nil, "key too long"}, false
	}
	r.s.Step(16)
	r.write(len(key.name) + len(key.dictionary))
	evicted = r.shared.with(r.scope, func(o *scopeStore) {
		stored, _ := o.entries.Get(key)
		e := stored
		if !e.live(now) {
			e = sharedEntry{}
		}
		results = f(&e, now)
		if e == stored {
			return
		}
		o.entries.Remove(key)
		if e.value != nil {
			// A string may be a small part of a large one.
			o.entries.Add(sharedKey{dictionary: key.dictionary, name: strings.Clone(key.name)}, e)
			o.bytes += entrySize(key, e)
		}
	})
	return results, evicted
}

// lifetime reads an optional number of seconds, and returns when it ends.
func (r *Request) lifetime(args values, i int) time.Time {
	if lua.Arg(args, i) == nil {
		return time.Time{}
	}
	seconds := r.s.CheckNumber(args, i)
	if !(seconds >= 0) {
		r.s.Raise(`bad "exptime" argument`)
	}
	if seconds == 0 {
		return time.Time{}
	}
	return r.now().Add(duration(seconds))
}

func duration(seconds float64) time.Duration {
	return time.Duration(min(seconds, math.MaxInt32) * float64(time.Second))
}

func sharedGet(r *Request, args values) values {
	results, _ := r.withEntry(args, func(e *sharedEntry, _ time.Time) values {
		if e.flags != 0 {
			return values{e.value, e.flags}
		}
		return values{e.value}
	})
	// The request may hold the string after it has been evicted.
	text, _ := results[0].(string)
	r.write(len(text))
	return results
}

// sharedSetter stores a value, unless the entry's state is the one that refusal names: "exists" or "not found".
func sharedSetter(refusal string) native {
	return func(r *Request, args values) values {
		entry := sharedEntry{lua.Arg(args, 2), float64(r.s.OptInt(args, 4, 0)), r.lifetime(args, 3)}
		switch v := entry.value.(type) {
		case nil:
			if refusal != "" {
				return values{false, "attempt to add or replace nil values", false}
			}
		case bool, float64:
		case string:
			if len(v) > maxSharedValue {
				return values{false, "no memory", false}
			}
			r.write(len(v))
			entry.value = strings.Clone(v)
		default:
			return values{nil, "bad value type"}
		}
		results, evicted := r.withEntry(args, func(e *sharedEntry, _ time.Time) values {
			if (refusal == "exists" && e.value != nil) || (refusal == "not found" && e.value == nil) {
				return values{false, refusal, false}
			}
			*e = entry
			return nil
		})
		if results == nil {
			return values{true, nil, evicted}
		}
		return results
	}
}

func sharedDelete(r *Request, args values) values {
	return sharedSetter("")(r, args[:min(2, len(args))])
}

func sharedIncrement(r *Request, args values) values {
	amount, initial := r.s.CheckNumber(args, 2), sharedEntry{expires: r.lifetime(args, 4)}
	if lua.Arg(args, 4) != nil {
		r.refuseNil(args, 3)
	}
	if lua.Arg(args, 3) != nil {
		initial.value = r.s.CheckNumber(args, 3)
	}
	results, evicted := r.withEntry(args, func(e *sharedEntry, _ time.Time) values {
		if e.value == nil {
			*e = initial
			if e.value == nil {
				return values{nil, "not found"}
			}
		}
		number, ok := e.value.(float64)
		if !ok {
			return values{nil, "not a number"}
		}
		e.value = number + amount
		return values{e.value}
	})
	if results[0] != nil && initial.value != nil {
		return values{results[0], nil, evicted}
	}
	return results
}

func sharedTTL(r *Request, args values) values {
	results, _ := r.withEntry(args, func(e *sharedEntry, now time.Time) values {
		switch {
		case e.value == nil:
			return values{nil, "not found"}
		case e.expires.IsZero():
			return values{0.0}
		}
		return values{float64(e.expires.Sub(now).Milliseconds()) / 1000}
	})
	return results
}

func sharedExpire(r *Request, args values) values {
	r.s.CheckNumber(args, 2)
	expires := r.lifetime(args, 2)
	results, _ := r.withEntry(args, func(e *sharedEntry, _ time.Time) values {
		if e.value == nil {
			return values{nil, "not found"}
		}
		e.expires = expires
		return values{true}
	})
	return results
}

// sweep removes a dictionary's expired entries, or all, and returns the names of the others, the least recently used first.
func (r *Request) sweep(args values, all bool) (names []string) {
	dictionary, now, count := receiver[dictionaryName](r, args), r.now(), 0
	r.shared.with(r.scope, func(o *scopeStore) { count = o.entries.Len() })
	r.s.Step(count * (8 + len(dictionary)/64))
	r.s.Alloc(64 * count)
	r.shared.with(r.scope, func(o *scopeStore) {
		for _, key := range o.entries.Keys() {
			if key.dictionary != dictionary || key.cache != (fingerprint{}) {
				continue
			}
			if e, _ := o.entries.Peek(key); all || !e.live(now) {
				o.entries.Remove(key)
			} else {
				names = append(names, key.name)
			}
		}
	})
	return names
}

func sharedFlush(r *Request, args values) values {
	r.sweep(args, true)
	return nil
}

func sharedKeys(r *Request, args values) values {
	t, limit := r.s.NewTable(), r.s.OptInt(args, 1, 1024)
	for i, name := range r.sweep(args, false) {
		r.write(len(name))
		if i < limit || limit <= 0 {
			r.s.Append(t, name)
		}
	}
	return values{t}
}
