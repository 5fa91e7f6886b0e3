package lua

import (
	"fmt"
	"slices"
	"strings"

	"github.com/yuin/gopher-lua/ast"
)

const (
	maxLocals   = 200
	maxUpvalues = 120
	// chainLinks is how many links of a chain such as a+b+c or a.b.c count as one level. The tree nests
	// them, but Lua does not limit them.
	chainLinks = 5
)

// prototype is a compiled function.
type prototype struct {
	chunk      string
	line       int
	parameters []*variable
	vararg     bool
	slots      int
	height     int // of the syntax tree, without nested functions
	body       statement
}

// variable is a local variable. captured is final only after its scope is compiled, so code reads it as it runs.
type variable struct {
	slot     int
	captured bool
	name     string
	owner    *prototype
	shadowed *variable
}

// declare makes a new instance of the variable.
func (v *variable) declare(s *State, value Value) {
	if v.captured {
		s.Alloc(cellBytes)
		value = &cell{value: value}
	}
	s.slots[v.slot] = value
}

// functionScope is the function that is being compiled.
type functionScope struct {
	proto    *prototype
	locals   []*variable // in scope
	upvalues []*variable
	gotos    []pendingGoto
	loops    int
	height   int
}

// compiler turns a syntax tree into Go closures. After an error it continues, and its output is dropped.
type compiler struct {
	*functionScope
	chunk   string
	visible map[string]*variable
	labels  map[string]control
	depth   int // in links; see chainLinks
	nodes   int // compiled since the last call of cost
	line    int // the greatest so far, which is where LuaJIT reports an operator
	err     *Error
}

func compileTree(name string, stmts []ast.Stmt) (*Chunk, error) {
	c := &compiler{chunk: name, line: 1, visible: map[string]*variable{}, labels: map[string]control{}}
	main := c.function(nil, true, stmts)
	if c.err != nil {
		return nil, c.err
	}
	return &Chunk{main.proto}, nil
}

func (c *compiler) fail(line int, format string, args ...any) {
	if c.err == nil {
		c.err = &Error{Chunk: c.chunk, Line: line, Message: fmt.Sprintf(format, args...)}
	}
}

// enter descends to a node, and reports whether to compile it. leave must follow.
func (c *compiler) enter(node ast.PositionHolder, links int) bool {
	c.nodes++
	c.line = max(c.line, node.Line())
	c.height++
	c.proto.height = max(c.proto.height, c.height)
	if c.depth += links; c.depth > maxLevels*chainLinks {
		c.fail(c.line, "%s", tooDeep)
	}
	return c.err == nil
}

func (c *compiler) leave(links int) {
	c.height--
	c.depth -= links
}

// cost returns the steps for the nodes that were compiled since the last call.
func (c *compiler) cost() int {
	n := c.nodes
	c.nodes = 0
	return n
}

func (c *compiler) function(parameters []string, vararg bool, body []ast.Stmt) *functionScope {
	outer, nodes := c.functionScope, c.cost()
	inner := &functionScope{proto: &prototype{chunk: c.chunk, line: c.line, vararg: vararg}}
	c.functionScope = inner
	inner.proto.parameters = c.declare(parameters...)
	inner.proto.body = c.block(body)
	for _, g := range inner.gotos {
		c.fail(g.line, "undefined label '%s'", g.label)
	}
	c.closeScope(0)
	c.functionScope, c.nodes = outer, nodes
	return inner
}

func (c *compiler) declare(names ...string) []*variable {
	first := len(c.locals)
	for _, name := range names {
		v := &variable{slot: len(c.locals), name: name, owner: c.proto, shadowed: c.visible[name]}
		c.visible[name] = v
		c.locals = append(c.locals, v)
	}
	if len(c.locals) > maxLocals {
		c.fail(c.line, "a function has more than %d local variables", maxLocals)
	}
	c.nodes += len(names)
	c.proto.slots = max(c.proto.slots, len(c.locals))
	return slices.Clone(c.locals[first:])
}

