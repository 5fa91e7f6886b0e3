package luaapi

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/musterhq/muster/internal/lua"
)

// APISIX's defaults, for caches of the type "plugin" and for others.
const (
	pluginCacheCount, pluginCacheSeconds = 8, 300
	cacheCount, cacheSeconds             = 1024, 3600
)

// cacheOptions are those of lrucache.new that have an effect. APISIX keeps failures only with both neg_count and neg_ttl.
type cacheOptions struct {
	count, failureCount int
	ttl, failureTTL     time.Duration
	refreshStale        bool
}

// cachesLast reports whether caches have their options, and keep data between requests. They do not while code is loaded.
func (r *Request) cachesLast() bool {
	return r.host != nil
}

func newCache(r *Request, args values) values {
	if !r.cachesLast() {
		return values{r.requestCache()}
	}
	options := r.cacheOptions(args)
	return values{r.lastingCache(r.newCacheID(options), options)}
}

func globalCache(r *Request, args values) values {
	switch {
	case r.globalCache != nil:
	case r.cachesLast():
		r.globalCache = r.lastingCache(r.fingerprint("global"), r.cacheOptions(nil))
	default:
		r.globalCache = r.requestCache()
	}
	return r.s.Call(r.globalCache, args...)
}

// pluginCache is (cache, ctx, key, create, ...).
func pluginCache(r *Request, args values) values {
	r.s.CheckFunction(args, 3)
	var key string
	if lua.Truthy(args[2]) {
		key = "#" + r.s.CheckString(args, 2)
	}
	r.write(len(key))
	if !r.cachesLast() { // one request has one configuration
		return r.s.Call(args[0], append(values{"#" + key, nil}, args[3:]...)...)
	}
	// Code may pass a table of its own for ctx. As in APISIX, each consumer has its own entries.
	ctx := r.s.CheckTable(args, 1)
	owner := r.fingerprint(r.configurationID(), r.s.Index(ctx, "conf_type"), r.s.Index(ctx, "conf_id"), r.variable("consumer_name"))
	return r.s.Call(args[0], append(values{fmt.Sprintf("%x%s", owner, key), r.s.Index(ctx, "conf_version")}, args[3:]...)...)
}

func (r *Request) cacheOptions(args values) cacheOptions {
	options := r.s.NewTable()
	if lua.Truthy(lua.Arg(args, 0)) {
		options = r.s.CheckTable(args, 0)
	}
	has := func(name string) bool { return lua.Truthy(r.s.Index(options, name)) }
	number := func(name string, fallback, least float64) float64 {
		if !has(name) {
			return fallback
		}
		n, ok := r.s.AsNumber(r.s.Index(options, name))
		if !ok || !(n >= least) {
			r.s.Raise("the option %s of lrucache.new must be a number of at least %v", name, least)
		}
		return min(n, math.MaxInt32)
	}
	count, seconds := float64(cacheCount), float64(cacheSeconds)
	if r.s.Index(options, "type") == "plugin" {
		count, seconds = pluginCacheCount, pluginCacheSeconds
	}
	o := cacheOptions{count: int(number("count", count, 1)), ttl: duration(number("ttl", seconds, 0)), refreshStale: has("invalid_stale") && has("refresh_stale")}
	if has("neg_count") && has("neg_ttl") {
		o.failureCount, o.failureTTL = int(number("neg_count", 0, 1)), duration(number("neg_ttl", 0, 0))
	}
	return o
}

// lastingCache returns a function (key, version, create, ...). With the zero id its entries end with the request.
func (r *Request) lastingCache(id fingerprint, o cacheOptions) *lua.Function {
	r.s.Alloc(256)
	results, failures := &cache{id: id, count: o.count, ttl: o.ttl}, &cache{count: o.failureCount, ttl: o.failureTTL}
	if id != (fingerprint{}) && o.failureCount > 0 {
		failures.id = r.fingerprint(id, "failures")
	}
	kept := r.list(r.s.NewTable(), r.s.NewTable())
	return r.closure("lrucache", kept, func(r *Request, args values) values {
		ownResults, ownFailures := kept.Get(1.0).(*lua.Table), kept.Get(2.0).(*lua.Table)
		key := r.cacheKey(lua.Arg(args, 0), lua.Arg(args, 1))
		if o.failureCount > 0 {
			if reason, fresh := r.recall(failures, ownFailures, key, false); fresh {
				return values{nil, reason}
			}
		}
		old, fresh := r.recall(results, ownResults, key, o.refreshStale)
		if fresh {
			return values{old}
		}
		create := func(r *Request, args values) values { return r.s.Call(lua.Arg(args, 2), args[min(3, len(args)):]...) }
		if old != nil {
			create = safely(create)
		}
		created := create(r, args)
		v, reason := lua.Arg(created, 0), lua.Arg(created, 1)
		switch {
		case v != nil:
			r.remember(results, ownResults, key, v)
		case old != nil:
			r.log(levelError, values{"core.lrucache failed to refresh a stale value: ", r.s.ToString(reason)})
			return values{old}
		case o.failureCount > 0:
			r.remember(failures, ownFailures, key, reason)
		}
		return values{v, reason}
	})
}

// requestCache returns a function (key, version, create, ...) that has no options, and whose entries end with the request.
func (r *Request) requestCache() *lua.Function {
	kept := r.list(r.s.NewTable(), r.s.NewTable())
	return r.closure("lrucache", kept, func(r *Request, args values) values {
		versions, results := kept.Get(1.0).(*lua.Table), kept.Get(2.0).(*lua.Table)
		key, version := lua.Arg(args, 0), lua.Arg(args, 1)
		for _, v := range args[:min(2, len(args))] {
			text, _ := v.(string)
			r.read(len(text))
		}
		if v := results.Get(key); v != nil && versions.Get(key) == version {
			return values{v}
		}
		created := slices.Clone(r.s.Call(r.s.CheckFunction(args, 2), args[3:]...))
		r.s.Set(versions, key, version)
		r.s.Set(results, key, lua.Arg(created, 0))
		return created
	})
}
