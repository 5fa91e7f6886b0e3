package compile

import (
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/internal/level"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// recompile compiles the whole view, whose level differs from c's, and returns what differs from c.
// Any resource may depend on the level.
func (c *Compiled) recompile(v state.View) (*Compiled, Delta, resource.Problems) {
	next, delta, problems := Full(v)
	delta.Upsert = slices.DeleteFunc(delta.Upsert, func(r Resource) bool {
		before := c.effective(r.Key)
		return before != nil && before.View == r.View && string(before.Body) == string(r.Body)
	})
	removed := func(_ []byte, r *Resource) bool {
		if next.effective(r.Key) == nil {
			delta.Remove = append(delta.Remove, r.Key)
		}
		return false
	}
	c.out.Root().Walk(removed)
	c.raw.Root().Walk(removed)
	slices.SortFunc(delta.Remove, compareKeys)
	delta.Remove = slices.Compact(delta.Remove)
	return next, delta, problems
}

// newerVars returns a problem for each condition that the group's level does not have.
func (c *routeCompiler) newerVars(path string, vars []resource.Condition) resource.Problems {
	if c.view.Level() >= level.Fourth {
		return nil
	}
	var problems resource.Problems
	for _, v := range vars {
		what := ""
		switch ofAddress := v.Op == "ipmatch" && !v.Negated; {
		case v.Logic == "AND":
			problems = append(problems, c.newerVars(path, v.All)...)
		case v.Logic != "":
			what = v.Logic
		case catalog.VariableNamed(v.Var).Added&catalog.InConditions != 0:
			what = "the variable " + v.Var
		case strings.ContainsAny(v.Op, "<>"), v.Var == "remote_addr" && !ofAddress, v.Var != "remote_addr" && v.Op == "ipmatch":
			what = "this comparison"
		}
		if what != "" {
			problems = append(problems, *unsupported(path+v.Path, what+" needs level 4", "raise the group's level"))
		}
	}
	return problems
}
