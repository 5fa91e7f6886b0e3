package plugin

import (
	"fmt"
	"slices"

	"github.com/musterhq/muster/internal/luaapi"
	"github.com/musterhq/muster/internal/owner"
	"github.com/musterhq/muster/resource"
)

// APISIX has one ctx for all code of a request. Muster has one for each scope, and separate ones for global rules. A check
// that reads what other code has left in ctx would then find nil, and might let the request pass.

// scopeOf returns the scope of some code.
func (s *Plugins) scopeOf(c Configured) luaapi.Scope {
	scope := luaapi.Scope{Owner: owner.Of(s.object(c.Origin))}
	if resource.IsInlineCode(c.Name) {
		scope.Namespace = c.Config.GetFields()[resource.StateNamespace].GetStringValue()
	}
	return scope
}

// ContextFields returns the [luaapi.ContextFields] of code and its libraries; none for other plugins.
func (s *Plugins) ContextFields(c Configured) (all luaapi.ContextFields) {
	for _, library := range s.Libraries(c.Name) {
		all = append(all, scanOnce(s, library, func() luaapi.ContextFields { return luaapi.ScanContext(library.GetSource()) })...)
	}
	for _, f := range s.inlineFunctions(c) {
		all = append(all, f.context...)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// warnOfScopes warns where code of one program reads a field of ctx that code of another scope sets.
func (o *Output) warnOfScopes(code []Configured) {
	for _, c := range code {
		for _, other := range code {
			if o.set.scopeOf(c) == o.set.scopeOf(other) {
				continue
			}
			if field := o.set.ContextFields(c).Common(o.set.ContextFields(other)); field != "" {
				o.Warnings = append(o.Warnings, resource.Problem{
					Object: c.Origin, Path: "plugins." + c.Name, Code: resource.CodeUnsupported, Warning: true, Hint: ContextHint,
					Message: fmt.Sprintf("it does not share %s with %s, which has another owner or state_namespace; in APISIX it does", field, other.Name),
				})
			}
		}
	}
}

// ContextHint is for code that does not share a field of ctx with other code.
const ContextHint = "the code that reads the field gets nil: pass the value in a request header that is always set or cleared"
