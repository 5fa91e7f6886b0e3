package luaapi

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/yuin/gopher-lua/ast"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/internal/lua"
	"github.com/musterhq/muster/internal/manual"
)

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
}

// Lint returns at most 50 warnings, by line, and none for a source that does not parse. custom is false for an
// inline function. exists reports whether a custom plugin of a name can be required.
func (a *API) Lint(source string, custom bool, exists func(plugin string) bool) []Warning {
	block, err := lua.Parse("", source)
	if err != nil {
		return nil
	}
	l := &linter{api: a, custom: custom, exists: exists, locals: map[string][]local{}, ownVariables: map[string]bool{}, usedFields: map[string]bool{}, regexBudget: 10 * LoadSteps}
	if custom {
		l.plugin = pluginFields(block)
	}
	l.block(block)
	l.checkPlugin()
	for _, use := range l.variables {
		if !l.ownVariables[use.Message] {
			l.warn(use.Line, "the variable "+use.Message+" is not available in muster", referenceHint)
		}
	}
	slices.SortStableFunc(l.warnings, func(a, b Warning) int { return cmp.Compare(a.Line, b.Line) })
	return l.warnings
}

// local is a local variable. path is the full name of the part of the API that it holds, if that is known.
type local struct {
	path     string
	topLevel bool
}

type linter struct {
	api    *API
	custom bool
	exists func(string) bool

	// locals has the declarations of each name, the innermost last. declared lists the names in scope in their order.
	locals   map[string][]local
	declared []string
	// functions counts the enclosing functions.
	functions int
	// phase is set if the innermost function is the plugin's for a phase.
	phase Phase

	// plugin has the fields of a custom plugin's table, and usedFields the names of the fields that the source reads, in any table.
	plugin     map[string]pluginField
	usedFields map[string]bool

	// variables has the reads of unknown variables, with the name as the message. The source may define them later.
	variables    []Warning
	ownVariables map[string]bool
	regexBudget  int
	warnings     []Warning
}

func (l *linter) warn(line int, message, hint string) {
	if w := (Warning{line, message, hint}); len(l.warnings) < maxWarnings && !slices.Contains(l.warnings, w) {
		l.warnings = append(l.warnings, w)
	}
}

func (l *linter) declare(name, path string) {
	if path == "" && (name == "ctx" || name == "api_ctx") {
		path = "ctx"
	}
	l.locals[name], l.declared = append(l.locals[name], local{path, l.functions == 0}), append(l.declared, name)
}

func (l *linter) lookup(name string) (local, bool) {
	if all := l.locals[name]; len(all) > 0 {
		return all[len(all)-1], true
	}
	return local{topLevel: true}, false
}

// block checks statements in a scope that begins with some names.
func (l *linter) block(statements []ast.Stmt, names ...string) {
	outer := len(l.declared)
	for _, name := range names {
		l.declare(name, "")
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
		if len(s.Exprs) == 1 {
			if _, is := s.Exprs[0].(*ast.FunctionExpr); is {
				l.declare(s.Names[0], "") // it may call itself
			}
		}
		paths := append(l.expressions(s.Exprs...), make([]string, len(s.Names))...)
		for i, name := range s.Names {
			l.declare(name, paths[i])
			if i < len(s.Exprs) {
				l.checkSecret(name, s.Exprs[i])
			}
		}
	case *ast.AssignStmt:
		l.expressions(s.Rhs...)
		for i, target := range s.Lhs {
			if name := l.assignment(target); i < len(s.Rhs) {
				l.checkSecret(name, s.Rhs[i])
			}
		}
	case *ast.FuncCallStmt:
		l.expressions(s.Expr)
	case *ast.FuncDefStmt:
		if name, is := s.Name.Func.(*ast.IdentExpr); is {
			if _, found := l.lookup(name.Value); !found {
				l.declare(name.Value, "")
			}
		} else if s.Name.Func != nil {
			l.assignment(s.Name.Func)
		}
		l.expressions(s.Func)
	case *ast.ReturnStmt:
		l.expressions(s.Exprs...)
	case *ast.DoBlockStmt:
		l.block(s.Stmts)
	case *ast.IfStmt:
		l.expressions(s.Condition)
		l.block(s.Then)
		l.block(s.Else)
	case *ast.WhileStmt:
		l.expressions(s.Condition)
		l.block(s.Stmts)
	case *ast.RepeatStmt:
		l.block(append(slices.Clip(s.Stmts), &ast.FuncCallStmt{Expr: s.Condition}))
	case *ast.NumberForStmt:
		l.expressions(s.Init, s.Limit, s.Step)
		l.block(s.Stmts, s.Name)
	case *ast.GenericForStmt:
		l.expressions(s.Exprs...)
		l.block(s.Stmts, s.Names...)
	}
}

