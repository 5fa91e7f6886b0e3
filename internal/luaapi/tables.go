package luaapi

import (
	"maps"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/lua"
)

func (r *Request) list(items ...lua.Value) *lua.Table {
	t := r.s.NewTable()
	for _, item := range items {
		r.s.Append(t, item)
	}
	return t
}

// table takes keys and values in turn.
func (r *Request) table(pairs ...lua.Value) *lua.Table {
	t := r.s.NewTable()
	for pair := range slices.Chunk(pairs, 2) {
		r.s.Set(t, pair[0], pair[1])
	}
	return t
}

func (r *Request) count(t *lua.Table) (n int) {
	for range r.s.All(t) {
		n++
	}
	return n
}

// fromGo converts decoded JSON. Keys are sorted.
func (r *Request) fromGo(v any, depth int) lua.Value {
	r.nest(depth)
	switch v := v.(type) {
	case nil:
		return r.api.null
	case bool, float64, string:
		return v
	case []any:
		t := r.s.NewTable()
		t.SetMeta(r.api.arrayMeta)
		for _, item := range v {
			r.s.Append(t, r.fromGo(item, depth+1))
		}
		return t
	case map[string]any:
		t := r.s.NewTable()
		r.s.Step(4 * len(v))
		for _, key := range slices.Sorted(maps.Keys(v)) {
			r.s.Set(t, key, r.fromGo(v[key], depth+1))
		}
		return t
	}
	r.abort("the configuration has a value of the Go type %T, which is not decoded JSON", v)
	return nil
}

// copyData copies a configuration. Requests share the original, so it must hold no function with its variables.
func (r *Request) copyData(v lua.Value, depth int) lua.Value {
	switch v := v.(type) {
	case bool, float64, string:
	case *lua.Table:
		r.nest(depth)
		t := r.s.NewTable()
		if v.Meta() == r.api.arrayMeta {
			t.SetMeta(r.api.arrayMeta)
		}
		for key, item := range r.s.All(v) {
			if _, is := key.(*lua.Table); is {
				r.abort("check_schema has made a table a key in the configuration, which can hold only data")
			}
			r.s.Set(t, r.copyData(key, depth+1), r.copyData(item, depth+1))
		}
		return t
	default:
		if v != r.api.null {
			r.abort("check_schema has put a %s into the configuration, which can hold only data", lua.TypeName(v))
		}
	}
	return v
}

func newTable(r *Request, _ values) values { return values{r.s.NewTable()} }

func countKeys(r *Request, args values) values {
	return values{float64(r.count(r.s.CheckTable(args, 0)))}
}

func isEmpty(r *Request, args values) values {
	for range r.s.All(r.s.CheckTable(args, 0)) {
		return values{false}
	}
	return values{true}
}

func isArray(r *Request, args values) values {
	_, is := r.arrayLength(r.s.CheckTable(args, 0))
	return values{is}
}

func clearTable(r *Request, args values) values {
	r.s.Clear(r.s.CheckTable(args, 0))
	return nil
}

func cloneTable(r *Request, args values) values {
	t := r.s.NewTable()
	for key, v := range r.s.All(r.s.CheckTable(args, 0)) {
		r.s.Set(t, key, v)
	}
	return values{t}
}

func deepCopy(r *Request, args values) values {
	if lua.Arg(args, 1) != nil {
		r.unsupported("core.table.deepcopy with options")
	}
	copies := map[*lua.Table]*lua.Table{}
	var walk func(v lua.Value, depth int) lua.Value
	walk = func(v lua.Value, depth int) lua.Value {
		original, is := v.(*lua.Table)
		if !is {
			return v
		}
		r.nest(depth)
		if copies[original] == nil {
			r.s.Alloc(32)
			t := r.s.NewTable()
			copies[original] = t
			for key, item := range r.s.All(original) {
				r.s.Set(t, key, walk(item, depth+1))
			}
			t.SetMeta(original.Meta())
		}
		return copies[original]
	}
	return values{walk(lua.Arg(args, 0), 0)}
}

func insertTail(r *Request, args values) values {
	t := r.s.CheckTable(args, 0)
	length := t.Len()
	for _, v := range args[1:] {
		length++
		r.s.Set(t, float64(length), v)
	}
	return values{float64(length)}
}

func tryReadAttribute(r *Request, args values) values {
	v := lua.Arg(args, 0)
	for i := 1; i < len(args); i++ {
		if _, is := v.(*lua.Table); !is {
			return values{nil}
		}
		v = r.s.Index(v, args[i])
	}
	return values{v}
}

func arrayFind(r *Request, args values) values {
	t, _ := lua.Arg(args, 0).(*lua.Table)
	text, _ := lua.Arg(args, 1).(string)
	for i := 1.0; t != nil && t.Get(i) != nil; i++ {
		r.read(len(text))
		if t.Get(i) == lua.Arg(args, 1) {
			return values{i}
		}
	}
	return values{nil}
}

func affixTest(has func(s, affix string) bool) native {
	return func(r *Request, args values) values { return values{has(r.s.CheckString(args, 0), r.text(args, 1))} }
}

func findPlain(r *Request, args values) values {
	find := r.api.named["string"].(*lua.Table).Get("find")
	return r.s.Call(find, lua.Arg(args, 0), lua.Arg(args, 1), float64(r.s.OptInt(args, 2, 1)), true)
}

func findLastByte(r *Request, args values) values {
	text, c := r.text(args, 0), r.s.CheckString(args, 1)
	if at := strings.LastIndex(text[:max(0, min(len(text), r.s.OptInt(args, 2, len(text))))], c[:min(1, len(c))]); at >= 0 && c != "" {
		return values{float64(at + 1)}
	}
	return values{nil}
}
