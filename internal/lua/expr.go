package lua

import "github.com/yuin/gopher-lua/ast"

// expression yields one value. Its statement charges the steps.
type expression func(*State) Value

// pusher leaves any number of values on the stack.
type pusher func(*State)

func constant(v Value) expression { return func(*State) Value { return v } }

func (c *compiler) expr(e ast.Expr) expression { return c.nested(e, chainLinks) }

// leftOperand compiles the previous link of a chain.
func (c *compiler) leftOperand(e ast.Expr) expression { return c.nested(e, 1) }

func (c *compiler) nested(e ast.Expr, links int) expression {
	defer c.leave(links)
	if !c.enter(e, links) {
		return nil
	}
	switch e := e.(type) {
	case *ast.NilExpr:
		return constant(nil)
	case *ast.TrueExpr:
		return constant(true)
	case *ast.FalseExpr:
		return constant(false)
	case *ast.NumberExpr:
		f, _ := parseNumber(e.Value)
		return constant(f)
	case *ast.StringExpr:
		return constant(e.Value)
	case *ast.Comma3Expr:
		c.checkVararg()
		return func(s *State) Value { return Arg(s.varargs, 0) }
	case *ast.IdentExpr:
		return c.readVariable(e.Value)
	case *ast.FunctionExpr:
		return c.closure(e, e.ParList.Names)
	case *ast.TableExpr:
		return c.constructor(e)
	case *ast.AttrGetExpr:
		o := c.operands(e.Object, e.Key)
		return func(s *State) Value {
			object, key := o.evaluate(s)
			return s.index(object, key, o.leftName)
		}
	case *ast.FuncCallExpr:
		site := c.callSite(e)
		return func(s *State) Value { return s.popFirst(site.call(s)) }
	case *ast.LogicalOpExpr:
		left, right, decisive := c.leftOperand(e.Lhs), c.expr(e.Rhs), e.Operator == "or"
		return func(s *State) Value {
			if v := left(s); Truthy(v) == decisive {
				return v
			}
			return right(s)
		}
	case *ast.RelationalOpExpr:
		return c.comparison(e)
	case *ast.ArithmeticOpExpr:
		return c.arithmetic(e)
	case *ast.StringConcatOpExpr:
		return c.concatenation(e)
	case *ast.UnaryNotOpExpr:
		operand := c.expr(e.Expr)
		return func(s *State) Value { return !Truthy(operand(s)) }
	case *ast.UnaryMinusOpExpr:
		operand, name := c.expr(e.Expr), c.describe(e.Expr)
		line := c.line
		return func(s *State) Value {
			v := operand(s)
			if f, ok := v.(float64); ok {
				return -f
			}
			s.line = line
			return s.arithmetic('u', v, v, name, name)
		}
	case *ast.UnaryLenOpExpr:
		operand, name := c.expr(e.Expr), c.describe(e.Expr)
		line := c.line
		return func(s *State) Value {
			v := operand(s)
			s.line = line
			return s.length(v, name)
		}
	}
	c.fail(c.line, "the expression %T is not supported", e)
	return nil
}

func (c *compiler) checkVararg() {
	if !c.proto.vararg {
		c.fail(c.line, "cannot use '...' outside a vararg function")
	}
}

// operands are those of a binary operator or an index.
type operands struct {
	left, right         expression
	leftName, rightName string
	leftIsLocal         bool
	line                int
}

func (c *compiler) operands(left, right ast.Expr) *operands {
	o := &operands{left: c.leftOperand(left), right: c.expr(right), leftIsLocal: c.isLocal(left)}
	o.leftName, o.rightName, o.line = c.describe(left), c.describe(right), c.line
	return o
}

func (o *operands) evaluate(s *State) (a, b Value) {
	// LuaJIT reads a local variable only when it applies the operator, so it sees what the right operand assigns.
	if o.leftIsLocal {
		b = o.right(s)
		a = o.left(s)
	} else {
		a = o.left(s)
		b = o.right(s)
	}
	s.line = o.line
	return a, b
}

func (c *compiler) arithmetic(e *ast.ArithmeticOpExpr) expression {
	o, operator := c.operands(e.Lhs, e.Rhs), e.Operator[0]
	return func(s *State) Value {
		a, b := o.evaluate(s)
		if x, ok := a.(float64); ok {
			if y, ok := b.(float64); ok {
				return number(s.calculate(operator, x, y))
			}
		}
		return s.arithmetic(operator, a, b, o.leftName, o.rightName)
	}
}

func (c *compiler) comparison(e *ast.RelationalOpExpr) expression {
	o := c.operands(e.Lhs, e.Rhs)
	if want := e.Operator == "=="; want || e.Operator == "~=" {
		return func(s *State) Value { return s.equal(o.evaluate(s)) == want }
	}
	greater, orEqual := e.Operator[0] == '>', len(e.Operator) == 2
	return func(s *State) Value {
		a, b := o.evaluate(s)
		if greater {
			a, b = b, a
		}
		return s.less(a, b, orEqual)
	}
}

