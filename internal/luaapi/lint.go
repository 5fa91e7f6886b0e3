package luaapi

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"github.com/yuin/gopher-lua/ast"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/internal/lua"
	"github.com/musterhq/muster/internal/manual"
)

// This file has the linter's walk over statements and scopes. It visits each node of the syntax tree once.

const maxWarnings = 50

var referenceHint = "see " + manual.URL("docs/reference/lua.md") + " for what code can use"

var (
	secretName  = regexp.MustCompile(`(?i)(secret|passw(or)?d|token|(api|private|secret|signing|access|hmac|aes)[_-]?key)$`)
	secretValue = regexp.MustCompile(`^[^\s:]{8,}$`)
)

// Warning is something in a source that will fail when it runs, or not do what it does in APISIX.
type Warning struct {
	Line          int
	Message, Hint string
	// Unset is set if the warning is a reason to refuse new code.
	Unset *UnsetComparison
}

// Source is code to lint.
type Source struct {
	// Name is that of a custom plugin or library, and empty for an inline function.
	Name, Text string
	// Env has the names that os.getenv knows.
	Env []string
	// Phase is that of an inline function, if it is known.
	Phase Phase
}

// Lint returns the warnings about a source, and none if it does not parse. Those with Unset come first,
// and then the others by line; there are at most 50 of each. libraries are the custom plugins that the source can require, by name.
// One without a text is not examined.
func (a *API) Lint(source Source, libraries map[string]Source) []Warning {
	l := a.newLintRun(libraries).lint(source)
	slices.SortStableFunc(l.warnings, func(a, b Warning) int { return cmp.Compare(a.Line, b.Line) })
	comparisons := l.unsetComparisons()
	return append(comparisons, slices.DeleteFunc(l.warnings, func(w Warning) bool {
		return slices.ContainsFunc(comparisons, func(c Warning) bool { return c.Line == w.Line && strings.HasPrefix(c.Message, w.Message) })
	})...)
}

// lintRun is what the linters of a source and of its libraries share.
type lintRun struct {
	api       *API
	libraries map[string]Source
	// exports has what each source returns, and shared the tables that all code has, such as ctx.
	exports, shared map[string]*node
	// tested has the values that code checks for nil.
	tested      []*node
	comparisons []comparison
}

func (a *API) newLintRun(libraries map[string]Source) *lintRun {
	return &lintRun{api: a, libraries: libraries, exports: map[string]*node{}, shared: map[string]*node{}}
}

// local is a local variable.
type local struct {
	*node
	topLevel bool
}

// scope is a function or the top level.
type scope struct {
	// phase is set if muster calls the function, for this phase.
	phase Phase
	// results stands for the first result of all its returns.
	results *node
}

type linter struct {
	*lintRun
	source Source

	// locals has the declarations of each name, the innermost last. declared lists the names in scope in their order.
	locals   map[string][]local
	declared []string
	globals  map[string]*node
	// functions counts the enclosing functions, and scope is the innermost.
	functions int
	scope     scope

	// plugin has the fields of a custom plugin's table, and usedFields the names of the fields that the source reads, in any table.
	plugin     map[string]pluginField
	usedFields map[string]bool

	// unless has warnings that hold only if the source does not define a name, and defined the names that it defines anywhere.
	unless  []conditional
	defined map[string]bool
	// assignedVariables has the names that it assigns in ctx.var.
	assignedVariables []string
	// globalReads has the reads of globals that muster does not supply.
	globalReads []*ast.IdentExpr
	// unset has the node that stands for all reads of a name that env lacks.
	unset         map[string]*node
	computedReads []computedRead
	caches        cacheUses

	// The budgets bound the work on constants, which a source can use any number of times.
	regexBudget, textBudget int
	warnings                []Warning
}

type conditional struct {
	Warning
	name string
}

func (r *lintRun) lint(source Source) *linter {
	l := &linter{
		lintRun: r, source: source, locals: map[string][]local{}, globals: map[string]*node{}, usedFields: map[string]bool{},
		defined: map[string]bool{}, unset: map[string]*node{}, regexBudget: 10 * LoadSteps, textBudget: 16 * lua.MaxSource,
	}
	l.scope.results = nodeIn(r.exports, source.Name)
	block, err := lua.Parse("", source.Text)
	if err != nil {
		return l
	}
	l.plugin = pluginFields(block)
	if source.Name == "" {
		l.plugin = inlineFields(block, source.Phase)
	}
	l.block(block)
	l.checkPlugin()
	for _, w := range l.unless {
		if !l.defined[w.name] {
			l.warn(w.Line, w.Message, w.Hint)
		}
	}
	l.checkGlobals()
	l.checkComputedReads()
	l.noteCaches()
	return l
}

