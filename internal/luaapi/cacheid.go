package luaapi

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"

	"github.com/musterhq/muster/internal/lua"
)

// fingerprint names a cache, a key or a version in all requests. The zero value is for what has no such name.
type fingerprint [sha256.Size]byte

// fingerprint is distinct for each list of nil, booleans, numbers, strings and fingerprints.
func (r *Request) fingerprint(parts ...any) fingerprint {
	r.s.Step(16)
	text := make([]byte, 0, 256)
	for _, part := range parts {
		switch part := part.(type) {
		case nil:
			text = append(text, '-')
		case bool:
			text = fmt.Append(text, part)
		case float64:
			text = binary.BigEndian.AppendUint64(append(text, 'n'), math.Float64bits(part+0)) // -0 becomes 0
		case string:
			r.s.Step(len(part) / 4)
			r.s.Alloc(len(part))
			text = append(binary.BigEndian.AppendUint64(append(text, 's'), uint64(len(part))), part...)
		case fingerprint:
			text = append(append(text, '#'), part[:]...)
		default:
			r.s.Raise("attempt to use a %s value in the key of a cache", lua.TypeName(part))
		}
	}
	return sha256.Sum256(text)
}

// codeID changes with the running plugin's code, its libraries and their env.
func (r *Request) codeID() fingerprint {
	return r.fingerprint(r.current.plugin.name, r.current.plugin.codeVersion)
}

// configurationID stands for the running plugin on this route, until either its code or its configuration changes.
func (r *Request) configurationID() fingerprint {
	return r.fingerprint(r.variable("route_id"), r.current.plugin.name, r.current.plugin.version)
}

// confName is ctx.conf_type or ctx.conf_id. Code makes keys of them, so where caches last they name what APISIX has merged by this phase.
func (r *Request) confName(isType bool) lua.Value {
	kinds, ids := "route", r.s.ToString(r.variable("route_id"))
	if r.cachesLast() {
		if service, has := r.variable("service_id").(string); has {
			kinds, ids = kinds+"&service", ids+"&"+service
		}
		if consumer, has := r.variable("consumer_name").(string); has && r.phase != Rewrite {
			kinds, ids = kinds+"&consumer", ids+"&"+consumer
		}
	}
	r.write(len(ids))
	if isType {
		return kinds
	}
	return ids
}

// confVersion is ctx.conf_version. It differs between routes and between consumers, and changes with all that code can read of them.
func (r *Request) confVersion() string {
	id := r.fingerprint(r.configurationID(), r.variable("consumer_name"), r.variable("http_x_consumer_custom_id"))
	r.write(16)
	return fmt.Sprintf("%x", id[:8])
}

// address is what tostring shows of an object. Code uses that text in the keys of what outlasts a request. So the number of conf stands
// for the route and its configuration, as its address does in APISIX, and no other request has the number of another object.
func (r *Request) address(v lua.Value) uint64 {
	if v == r.current.conf {
		id := r.configurationID()
		return binary.BigEndian.Uint64(id[:])
	}
	return rand.Uint64()
}

// topLevel is the innermost chunk whose top level is running. It holds no value of Lua.
type topLevel struct {
	chunk *lua.Chunk
	// caches counts the calls of lrucache.new on each line.
	caches map[callSite]int
}

type callSite struct {
	chunk string
	line  int
}

// newCacheID identifies a call of lrucache.new. APISIX runs the top level of a module once, and that of an inline
// function once for each route and configuration. Any other call makes a new cache in each request, and gets zero.
func (r *Request) newCacheID(o cacheOptions) fingerprint {
	top := &r.topLevel
	if top.chunk == nil {
		return fingerprint{}
	}
	var source fingerprint
	if at := slices.Index(r.current.plugin.functions, top.chunk); at >= 0 {
		source = r.fingerprint(r.configurationID(), float64(at))
	}
	for _, m := range r.modules {
		if m.chunk == top.chunk && m.value == nil {
			source = r.fingerprint(r.codeID(), m.name)
		}
	}
	var site callSite
	site.chunk, site.line = r.s.Position()
	r.s.Step(32 + len(r.modules))
	r.s.Alloc(128)
	if top.caches == nil {
		top.caches = map[callSite]int{}
	}
	top.caches[site]++
	return r.fingerprint(source, site.chunk, float64(site.line), float64(top.caches[site]),
		float64(o.count), float64(o.ttl), float64(o.failureCount), float64(o.failureTTL))
}

// cacheKey is the key and version of one call of a cache.
type cacheKey struct {
	key, version lua.Value
	// storedKey and storedVersion are empty and zero unless both mean the same in other requests.
	storedKey     string
	storedVersion fingerprint
}

// cacheKey includes the running code in the stored key, since that code is what makes the value.
func (r *Request) cacheKey(key, version lua.Value) cacheKey {
	k := cacheKey{key: key, version: version}
	lastingKey, keyLasts := r.lastingName(key)
	lastingVersion, versionLasts := r.lastingName(version)
	if keyLasts && versionLasts {
		stored := r.fingerprint(r.codeID(), lastingKey)
		k.storedKey, k.storedVersion = string(stored[:]), r.fingerprint(lastingVersion)
	}
	return k
}

// lastingName returns a part of a fingerprint for a value that other requests can have too.
func (r *Request) lastingName(v lua.Value) (part any, lasts bool) {
	switch v := v.(type) {
	case nil, bool, string:
		return v, true
	case float64:
		return v, !math.IsNaN(v)
	case *lua.Table:
		if v == r.current.conf {
			return r.configurationID(), true
		}
	}
	return nil, false
}
