package luaapi

import (
	"slices"

	"github.com/musterhq/muster/internal/lua"
)

// newCache returns a function (key, version, create, ...) that remembers what create returns.
func newCache(r *Request, _ values) values {
	versions, results := r.s.NewTable(), r.s.NewTable()
	return values{function("lrucache", func(r *Request, args values) values {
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
	})}
}

func globalCache(r *Request, args values) values {
	if r.globalCache == nil {
		r.globalCache = newCache(r, nil)[0]
	}
	return r.s.Call(r.globalCache, args...)
}

// pluginCache is (cache, ctx, key, create, ...). One request has one configuration, so only the key counts.
func pluginCache(r *Request, args values) values {
	r.s.CheckFunction(args, 3)
	key := r.s.OptString(args, 2, "")
	r.write(len(key))
	return r.s.Call(args[0], append(values{"#" + key, nil}, args[3:]...)...)
}