func (l *linter) warn(line int, message, hint string) {
	if w := (Warning{Line: line, Message: message, Hint: hint}); len(l.warnings) < maxWarnings && !slices.Contains(l.warnings, w) {
		l.warnings = append(l.warnings, w)
	}
}

// warnUnless warns if the source defines a name nowhere, not even further down.
func (l *linter) warnUnless(name string, line int, message, hint string) {
	l.unless = append(l.unless, conditional{Warning{Line: line, Message: message, Hint: hint}, name})
}

// declare adds a local variable. It knows ctx and conf by their usual names.
func (l *linter) declare(name string, v value) {
	if v.path == "" && !v.constructed && (name == "ctx" || name == "api_ctx") {
		v.path = "ctx"
	}
	n := &node{}
	n.assign(v)
	if name == "conf" {
		share(n, nodeIn(l.shared, name))
	}
	l.locals[name], l.declared = append(l.locals[name], local{n, l.functions == 0}), append(l.declared, name)
}

// lookup returns a variable, and whether it is local.
func (l *linter) lookup(name string) (local, bool) {
	if all := l.locals[name]; len(all) > 0 {
		return all[len(all)-1], true
	}
	return local{nodeIn(l.globals, name), true}, false
}

// binding is a variable with which a block begins.
type binding struct {
	name string
	value
}

// block checks statements in a scope of their own.
func (l *linter) block(statements []ast.Stmt, first ...binding) {
	outer := len(l.declared)
	for _, b := range first {
		l.declare(b.name, b.value)
	}
	for _, s := range statements {
		l.statement(s)
	}
	for _, name := range l.declared[outer:] {
		l.locals[name] = l.locals[name][:len(l.locals[name])-1]
	}
	l.declared = l.declared[:outer]
}

func (l *linter) statement(s ast.Stmt) {
	switch s := s.(type) {
	case *ast.LocalAssignStmt:
		l.localAssignment(s)
	case *ast.AssignStmt:
		all := l.spread(s.Rhs, len(s.Lhs))
		for i, target := range s.Lhs {
			if name := l.assignment(target, all[i]); i < len(s.Rhs) {
				l.checkSecret(name, s.Rhs[i])
			}
		}
	case *ast.FuncCallStmt:
		l.expression(s.Expr)
	case *ast.FuncDefStmt:
		l.definition(s)
	case *ast.ReturnStmt:
		l.scope.results.assign(l.spread(s.Exprs, 1)[0])
	case *ast.DoBlockStmt:
		l.block(s.Stmts)
	case *ast.IfStmt:
		l.test(l.expression(s.Condition))
		l.block(s.Then)
		l.block(s.Else)
	case *ast.WhileStmt:
		l.test(l.expression(s.Condition))
		l.block(s.Stmts)
	case *ast.RepeatStmt:
		l.block(append(slices.Clip(s.Stmts), &ast.IfStmt{Condition: s.Condition}))
	case *ast.NumberForStmt:
		l.expressions(s.Init, s.Limit, s.Step)
		l.block(s.Stmts, binding{name: s.Name})
	case *ast.GenericForStmt:
		iterated, variables := l.expressions(s.Exprs...)[0], make([]binding, len(s.Names))
		for i, name := range s.Names {
			variables[i].name = name
			if i == 1 {
				variables[i].value = iterated.element()
				variables[i].choices = iterated.items
			}
		}
		l.block(s.Stmts, variables...)
	}
}

// spread checks the expressions of an assignment, and returns at least n values.
func (l *linter) spread(all []ast.Expr, n int) []value {
	found, rest := l.expressions(all...), value{isNil: true}
	if last := len(all) - 1; last >= 0 && isMultiple(all[last]) {
		rest = value{sort: found[last].element().sort}
		if second := found[last].second; second != nil {
			found = append(found, *second)
		}
	}
	for len(found) < n {
		found = append(found, rest)
	}
	return found
}

