package luaapi

import (
	"slices"
	"strings"

	"github.com/yuin/gopher-lua/ast"
)

// This file has the linter's walk over expressions.

func (l *linter) expressions(all ...ast.Expr) (found []value) {
	for _, e := range all {
		found = append(found, l.expression(e))
	}
	return found
}

// expression checks one, which may be nil.
func (l *linter) expression(e ast.Expr) value {
	v := l.evaluate(e)
	if v.path == "ctx" || v.path == "ngx.ctx" {
		v.node = nodeIn(l.shared, v.path)
	}
	return v
}

func (l *linter) evaluate(e ast.Expr) value {
	switch e := e.(type) {
	case *ast.IdentExpr:
		return l.variable(e)
	case *ast.AttrGetExpr:
		return l.field(e.Line(), l.expression(e.Object), l.expression(e.Key).text)
	case *ast.FuncCallExpr:
		return l.call(e)
	case *ast.FunctionExpr:
		return l.function(e)
	case *ast.TableExpr:
		return l.table(e)
	case *ast.StringExpr:
		if strings.Contains(e.Value, "PRIVATE KEY-----") && len(e.Value) > 100 {
			l.warnOfKey(e.Line(), "the source has a private key")
		}
		return value{constant: true, text: e.Value}
	case *ast.NumberExpr:
		return value{constant: true, digits: e.Value}
	case *ast.TrueExpr, *ast.FalseExpr:
		return value{constant: true}
	case *ast.NilExpr:
		return value{isNil: true}
	case *ast.LogicalOpExpr:
		return l.logical(e.Operator, l.expression(e.Lhs), l.expression(e.Rhs))
	case *ast.RelationalOpExpr:
		if a, b := l.expression(e.Lhs), l.expression(e.Rhs); e.Operator == "==" || e.Operator == "~=" {
			l.compare(e.Line(), a, b)
			l.compare(e.Line(), b, a)
		}
	case *ast.StringConcatOpExpr:
		if a, b := l.expression(e.Lhs), l.expression(e.Rhs); a.constant && b.constant && l.textBudget >= 0 {
			return l.withinBudget(value{constant: true, text: a.text + a.digits + b.text + b.digits})
		}
	case *ast.ArithmeticOpExpr:
		l.expressions(e.Lhs, e.Rhs)
	case *ast.UnaryMinusOpExpr:
		if v := l.expression(e.Expr); v.digits != "" {
			return value{constant: true, digits: "-" + v.digits}
		}
	case *ast.UnaryNotOpExpr:
		l.test(l.expression(e.Expr))
	case *ast.UnaryLenOpExpr:
		l.expression(e.Expr)
	}
	return value{}
}

// withinBudget charges for a constant that is not written where it is used, and forgets it once the budget is spent.
func (l *linter) withinBudget(v value) value {
	if l.textBudget -= len(v.text) + len(v.keys); l.textBudget < 0 {
		v.constant, v.text, v.keys = false, "", nil
	}
	return v
}

func (l *linter) variable(e *ast.IdentExpr) value {
	v, isLocal := l.lookup(e.Value)
	switch {
	case isLocal:
	case l.api.globals.Get(e.Value) != nil:
		return value{path: e.Value}
	case slices.Contains(missingGlobals, e.Value):
		l.missing(e.Line(), e.Value)
		return value{sort: unknownSort}
	default:
		l.globalReads = append(l.globalReads, e)
	}
	return l.withinBudget(v.value())
}

func (l *linter) table(e *ast.TableExpr) value {
	t := value{node: &node{}, constructed: true}
	for _, f := range e.Fields {
		name, v := l.expression(f.Key).text, l.expression(f.Value)
		l.checkSecret(name, f.Value)
		t.node.fieldFor(name, v).assign(v)
		t.sort = max(t.sort, v.sort)
		if name != "" && !v.isNil {
			t.keys = append(t.keys, name)
		}
		if v.text != "" {
			t.items = append(t.items, v.text)
		}
	}
	return t
}

func (l *linter) logical(operator string, a, b value) value {
	if operator == "and" {
		l.test(a)
		v := b.or(value{})
		v.node = b.node
		return v
	}
	v := a.or(b)
	v.present, v.operands = a.present || b.present, &node{from: []*node{a.node, a.operands, b.node}}
	if b.isNil {
		v.node = a.node
	} else if !a.present {
		v.node = &node{from: []*node{b.node}}
		for _, table := range []*node{a.node, b.node} {
			if table != nil {
				share(v.node, table)
			}
		}
	}
	return v
}

// field checks the read of one. key is "" if it is computed.
func (l *linter) field(line int, parent value, key string) value {
	l.usedFields[key] = true
	l.checkForwardedFor(line, key)
	if parent.path != "" && (key != "" || parent.path == "ngx.shared") {
		if path := l.member(line, parent.path, key); path != "" {
			return value{path: path}
		}
	}
	n := parent.node.field(key)
	if key == computedField || n == nil || n.assignments == 0 {
		v := parent.element()
		v.node = n
		return v
	}
	v := l.withinBudget(n.value())
	v.cached = v.cached || parent.cached
	return v
}

// member returns the path of a field of the API, and warns if muster lacks it.
func (l *linter) member(line int, parent, key string) string {
	path := parent + "." + key
	switch {
	case parent == "ngx.shared":
		return "ngx.shared.DICT"
	case path == "ngx.ctx.api_ctx":
		return "ctx"
	case path == "ctx.jwt_auth_payload", path == "ngx.var.upstream_uri", path == "ctx.var.upstream_uri", path == "ctx.var.request_uri":
	case parent == "ngx.var" && !isVariable(key), parent == "ctx.var" && !isVariable(key) && !strings.HasPrefix(key, "post_arg_"):
		l.warnUnless(path, line, "the variable "+key+" is not available in muster", referenceHint)
	case parent == "ctx" && slices.Contains(ctxResults, key):
		l.warnUnless(path, line, "muster's plugins do not set "+path+", and reading it fails unless other code of the route has set it",
			"read the request header in which the plugin passes the value on")
	case parent == "ctx" && slices.Contains(ctxMissing, key), recordFields[parent] != nil && !slices.Contains(recordFields[parent], key):
		l.missing(line, path)
	case path == "ctx.var", recordFields[path] != nil, l.api.named[path] != nil:
		return path
	case l.api.objects[parent] != nil:
		l.missing(line, path)
	}
	return ""
}

// checkAssignedField checks an assignment to a field of the API. name is "" if it is computed.
func (l *linter) checkAssignedField(line int, parent, name string, v value) {
	path := parent + "." + name
	switch settable := name == "" || name == "args" || name == "upstream_uri"; {
	case parent == "ctx.var" && isOwnVariable(name):
		l.defined[path], l.assignedVariables = true, append(l.assignedVariables, strings.Clone(name))
	case parent == "ctx" && slices.Contains(ctxResults, name):
		l.defined[path] = true
	case parent == "ngx.header":
		l.checkResponseHeader(line, name, v)
	case parent == "ctx" && isReadOnlyField(name), parent == "ngx.var" && !settable, parent == "ctx.var" && !settable && !strings.HasPrefix(name, "http_"),
		recordFields[parent] != nil, l.isLibrary(parent) && l.api.named[path] != true:
		l.warn(line, "code cannot set "+strings.TrimSuffix(path, "."), referenceHint)
	}
}

func (l *linter) missing(line int, name string) {
	l.warn(line, name+" is not available in muster", referenceHint)
}

func (l *linter) isLibrary(path string) bool {
	return l.api.objects[path] != nil || slices.Contains(standardLibraries, path)
}