// concatenation compiles a whole chain, so that a .. b .. c makes one string.
func (c *compiler) concatenation(e ast.Expr) expression {
	var parts []expression
	var names []string
	for e != nil {
		part := e
		if link, ok := e.(*ast.StringConcatOpExpr); ok {
			part, e = link.Lhs, link.Rhs
		} else {
			e = nil
		}
		parts, names = append(parts, c.expr(part)), append(names, c.describe(part))
	}
	line := c.line
	return func(s *State) Value {
		base := s.top
		for _, part := range parts {
			s.push(part(s))
		}
		s.line = line
		v := s.concat(s.stack[base:s.top], names)
		s.top = base
		return v
	}
}

// multiple compiles a call or ... for all of its values. It returns nil for other expressions.
func (c *compiler) multiple(e ast.Expr) pusher {
	if call, ok := e.(*ast.FuncCallExpr); ok && !call.AdjustRet {
		defer c.leave(chainLinks)
		c.enter(e, chainLinks)
		site := c.callSite(call)
		return func(s *State) { site.call(s) }
	}
	if dots, ok := e.(*ast.Comma3Expr); ok && !dots.AdjustRet {
		c.line = max(c.line, e.Line())
		c.checkVararg()
		return func(s *State) { s.pushAll(s.varargs) }
	}
	return nil
}

// list compiles expressions of which the last may have several values.
func (c *compiler) list(exprs []ast.Expr) pusher {
	var singles []expression
	var last pusher
	for i, e := range exprs {
		if i == len(exprs)-1 {
			last = c.multiple(e)
		}
		if last == nil {
			singles = append(singles, c.expr(e))
		}
	}
	return func(s *State) {
		for _, single := range singles {
			s.push(single(s))
		}
		if last != nil {
			last(s)
		}
	}
}

// callSite is a compiled call.
type callSite struct {
	target       expression // the function, or the receiver of a method
	method       Value
	args         pusher
	name         string
	receiverName string
	line         int
}

func (c *compiler) callSite(e *ast.FuncCallExpr) *callSite {
	site := &callSite{}
	if e.Receiver != nil {
		site.target, site.method = c.leftOperand(e.Receiver), e.Method
		site.name, site.receiverName = "method '"+e.Method+"'", c.describe(e.Receiver)
	} else {
		site.target, site.name = c.leftOperand(e.Func), c.describe(e.Func)
	}
	site.line = c.line
	site.args = c.list(e.Args)
	return site
}

// prepare pushes the arguments, and returns the callee and the position of the first argument.
func (site *callSite) prepare(s *State) (callee Value, base int) {
	callee, base = site.target(s), s.top
	if site.method != nil {
		s.line = site.line
		s.push(callee)
		callee = s.index(callee, site.method, site.receiverName)
	}
	site.args(s)
	s.line = site.line
	return callee, base
}

// call leaves the results on the stack, and returns the position of the first.
func (site *callSite) call(s *State) int {
	callee, base := site.prepare(s)
	s.call(callee, base, site.name, site.method != nil)
	return base
}

func (c *compiler) constructor(e *ast.TableExpr) expression {
	type field struct{ key, value expression }
	var fields []field
	var last pusher
	keyed := 0
	for i, f := range e.Fields {
		if f.Key != nil {
			keyed++
			fields = append(fields, field{c.expr(f.Key), c.expr(f.Value)})
			continue
		}
		if i == len(e.Fields)-1 {
			last = c.multiple(f.Value)
		}
		if last == nil {
			fields = append(fields, field{value: c.expr(f.Value)})
		}
	}
	c.nodes += 4
	return func(s *State) Value {
		t, base := s.NewTable(), s.top
		if keyed > 0 {
			s.reserveEntries(t, keyed)
		}
		for _, f := range fields {
			if f.key != nil {
				s.Set(t, f.key(s), f.value(s))
			} else {
				s.push(f.value(s))
			}
		}
		if last != nil {
			last(s)
		}
		s.setList(t, s.stack[base:s.top])
		s.top = base
		return t
	}
}

// setList sets the keys from 1 on in a new table. Holes stay in the array, so #{1, nil, 3} is 3.
func (s *State) setList(t *Table, values []Value) {
	if t.numeric || len(t.array) > 0 {
		for i, v := range values {
			s.Step(1)
			s.Set(t, number(i+1), v)
		}
	} else if len(values) > 0 {
		s.reserveArray(t, max(len(values), cap(t.array)))
		t.array = append(t.array, values...)
		t.trim()
	}
}