func (l *linter) localAssignment(s *ast.LocalAssignStmt) {
	if len(s.Exprs) == 1 {
		if _, is := s.Exprs[0].(*ast.FunctionExpr); is {
			l.declare(s.Names[0], value{}) // it may call itself
		}
	}
	all := l.spread(s.Exprs, len(s.Names))
	for i, name := range s.Names {
		l.declare(name, all[i])
		if i < len(s.Exprs) {
			l.checkSecret(name, s.Exprs[i])
		}
	}
}

func (l *linter) definition(s *ast.FuncDefStmt) {
	if s.Name.Func == nil {
		receiver := l.expression(s.Name.Receiver)
		receiver.node.field(s.Name.Method).assign(l.function(s.Func, binding{"self", receiver}))
	} else if name := variableName(s.Name.Func); name != "" { // it is no state, even within a function
		v, _ := l.lookup(name)
		v.assign(l.function(s.Func))
	} else {
		l.assignment(s.Name.Func, l.function(s.Func))
	}
}

// function checks a function. A method has its receiver as the first parameter.
func (l *linter) function(f *ast.FunctionExpr, parameters ...binding) value {
	own, outer := &node{}, l.scope
	l.functions, l.scope = l.functions+1, scope{l.phaseOf(f), own.field(resultField)}
	for _, name := range f.ParList.Names {
		parameters = append(parameters, binding{name: name})
	}
	for i := range parameters {
		given := own.field(parameterField(i))
		given.receive(parameters[i].node)
		parameters[i].node = given
		if i == 1 && l.scope.phase != "" && parameters[0].name != "self" {
			parameters[i].path = "ctx"
		}
	}
	l.block(f.Stmts, parameters...)
	result := l.scope.results.held
	l.functions, l.scope = l.functions-1, outer
	return value{node: own, sort: object, result: &result}
}

// assignment checks one, and returns the last name of its target.
func (l *linter) assignment(target ast.Expr, v value) (name string) {
	var to *node
	var parent value
	if field, is := target.(*ast.AttrGetExpr); is {
		parent = l.expression(field.Object)
		name = l.expression(field.Key).text
		l.checkAssignedField(target.Line(), parent.path, name, v)
		l.changeTable(field.Object, parent, v)
		to = parent.node.fieldFor(name, v)
	} else {
		name = variableName(target)
		variable, _ := l.lookup(name)
		to = variable.node
	}
	if v.operands != nil && slices.Contains(v.operands.from, to) { // as in `a = a or 1`
		l.test(value{node: to})
	}
	v.constant = v.constant && l.functions == 0
	if parent.path == "" {
		l.checkLifetime(target)
	}
	to.assign(v)
	return name
}

// rootOf returns the name of the variable with which an expression such as a.b[c] begins, or "".
func rootOf(e ast.Expr) string {
	for field, is := e.(*ast.AttrGetExpr); is; field, is = e.(*ast.AttrGetExpr) {
		e = field.Object
	}
	return variableName(e)
}

// checkLifetime warns if a function changes a top-level variable, or a table in one.
func (l *linter) checkLifetime(target ast.Expr) {
	if name := rootOf(target); name != "" && l.functions > 0 {
		if v, _ := l.lookup(name); v.topLevel && v.held.path == "" && name != "_" && name != "ngx" {
			l.warn(target.Line(), "a function changes "+name+", which starts anew with each request", "keep state between requests in ngx.shared")
		}
	}
}

func (l *linter) checkSecret(name string, e ast.Expr) {
	if fallback, is := e.(*ast.LogicalOpExpr); is {
		e = fallback.Rhs
	}
	if text, ok := literal(e); ok && secretName.MatchString(name) && secretValue.MatchString(text) && !strings.Contains(catalog.Dashed(text), catalog.Dashed(name)) {
		l.warnOfKey(e.Line(), name+" looks like a key")
	}
}

func (l *linter) warnOfKey(line int, what string) {
	l.warn(line, what+", and code is not secret", "put the key into the env of a custom plugin, and read it with os.getenv")
}

func literal(e ast.Expr) (string, bool) {
	if s, is := e.(*ast.StringExpr); is {
		return s.Value, true
	}
	return "", false
}

// isMultiple reports whether an expression can have several values.
func isMultiple(e ast.Expr) bool {
	switch e.(type) {
	case *ast.FuncCallExpr, *ast.Comma3Expr:
		return true
	}
	return false
}
