package luaapi

import (
	"math"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"github.com/musterhq/muster/internal/lua"
)

const levelWarning = 5

// cacheOverhead is what an entry of a cache takes beyond one of ngx.shared, if it is the only one of its cache.
const cacheOverhead = 704

// cache is a set of entries with a limit and a lifetime. Those with plain data are in the shared store. A request also
// has a table of those that it has used, so that it gets the same value each time, whatever the type.
type cache struct {
	id    fingerprint
	count int
	ttl   time.Duration
	// size is the number of entries in the request's table, and uses the number of the latest use of one.
	size int
	uses float64
}

// The fields of an entry in a request's table. The time is in microseconds.
const (
	entryUse float64 = iota + 1
	entryExpires
	entryVersion
	entryValue
)

// cachedData is the value of a sharedEntry of a cache. It is immutable.
type cachedData struct {
	value   lua.Value
	version fingerprint
	bytes   int
}

// recall returns the value of a key and version, and whether it is within its ttl. An expired one is nil without stale.
func (r *Request) recall(c *cache, own *lua.Table, k cacheKey, stale bool) (v lua.Value, fresh bool) {
	var stored sharedEntry
	r.withStored(c, k, func(o *scopeStore, key sharedKey) { stored = o.cached(key) })
	now := r.now()
	if e, is := own.Get(k.key).(*lua.Table); is && e.Get(entryVersion) == k.version {
		c.uses++
		r.s.Set(e, entryUse, c.uses)
		if float64(now.UnixMicro()) < e.Get(entryExpires).(float64) {
			return e.Get(entryValue), true
		}
		if stale {
			v = e.Get(entryValue)
		}
	}
	data, found := stored.value.(*cachedData)
	if fresh = stored.live(now); !found || data.version != k.storedVersion || (!fresh && !stale) {
		return v, false
	}
	if t, is := data.value.(*lua.Table); is {
		v = r.s.Borrow(t, data.bytes)
	} else {
		r.s.Alloc(data.bytes) // the request may hold a string after it has been evicted
		v = data.value
	}
	r.keep(c, own, k, v, stored.expires)
	return v, fresh
}

// remember keeps a value for the request, and a copy for other requests if it is plain data.
func (r *Request) remember(c *cache, own *lua.Table, k cacheKey, v lua.Value) {
	entry := sharedEntry{expires: r.now().Add(c.ttl)}
	r.keep(c, own, k, v, entry.expires)
	if !c.stores(k) {
		return
	}
	switch copied, bytes, ok := r.frozenData(v); {
	case ok:
		entry.value = &cachedData{copied, k.storedVersion, bytes}
	case bytes > maxSharedValue:
		r.log(levelWarning, values{"core.lrucache keeps a value for this request only, since it takes more than 1 MiB"})
	}
	r.withStored(c, k, func(o *scopeStore, key sharedKey) { o.setCached(key, entry, c.count) })
}

// keep puts an entry into the request's table, and removes the least recently used one beyond the count.
func (r *Request) keep(c *cache, own *lua.Table, k cacheKey, v lua.Value, expires time.Time) {
	added := own.Get(k.key) == nil
	c.uses++
	r.s.Set(own, k.key, r.table(entryUse, c.uses, entryExpires, float64(expires.UnixMicro()), entryVersion, k.version, entryValue, v))
	if added {
		c.size++
	}
	if c.size <= c.count {
		return
	}
	var oldest lua.Value
	earliest := math.Inf(1)
	for key, e := range r.s.All(own) {
		if use := e.(*lua.Table).Get(entryUse).(float64); use < earliest {
			oldest, earliest = key, use
		}
	}
	r.s.Set(own, oldest, nil)
	c.size--
}

func (c *cache) stores(k cacheKey) bool { return c.id != fingerprint{} && k.storedKey != "" }

// withStored calls f under the lock of the store, unless the cache or the key ends with the request.
func (r *Request) withStored(c *cache, k cacheKey, f func(*scopeStore, sharedKey)) {
	if c.stores(k) {
		r.s.Step(32)
		r.shared.with(r.scope, func(o *scopeStore) { f(o, sharedKey{cache: c.id, name: k.storedKey}) })
	}
}

// cached returns an entry of a cache, also an expired one, and marks it as used.
func (o *scopeStore) cached(key sharedKey) sharedEntry {
	e, found := o.entries.Get(key)
	if found {
		o.caches[key.cache].Get(key.name)
	}
	return e
}

// setCached replaces or removes an entry of a cache that has at most count.
func (o *scopeStore) setCached(key sharedKey, e sharedEntry, count int) {
	o.entries.Remove(key)
	if e.value == nil {
		return
	}
	if o.caches == nil {
		o.caches = map[fingerprint]*simplelru.LRU[string, struct{}]{}
	}
	if o.caches[key.cache] == nil {
		o.caches[key.cache], _ = simplelru.NewLRU[string, struct{}](math.MaxInt, nil) // fails only for a size below 1
	}
	order := o.caches[key.cache]
	order.Add(key.name, struct{}{})
	o.entries.Add(key, e)
	o.bytes += entrySize(key, e)
	if order.Len() > count {
		oldest, _, _ := order.GetOldest()
		o.entries.Remove(sharedKey{cache: key.cache, name: oldest})
	}
}

// removed is called for each entry that leaves the store.
func (o *scopeStore) removed(key sharedKey, e sharedEntry) {
	o.bytes -= entrySize(key, e)
	if order := o.caches[key.cache]; order != nil && order.Remove(key.name) && order.Len() == 0 {
		delete(o.caches, key.cache)
	}
}