// closeScope ends all local variables but the first n.
func (c *compiler) closeScope(n int) {
	for _, v := range slices.Backward(c.locals[n:]) {
		c.visible[v.name] = v.shadowed
	}
	c.locals = c.locals[:n]
}

// upvalue returns the position of an outer function's variable among the upvalues of the current function.
func (c *compiler) upvalue(v *variable) int {
	if i := slices.Index(c.upvalues, v); i >= 0 {
		return i
	}
	if len(c.upvalues) == maxUpvalues {
		c.fail(c.line, "a function has more than %d upvalues", maxUpvalues)
		return 0
	}
	v.captured = true
	c.upvalues = append(c.upvalues, v)
	return len(c.upvalues) - 1
}

func (c *compiler) closure(e *ast.FunctionExpr, parameters []string) expression {
	inner := c.function(parameters, e.ParList.HasVargs, e.Stmts)
	c.line = max(c.line, e.LastLine())
	c.nodes += 4 + len(inner.upvalues)
	proto := inner.proto
	sources := make([]int, len(inner.upvalues)) // a slot, or the complement of an upvalue's position
	for i, v := range inner.upvalues {
		sources[i] = v.slot
		if v.owner != c.proto {
			sources[i] = ^c.upvalue(v)
		}
	}
	return func(s *State) Value {
		s.Alloc(functionBytes + 8*len(sources))
		f := &Function{proto: proto, globals: s.function.globals, upvalues: make([]*cell, len(sources))}
		for i, source := range sources {
			if source >= 0 {
				f.upvalues[i] = s.slots[source].(*cell)
			} else {
				f.upvalues[i] = s.function.upvalues[^source]
			}
		}
		return f
	}
}

// isLocal reports whether e is a local variable of the current function.
func (c *compiler) isLocal(e ast.Expr) bool {
	name, ok := e.(*ast.IdentExpr)
	return ok && c.visible[name.Value] != nil && c.visible[name.Value].owner == c.proto
}

// describe names an operand for error messages, or returns "".
func (c *compiler) describe(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.IdentExpr:
		if c.isLocal(e) {
			return "local '" + e.Value + "'"
		} else if c.visible[e.Value] != nil {
			return "upvalue '" + e.Value + "'"
		}
		return "global '" + e.Value + "'"
	case *ast.AttrGetExpr:
		if key, ok := e.Key.(*ast.StringExpr); ok {
			name, _, _ := strings.Cut(key.Value, "\x00") // as in LuaJIT
			return "field '" + name + "'"
		}
	}
	return ""
}

func (c *compiler) readVariable(name string) expression {
	v := c.visible[name]
	if v == nil {
		key, line := Value(name), c.line
		return func(s *State) Value {
			s.line = line
			return s.index(s.function.globals, key, "")
		}
	}
	if v.owner != c.proto {
		i := c.upvalue(v)
		return func(s *State) Value { return s.function.upvalues[i].value }
	}
	return func(s *State) Value {
		if v.captured {
			return s.slots[v.slot].(*cell).value
		}
		return s.slots[v.slot]
	}
}

func (c *compiler) writeVariable(name string) func(*State, Value) {
	v := c.visible[name]
	if v == nil {
		key := Value(name)
		return func(s *State, value Value) { s.setIndex(s.function.globals, key, value, "") }
	}
	if v.owner != c.proto {
		i := c.upvalue(v)
		return func(s *State, value Value) { s.setCell(s.function.upvalues[i], value) }
	}
	return func(s *State, value Value) {
		if v.captured {
			s.setCell(s.slots[v.slot].(*cell), value)
		} else {
			s.slots[v.slot] = value
		}
	}
}

func (s *State) setCell(c *cell, value Value) {
	if c.frozen {
		s.fail("attempt to change a read-only variable")
	}
	c.value = value
}
