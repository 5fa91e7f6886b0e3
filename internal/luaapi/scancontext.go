package luaapi

import (
	"maps"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/lua"
)

// ContextFields has the fields of ctx and ngx.ctx that code names and muster does not supply, sorted: "ctx.NAME" for one
// that the code reads, and "ctx.NAME=" for one that it sets. No entry has a space.
type ContextFields []string

// maxContextFields bounds the result of [ScanContext], which the compiler compares for each route.
const maxContextFields = 64

// ScanContext takes linear time, and runs nothing. It knows the tables by their usual names, and misses computed fields.
func ScanContext(source string) ContextFields {
	t, fields := tokens(slices.Collect(lua.Tokens(source))), map[string]bool{}
	for i := 0; i < len(t) && len(fields) < maxContextFields; i++ {
		name, next := t.at(i+2), i+3
		switch {
		case !t.is(i, "ctx", "api_ctx", "ngx_ctx") || isReadOnlyField(name.Text) || name.Text == "api_ctx" || name.Text == "headers":
			continue
		case t.is(i+1, "[") && name.Kind == lua.String && t.is(next, "]"):
			next++
		case !t.is(i+1, ".") || name.Kind != lua.Name:
			continue
		}
		field := "ctx." + strings.Join(strings.Fields(name.Text), "_")
		if t.is(i, "ngx_ctx") || (t.is(i, "ctx") && t.is(i-2, "ngx") && t.is(i-1, ".")) {
			field = "ngx." + field
		}
		if t.is(next, "=") || (t.is(next, ",") && t.endsInAssignment(next+1)) {
			field += "="
		}
		fields[field] = true
	}
	return slices.Sorted(maps.Keys(fields))
}

// endsInAssignment reports whether a few names, dots and commas lead from an index to an equals sign.
func (t tokens) endsInAssignment(i int) bool {
	for end := i + 32; i < end && t.at(i).Kind == lua.Name && t.is(i+1, ".", ",", "="); i += 2 {
		if t.is(i+1, "=") {
			return true
		}
	}
	return false
}

// Common returns a field that one piece of code sets and the other reads, or "". other need not be sorted.
func (f ContextFields) Common(other []string) string {
	for _, field := range other {
		name, sets := strings.CutSuffix(field, "=")
		opposite := name + "="
		if sets {
			opposite = name
		}
		if _, found := slices.BinarySearch(f, opposite); found {
			return name
		}
	}
	return ""
}
