package luaapi

import "slices"

// AssignedVariables returns the names that a source assigns in ctx.var, sorted. It uses the linter, so that code which lint
// accepts can read them.
func (a *API) AssignedVariables(source string) []string {
	l := a.newLintRun(nil).lint(Source{Text: source})
	slices.Sort(l.assignedVariables)
	return slices.Compact(l.assignedVariables)
}
