package luaapi

import (
	"iter"
	"slices"

	"github.com/musterhq/muster/internal/lua"
)

// This file finds in tokens where code reads and assigns the fields of ngx.arg and ngx.var.

// name returns the name of the field that begins at an index, as in `.name` or `["name"]`, and the index after it.
func (t tokens) name(i int) (name string, next int) {
	switch {
	case t.is(i, ".") && t.at(i+1).Kind == lua.Name:
		return t[i+1].Text, i + 2
	case t.is(i, "[") && t.at(i+1).Kind == lua.String && t.is(i+2, "]"):
		return t[i+1].Text, i + 3
	}
	return "", i
}

// isVariable reports whether a token is a name, and not that of a field.
func (t tokens) isVariable(i int) bool { return t.at(i).Kind == lua.Name && !t.is(i-1, ".", ":") }

// ngxTable yields the index after each expression that may be a table in ngx, such as ngx.arg. It follows `local NAME = ngx.arg`,
// and does not yield that. If ngx itself may have another name, each field with the table's name counts, except in ctx.
func (t tokens) ngxTable(table string) iter.Seq[int] {
	renamed := false
	for i := range t {
		declared := t.is(i-1, "local") || (t.is(i-3, "local") && t.is(i-2, "ngx") && t.is(i-1, "="))
		renamed = renamed || (t.at(i).Text == "ngx" && !t.is(i+1, ".", "[") && !declared)
	}
	return func(yield func(int) bool) {
		aliases := map[string]bool{}
		for i := range t {
			name, next := t.name(i + 1)
			switch {
			case t.isVariable(i) && aliases[t[i].Text] && !t.is(i-1, "local"):
				next = i + 1
			case name != table || t.is(i, "ctx", "api_ctx") || !(renamed || t.is(i, "ngx")):
				continue
			}
			if t.is(i-3, "local") && t.is(i-1, "=") && !t.is(next, ".", "[") {
				aliases[t[i-2].Text] = true
			} else if !yield(next) {
				return
			}
		}
	}
}

// targets has an entry for the index after each target of an assignment. For the first target it is the index at which its
// value begins, and for the others -1.
func (t tokens) targets() map[int]int {
	found, opening := map[int]int{}, map[int]int{}
	var open []int // brackets and blocks
	for i := range t {
		switch last := len(open) - 1; {
		case t.is(i, "(", "[", "{", "function", "do", "if", "repeat"):
			open = append(open, i)
		case t.is(i, ")", "]", "}", "end", "until") && last >= 0:
			opening[i], open = open[last], open[:last]
		case t.is(i, "=") && (last < 0 || !t.is(open[last], "{")):
			end := i
			for start := t.startOfTarget(end, opening); t.is(start-1, ",") && start < end; start = t.startOfTarget(end, opening) {
				found[end], end = -1, start-1
			}
			found[end] = i + 1
		}
	}
	return found
}

// startOfTarget returns where an expression such as a.b(c)[d] begins that ends before an index. opening has the start of each bracket.
func (t tokens) startOfTarget(end int, opening map[int]int) int {
	for {
		start, closes := opening[end-1]
		switch {
		case closes && t.is(end-1, ")", "]"):
			end = start
		case t.isVariable(end - 1):
			return end - 1
		case t.at(end-1).Kind == lua.Name:
			end -= 2
		default:
			return end
		}
	}
}

// ScanPath returns the first line in which a source reads a variable that proxy-rewrite changes in APISIX, or 0. These are
// ngx.var.uri and upstream_uri; ctx.var.uri keeps its value. It takes linear time, and runs nothing.
func ScanPath(source string) (line int) {
	t := tokens(slices.Collect(lua.Tokens(source)))
	targets, inNgx := t.targets(), map[int]bool{}
	for i := range t.ngxTable("var") {
		inNgx[i] = true
	}
	for i := range t {
		name, next := t.name(i)
		if _, assigned := targets[next]; !assigned && (name == "upstream_uri" || (name == "uri" && inNgx[i])) {
			return t[i].Line
		}
	}
	return 0
}
