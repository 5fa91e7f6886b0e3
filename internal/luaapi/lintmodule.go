package luaapi

import (
	"fmt"
	"maps"
	"slices"

	"github.com/yuin/gopher-lua/ast"

	"github.com/musterhq/muster/resource"
)

// This file has the warnings about the table that a custom plugin returns.

// pluginField is a field of a plugin's table.
type pluginField struct {
	line  int
	value ast.Expr
	// colon is set for `function _M:name()`.
	colon bool
}

// pluginFields returns the fields that the top level of a source gives the table that it returns. It returns none for a library,
// which has no priority.
func pluginFields(block []ast.Stmt) map[string]pluginField {
	fields, table := map[string]pluginField{}, ""
	addTable := func(e ast.Expr) {
		if t, is := e.(*ast.TableExpr); is {
			for _, f := range t.Fields {
				name, _ := literal(f.Key)
				fields[name] = pluginField{line: f.Value.Line(), value: f.Value}
			}
		}
	}
	addField := func(target, value ast.Expr) {
		if field, is := target.(*ast.AttrGetExpr); is && table != "" && variableName(field.Object) == table {
			name, _ := literal(field.Key)
			fields[name] = pluginField{line: value.Line(), value: value}
		}
	}
	for _, s := range slices.Backward(block) { // the return names the table
		switch s := s.(type) {
		case *ast.ReturnStmt:
			if len(s.Exprs) > 0 {
				table = variableName(s.Exprs[0])
				addTable(s.Exprs[0])
			}
		case *ast.LocalAssignStmt:
			if i := slices.Index(s.Names, table); i >= 0 && i < len(s.Exprs) {
				addTable(s.Exprs[i])
			}
		case *ast.AssignStmt:
			for i := range min(len(s.Lhs), len(s.Rhs)) {
				addField(s.Lhs[i], s.Rhs[i])
			}
		case *ast.FuncDefStmt:
			addField(s.Name.Func, s.Func)
			if table != "" && variableName(s.Name.Receiver) == table {
				fields[s.Name.Method] = pluginField{line: s.Func.Line(), value: s.Func, colon: true}
			}
		}
	}
	if _, found := fields["priority"]; !found {
		return nil
	}
	return fields
}

// inlineFields returns the function that the source of an inline one returns, as the field for its phase.
func inlineFields(block []ast.Stmt, phase Phase) map[string]pluginField {
	for _, s := range block {
		if s, is := s.(*ast.ReturnStmt); is && len(s.Exprs) > 0 && phase != "" {
			return map[string]pluginField{string(phase): {line: s.Line(), value: s.Exprs[0]}}
		}
	}
	return nil
}

// variableName returns "" for an expression that is not a variable.
func variableName(e ast.Expr) string {
	if variable, is := e.(*ast.IdentExpr); is {
		return variable.Value
	}
	return ""
}

// phaseOf returns the phase that a function of the plugin is defined for, or "".
func (l *linter) phaseOf(f *ast.FunctionExpr) Phase {
	for _, phase := range Phases() {
		if l.plugin[string(phase)].value == f {
			return phase
		}
	}
	return ""
}

// checkPlugin warns of functions that are meant for muster to call, and are misspelt or defined with a colon.
func (l *linter) checkPlugin() {
	hooks := []string{"check_schema"}
	for _, phase := range Phases() {
		hooks = append(hooks, string(phase))
	}
	for _, name := range slices.Sorted(maps.Keys(l.plugin)) {
		field := l.plugin[name]
		if _, isFunction := field.value.(*ast.FunctionExpr); !isFunction && variableName(field.value) == "" {
			continue
		}
		switch hook := resource.Nearest(name, hooks); {
		case hook == "":
		case hook == name && field.colon:
			l.warn(field.line, name+" is defined with a colon, so self gets its first argument, conf", "write a dot in place of the colon")
		case l.plugin[hook].value == nil && !l.usedFields[name]:
			l.warn(field.line, "muster never calls the plugin's "+name, fmt.Sprintf("did you mean %q?", hook))
		}
	}
}
