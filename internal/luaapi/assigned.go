package luaapi

import (
	"maps"
	"slices"

	"github.com/musterhq/muster/internal/lua"
)

// AssignedVariables returns the names that a source assigns in ctx.var, sorted.
func (a *API) AssignedVariables(source string) []string {
	block, err := lua.Parse("", source)
	if err != nil {
		return nil
	}
	l := &linter{api: a, locals: map[string][]local{}, ownVariables: map[string]bool{}, usedFields: map[string]bool{}}
	l.block(block)
	return slices.Sorted(maps.Keys(l.ownVariables))
}