// assignment checks the target of one, and returns its last name.
func (l *linter) assignment(target ast.Expr) (name string) {
	if field, is := target.(*ast.AttrGetExpr); is {
		parent := l.expressions(field.Object, field.Key)[0]
		name, _ = literal(field.Key)
		switch settable := name == "" || name == "args" || name == "upstream_uri"; {
		case (parent == "ctx.var" && isOwnVariable(name)) || name == "upstream_uri":
			l.ownVariables[name] = true
		case parent == "ctx" && isReadOnlyField(name), parent == "ngx.var" && !settable, parent == "ctx.var" && !settable && !strings.HasPrefix(name, "http_"),
			l.isLibrary(parent) && l.api.named[parent+"."+name] != true:
			l.warn(target.Line(), fmt.Sprintf("code cannot set %s.%s", parent, name), referenceHint)
		}
		if parent != "" {
			return name
		}
	} else if variable, is := target.(*ast.IdentExpr); is {
		name = variable.Value
	}
	l.checkLifetime(target)
	return name
}

// checkLifetime warns if a function changes a top-level variable, or a table in one.
func (l *linter) checkLifetime(target ast.Expr) {
	line := target.Line()
	for field, is := target.(*ast.AttrGetExpr); is; field, is = target.(*ast.AttrGetExpr) {
		target = field.Object
	}
	if name, is := target.(*ast.IdentExpr); is && l.functions > 0 {
		if v, _ := l.lookup(name.Value); v.topLevel && v.path == "" && name.Value != "_" && name.Value != "ngx" {
			l.warn(line, "a function changes "+name.Value+", which starts anew with each request", "keep state between requests in ngx.shared")
		}
	}
}

