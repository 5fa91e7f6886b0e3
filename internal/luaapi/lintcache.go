package luaapi

import "github.com/yuin/gopher-lua/ast"

// This file has the warnings about core.lrucache, which keeps copies of plain data where APISIX keeps the values themselves.

const cacheLibrary = "apisix.core.lrucache"

// cacheUses is what a source does with caches.
type cacheUses struct {
	// first is the line of the first use, or 0.
	first int
	// unclear is set if the source does not show what a cache holds, or what becomes of it.
	unclear bool
	// called is set if the source itself asks a cache for a value.
	called bool
}

// callCache checks a call of a member of core.lrucache. A cache from new is followed as global, which has the same parameters.
func (l *linter) callCache(name string, c call) value {
	if l.caches.first == 0 {
		l.caches.first = c.line
	}
	create := 2
	switch name {
	case "new":
		return value{path: cacheLibrary + ".global", sort: object}
	case "plugin_ctx":
		create = 3
	}
	args := c.args[min(create+1, len(c.args)):]
	result := l.callCode(c.arg(create), args)
	for _, arg := range args { // the function may return it
		result.sort = max(result.sort, arg.element().sort)
	}
	if result.sort == object {
		l.warn(c.line, "the cached value is or holds a function, an object or a table with a metatable, so it lasts for one request; in APISIX it is kept",
			"cache the plain data that it is made from")
	}
	l.caches.called, l.caches.unclear = true, l.caches.unclear || result.sort == unknownSort
	return value{node: result.node, sort: result.sort, cached: true}
}

// changeTable notes that a value is put into a table, which an expression gives.
func (l *linter) changeTable(e ast.Expr, table, put value) {
	if name := rootOf(e); name != "" {
		root, _ := l.lookup(name)
		root.held.sort = max(root.held.sort, put.sort)
	}
	if table.cached {
		l.warn(e.Line(), "this changes a copy of a cached table, so later requests do not see the change; in APISIX they do", "keep what changes in ngx.shared")
	}
}

// noteCaches adds at most one warning for all caches of the source.
func (l *linter) noteCaches() {
	switch {
	case l.caches.first == 0:
	case l.caches.unclear || !l.caches.called:
		l.warn(l.caches.first, "core.lrucache keeps copies of plain data: other values last for one request, and a change to a cached table is not kept", "")
	}
}
