package luaapi

import (
	"math"
	"strings"

	"github.com/musterhq/muster/internal/lua"
)

func (r *Request) bodyArgument(key lua.Value) lua.Value {
	r.needPhase(inBodyFilter, "ngx.arg")
	switch key {
	case 1.0:
		return r.part
	case 2.0:
		return r.lastPart
	}
	return nil
}

func (r *Request) setBodyArgument(key, v lua.Value) {
	r.needPhase(inBodyFilter, "ngx.arg")
	switch text, isText := v.(string); {
	case key == 2.0:
		r.lastPart = lua.Truthy(v)
	case key != 1.0:
		r.s.Raise("bad index: ngx.arg has only 1 and 2")
	case v == nil, isText:
		r.part = text
	default:
		r.part = string(r.flatten(nil, v, 0))
	}
}

// holdBodyChunk is (ctx, pass_on, max_size, key). It gives the body once: at its end, or when it has max_size bytes.
func holdBodyChunk(r *Request, args values) values {
	r.s.CheckTable(args, 0) // without ctx, the other arguments would be misread
	limit, key := math.MaxInt, lua.Arg(args, 3)
	if lua.Truthy(lua.Arg(args, 2)) {
		limit = max(0, r.s.CheckInt(args, 2))
	}
	if !lua.Truthy(key) {
		key = true
	}
	if r.current.held == nil {
		r.current.held = r.s.NewTable()
	}
	held := r.current.held
	if held.Get(key) == nil {
		r.s.Set(held, key, r.table("bytes", 0.0))
	}
	// A body that has been given before its end is false. As in APISIX, the rest of it passes.
	parts, collecting := held.Get(key).(*lua.Table)
	if r.part != "" && collecting {
		r.s.Append(parts, r.part)
		r.s.Set(parts, "bytes", parts.Get("bytes").(float64)+float64(len(r.part)))
	}
	switch {
	case !collecting && (r.part != "" || r.lastPart):
		return values{nil}
	case r.lastPart:
		r.s.Set(held, key, nil)
		body := r.joinParts(parts)
		return values{body[:min(len(body), limit)]}
	case r.part != "" && int(parts.Get("bytes").(float64)) >= limit:
		r.s.Set(held, key, false)
		return values{r.joinParts(parts)[:limit]}
	case !lua.Truthy(lua.Arg(args, 1)):
		r.part = ""
	}
	return values{nil}
}

func (r *Request) joinParts(parts *lua.Table) string {
	if parts.Len() == 1 {
		return parts.Get(1.0).(string)
	}
	size := int(parts.Get("bytes").(float64))
	r.s.Step(parts.Len())
	r.write(size)
	var body strings.Builder
	body.Grow(size)
	for i := range parts.Len() {
		body.WriteString(parts.Get(float64(i + 1)).(string))
	}
	return body.String()
}