func (l *linter) checkSecret(name string, value ast.Expr) {
	if fallback, is := value.(*ast.LogicalOpExpr); is {
		value = fallback.Rhs
	}
	if text, ok := literal(value); ok && secretName.MatchString(name) && secretValue.MatchString(text) && !strings.Contains(catalog.Dashed(text), catalog.Dashed(name)) {
		l.warnOfKey(value.Line(), name+" looks like a key")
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

// expressions checks each, and returns the paths of their values.
func (l *linter) expressions(all ...ast.Expr) (paths []string) {
	for _, e := range all {
		paths = append(paths, l.expression(e))
	}
	return paths
}

func (l *linter) expression(e ast.Expr) (path string) {
	switch e := e.(type) {
	case *ast.IdentExpr:
		if v, found := l.lookup(e.Value); found {
			return v.path
		}
		if l.api.globals.Get(e.Value) != nil {
			return e.Value
		}
		if slices.Contains(missingGlobals, e.Value) {
			l.missing(e.Line(), e.Value)
		}
	case *ast.AttrGetExpr:
		parent := l.expressions(e.Object, e.Key)[0]
		if key, ok := literal(e.Key); ok || parent == "ngx.shared" {
			return l.field(e.Line(), parent, key)
		}
	case *ast.FuncCallExpr:
		return l.call(e)
	case *ast.FunctionExpr:
		outer := l.phase
		l.functions, l.phase = l.functions+1, l.phaseOf(e)
		l.block(e.Stmts, append([]string{"self"}, e.ParList.Names...)...)
		l.functions, l.phase = l.functions-1, outer
	case *ast.TableExpr:
		for _, f := range e.Fields {
			name, _ := literal(f.Key)
			l.expressions(f.Key, f.Value)
			l.checkSecret(name, f.Value)
		}
	case *ast.StringExpr:
		if strings.Contains(e.Value, "PRIVATE KEY-----") && len(e.Value) > 100 {
			l.warnOfKey(e.Line(), "the source has a private key")
		}
	case *ast.LogicalOpExpr:
		l.expressions(e.Lhs, e.Rhs)
	case *ast.RelationalOpExpr:
		l.expressions(e.Lhs, e.Rhs)
	case *ast.StringConcatOpExpr:
		l.expressions(e.Lhs, e.Rhs)
	case *ast.ArithmeticOpExpr:
		l.expressions(e.Lhs, e.Rhs)
	case *ast.UnaryMinusOpExpr:
		l.expressions(e.Expr)
	case *ast.UnaryNotOpExpr:
		l.expressions(e.Expr)
	case *ast.UnaryLenOpExpr:
		l.expressions(e.Expr)
	}
	return ""
}

func (l *linter) missing(line int, name string) {
	l.warn(line, name+" is not available in muster", referenceHint)
}

func (l *linter) isLibrary(path string) bool {
	return l.api.objects[path] != nil || slices.Contains(standardLibraries, path)
}

// field returns the path of a field, and warns if muster lacks it.
func (l *linter) field(line int, parent, key string) string {
	path := parent + "." + key
	l.usedFields[key] = true
	switch {
	case parent == "ngx.shared":
		return "ngx.shared.DICT"
	case path == "ngx.ctx.api_ctx":
		return "ctx"
	case parent == "ngx.var" && !isVariable(key), parent == "ctx.var" && !isVariable(key) && !strings.HasPrefix(key, "post_arg_"):
		l.variables = append(l.variables, Warning{Line: line, Message: key})
	case parent == "ctx" && slices.Contains(ctxMissing, key), recordFields[parent] != nil && !slices.Contains(recordFields[parent], key):
		l.missing(line, path)
	case path == "ctx.var", recordFields[path] != nil, l.api.named[path] != nil:
		return path
	case l.api.objects[parent] != nil:
		l.missing(line, path)
	}
	return ""
}

func (l *linter) call(e *ast.FuncCallExpr) (path string) {
	paths, args := l.expressions(append([]ast.Expr{e.Func, e.Receiver}, e.Args...)...), e.Args
	function := paths[0]
	if e.Receiver != nil {
		function = l.field(e.Line(), paths[1], e.Method)
	}
	if function == "pcall" && len(args) > 0 {
		function, args = paths[2], args[1:]
	}
	if phases := l.api.phases[function]; l.phase != "" && phases != nil && !slices.Contains(phases, l.phase) {
		l.warn(e.Line(), fmt.Sprintf("%s fails in %s", function, l.phase), fmt.Sprintf("its phases are %v", phases))
	}
	args = append(slices.Clip(args), nil, nil, nil, nil)
	first, isLiteral := literal(args[0])
	switch library, name := splitName(function); {
	case function == "require" && isLiteral:
		if module := l.require(e.Line(), first); paths[0] != "pcall" {
			return module
		}
	case function == "require":
		l.warn(e.Line(), "the name of a module is not literal", "only built-in modules can be required in this way")
	case function == "apisix.core.request.header" && args[1] == nil && !isMultiple(args[0]):
		l.warn(e.Line(), headerUsage, "")
	case name == "register_var":
		l.ownVariables[first] = true
	case name == "insert" && args[0] != nil:
		l.checkLifetime(args[0])
	case name == "new" && (strings.HasPrefix(library, "resty.") || strings.HasPrefix(library, "cjson")):
		return library
	case library == "ngx.re" && strings.HasSuffix(name, "sub"):
		l.checkRegex(args[1], args[3])
	case library == "ngx.re":
		l.checkRegex(args[1], args[2])
	case (library == "ngx.req" || library == "apisix.core.request") && strings.HasSuffix(name, "_header"):
		if second, ok := literal(args[1]); ok && !isLiteral && library != "ngx.req" {
			first = second
		}
		if isPrivate(first) || among(trustedHeaders, first) {
			l.warn(e.Line(), "code cannot change the header "+first, referenceHint)
		}
	}
	return ""
}

func (l *linter) require(line int, name string) (path string) {
	plugin := strings.TrimPrefix(name, pluginPrefix)
	switch {
	case l.api.builtIn(name) != nil:
		return name
	case Reserved(plugin):
		l.warn(line, "the module "+name+" is not available in muster; code fails where it uses the module", referenceHint)
	case !l.custom:
		l.warn(line, "an inline function cannot require "+name+"; code fails where it uses the module", "move the code into a custom plugin")
	case l.exists == nil || !l.exists(plugin):
		l.warn(line, "the module "+name+" is neither built in nor a custom plugin; code fails where it uses the module", "add "+plugin+" to custom_plugins")
	}
	return ""
}

func (l *linter) checkRegex(pattern, options ast.Expr) {
	text, ok := literal(pattern)
	flags, _ := literal(options)
	key := newRegexKey(text, flags)
	if l.regexBudget -= key.parseCost() + maxRegexSize; ok && l.regexBudget >= 0 {
		if _, err := compileRegex(key); err != nil {
			l.warn(pattern.Line(), fmt.Sprintf("muster cannot run this regular expression: %v", err), "write it for RE2, without lookaround and backreferences")
		}
	}
}
