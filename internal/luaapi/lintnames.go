package luaapi

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/resource"
)

// This file has the warnings about names that code uses and may not have.

// checkForwardedFor warns if a name that code reads is X-Forwarded-For, or its variable.
func (l *linter) checkForwardedFor(line int, name string) {
	if catalog.SameHeader(strings.TrimPrefix(name, "http_"), "x-forwarded-for") {
		l.warn(line, "X-Forwarded-For ends in the connection's address; in APISIX it is the header as it arrived, or nil",
			"read ctx.var.remote_addr, which has the client's address if the group has trusted_proxies")
	}
}

// checkGlobals warns at the first read of each global that nothing assigns. Each source has globals of its own.
func (l *linter) checkGlobals() {
	var known []string
	warned := map[string]bool{}
	for _, read := range l.globalReads {
		name := read.Value
		if l.globals[name].assignments > 0 || warned[name] || len(l.warnings) >= maxWarnings {
			continue
		}
		warned[name] = true
		if known == nil {
			known = l.variableNames()
		}
		hint := "assign it, or declare it with local"
		if near := resource.Nearest(name, known); near == name {
			hint = "the local variable of that name is not in scope here; declare it earlier, or in an outer block"
		} else if near != "" && len(name) > 2 { // any two short names are near
			hint = fmt.Sprintf("did you mean %q?", near)
		}
		l.warn(read.Line(), "the global "+name+" is never assigned, so it is always nil", hint)
	}
}

// variableNames returns the names of all variables that have a value somewhere in the source.
func (l *linter) variableNames() []string {
	names := slices.AppendSeq(slices.Collect(maps.Keys(l.locals)), maps.Keys(fieldsOf(l.api.globals)))
	for name, global := range l.globals {
		if global.assignments > 0 {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}
