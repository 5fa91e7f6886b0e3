package lua

import (
	"math"
	"slices"

	"github.com/yuin/gopher-lua/ast"
)

// control says how a statement ended. The values from firstLabel on are gotos, one for each name of a label.
type control int

const (
	proceed   control = iota
	leaveLoop         // break
	returned          // the results are on the stack
	tailCall          // the arguments for State.tailCallee are on the stack
	firstLabel
)

type statement func(*State) control

// chargedStatement is a statement with the steps for its nodes, without those of nested blocks.
type chargedStatement struct {
	run         statement
	line, steps int
}

// pendingGoto is a goto whose label is not known yet.
type pendingGoto struct {
	label        string
	line, locals int
}

func (c *compiler) label(name string) control {
	if c.labels[name] == 0 {
		c.labels[name] = firstLabel + control(len(c.labels))
	}
	return c.labels[name]
}

func (c *compiler) block(stmts []ast.Stmt) statement {
	defer c.closeScope(len(c.locals))
	return c.openBlock(stmts, false)
}

// openBlock compiles statements and leaves their variables in scope. until says that a condition can see them.
func (c *compiler) openBlock(stmts []ast.Stmt, until bool) statement {
	outerNodes, outerLocals, outerGotos := c.cost(), len(c.locals), len(c.gotos)
	end := len(stmts) // labels from here on are outside the scope of the block's variables
	for end > 0 && !until && isLabel(stmts[end-1]) {
		end--
	}
	var body []chargedStatement
	targets, localsAt := map[control]int{}, map[string]int{}
	for i, stmt := range stmts {
		label, ok := stmt.(*ast.LabelStmt)
		if !ok {
			body = append(body, chargedStatement{c.statement(stmt), stmt.Line(), c.cost()})
			continue
		}
		if _, ok := localsAt[label.Name]; ok {
			c.fail(label.Line(), "duplicate label '%s'", label.Name)
		}
		targets[c.label(label.Name)], localsAt[label.Name] = len(body), len(c.locals)
		if i >= end {
			localsAt[label.Name] = outerLocals
		}
	}
	c.resolveGotos(outerGotos, outerLocals, localsAt)
	c.nodes = outerNodes
	if len(targets) == 0 {
		targets = nil
	}
	return func(s *State) control {
		for i := 0; i < len(body); {
			next := &body[i]
			s.line = next.line
			s.Step(next.steps)
			if ending := next.run(s); ending == proceed {
				i++
			} else if target, ok := targets[ending]; ok {
				i = target
			} else {
				return ending
			}
		}
		return proceed
	}
}

func isLabel(stmt ast.Stmt) bool {
	_, ok := stmt.(*ast.LabelStmt)
	return ok
}

// resolveGotos checks the gotos from first on against a block's labels, and leaves the rest to the outer block.
func (c *compiler) resolveGotos(first, outerLocals int, localsAt map[string]int) {
	unresolved := c.gotos[:first]
	for _, g := range c.gotos[first:] {
		if locals, ok := localsAt[g.label]; !ok {
			unresolved = append(unresolved, pendingGoto{g.label, g.line, outerLocals})
		} else if locals > g.locals {
			c.fail(g.line, "<goto %s> jumps into the scope of local '%s'", g.label, c.locals[g.locals].name)
		}
	}
	c.gotos = unresolved
}

func (c *compiler) statement(stmt ast.Stmt) statement {
	defer c.leave(chainLinks)
	if !c.enter(stmt, chainLinks) {
		return nil
	}
	switch stmt := stmt.(type) {
	case *ast.LocalAssignStmt:
		return c.local(stmt)
	case *ast.AssignStmt:
		if len(stmt.Lhs) == 1 && len(stmt.Rhs) == 1 {
			return c.assignment(stmt.Lhs[0], func() expression { return c.expr(stmt.Rhs[0]) })
		}
		return c.multipleAssignment(stmt)
	case *ast.FuncDefStmt:
		target, parameters := stmt.Name.Func, stmt.Func.ParList.Names
		if target == nil {
			target = &ast.AttrGetExpr{Object: stmt.Name.Receiver, Key: &ast.StringExpr{Value: stmt.Name.Method}}
			parameters = append([]string{"self"}, parameters...)
		}
		return c.assignment(target, func() expression { return c.closure(stmt.Func, parameters) })
	case *ast.FuncCallStmt:
		site := c.callSite(stmt.Expr.(*ast.FuncCallExpr))
		return func(s *State) control {
			s.top = site.call(s)
			return proceed
		}
	case *ast.DoBlockStmt:
		return c.block(stmt.Stmts)
	case *ast.IfStmt:
		return c.conditional(stmt)
	case *ast.WhileStmt:
		return c.whileLoop(stmt)
	case *ast.RepeatStmt:
		return c.repeatLoop(stmt)
	case *ast.NumberForStmt:
		return c.numericLoop(stmt)
	case *ast.GenericForStmt:
		return c.iteratorLoop(stmt)
	case *ast.ReturnStmt:
		return c.returnValues(stmt.Exprs)
	case *ast.BreakStmt:
		if c.loops == 0 {
			c.fail(stmt.Line(), "no loop to break")
		}
		return func(*State) control { return leaveLoop }
	case *ast.GotoStmt:
		c.gotos = append(c.gotos, pendingGoto{stmt.Label, stmt.Line(), len(c.locals)})
		target := c.label(stmt.Label)
		return func(*State) control { return target }
	}
	c.fail(c.line, "the statement %T is not supported", stmt)
	return nil
}

// declareAll pops the values from base on into new instances of the variables.
func declareAll(s *State, variables []*variable, base int) {
	for i, v := range variables {
		v.declare(s, Arg(s.stack[:s.top], base+i))
	}
	s.top = base
}

func (c *compiler) local(stmt *ast.LocalAssignStmt) statement {
	if stmt.LastLine() != 0 { // the parser's only mark of "local function", whose body sees the name
		v, function, assign := c.declare(stmt.Names...)[0], c.expr(stmt.Exprs[0]), c.writeVariable(stmt.Names[0])
		return func(s *State) control {
			v.declare(s, nil)
			assign(s, function(s))
			return proceed
		}
	}
	values, variables := c.list(stmt.Exprs), c.declare(stmt.Names...)
	return func(s *State) control {
		base := s.top
		values(s)
		declareAll(s, variables, base)
		return proceed
	}
}

func (c *compiler) assignment(target ast.Expr, compileValue func() expression) statement {
	field, ok := target.(*ast.AttrGetExpr)
	if !ok {
		assign, value := c.writeVariable(target.(*ast.IdentExpr).Value), compileValue()
		return func(s *State) control {
			assign(s, value(s))
			return proceed
		}
	}
	o, keyIsLocal, value := c.operands(field.Object, field.Key), c.isLocal(field.Key), compileValue()
	return func(s *State) control {
		object, key := o.evaluate(s)
		v := value(s)
		if o.leftIsLocal { // see operands.evaluate
			object = o.left(s)
		}
		if keyIsLocal {
			key = o.right(s)
		}
		s.line = o.line
		s.setIndex(object, key, v, o.leftName)
		return proceed
	}
}

// multipleAssignment evaluates all tables, keys and values, and then assigns from the right, as LuaJIT does.
func (c *compiler) multipleAssignment(stmt *ast.AssignStmt) statement {
	type target struct {
		field    *operands
		variable func(*State, Value)
	}
	targets := make([]target, len(stmt.Lhs))
	for i, e := range stmt.Lhs {
		if field, ok := e.(*ast.AttrGetExpr); ok {
			targets[i].field = c.operands(field.Object, field.Key)
		} else {
			targets[i].variable = c.writeVariable(e.(*ast.IdentExpr).Value)
		}
	}
	c.nodes += len(targets)
	values := c.list(stmt.Rhs)
	return func(s *State) control {
		for _, t := range targets {
			if t.field != nil {
				s.Return(t.field.evaluate(s))
			}
		}
		base := s.top
		values(s)
		s.resize(base, len(targets))
		fields := base
		for i, t := range slices.Backward(targets) {
			if t.field == nil {
				t.variable(s, s.stack[base+i])
				continue
			}
			fields -= 2
			s.line = t.field.line
			s.setIndex(s.stack[fields], s.stack[fields+1], s.stack[base+i], t.field.leftName)
		}
		s.top = fields
		return proceed
	}
}

// conditional compiles a chain of elseif as a list, although the tree nests it.
func (c *compiler) conditional(stmt *ast.IfStmt) statement {
	type branch struct {
		condition expression
		steps     int
		body      statement
	}
	var branches []branch
	rest := []ast.Stmt{stmt}
	for len(rest) == 1 {
		next, ok := rest[0].(*ast.IfStmt)
		if !ok {
			break
		}
		branches = append(branches, branch{c.expr(next.Condition), c.cost(), c.block(next.Then)})
		rest = next.Else
	}
	otherwise := c.block(rest)
	return func(s *State) control {
		for i := range branches {
			s.Step(branches[i].steps)
			if Truthy(branches[i].condition(s)) {
				return branches[i].body(s)
			}
		}
		return otherwise(s)
	}
}

// loopBody compiles a body, and leaves its variables in scope.
func (c *compiler) loopBody(stmts []ast.Stmt, until bool) statement {
	c.loops++
	body := c.openBlock(stmts, until)
	c.loops--
	return body
}

// afterLoop returns how a loop ends whose body did not proceed.
func afterLoop(ending control) control {
	if ending == leaveLoop {
		return proceed
	}
	return ending
}

func (c *compiler) whileLoop(stmt *ast.WhileStmt) statement {
	defer c.closeScope(len(c.locals))
	condition, steps, body := c.expr(stmt.Condition), c.cost(), c.loopBody(stmt.Stmts, false)
	return func(s *State) control {
		for s.Step(steps); Truthy(condition(s)); s.Step(steps) {
			if ending := body(s); ending != proceed {
				return afterLoop(ending)
			}
		}
		return proceed
	}
}

func (c *compiler) repeatLoop(stmt *ast.RepeatStmt) statement {
	defer c.closeScope(len(c.locals))
	body, condition, steps := c.loopBody(stmt.Stmts, true), c.expr(stmt.Condition), c.cost()
	return func(s *State) control {
		for {
			s.Step(steps)
			if ending := body(s); ending != proceed || Truthy(condition(s)) {
				return afterLoop(ending)
			}
		}
	}
}

func (c *compiler) numericLoop(stmt *ast.NumberForStmt) statement {
	defer c.closeScope(len(c.locals))
	first, last, stride := c.expr(stmt.Init), c.expr(stmt.Limit), constant(1.0)
	if stmt.Step != nil {
		stride = c.expr(stmt.Step)
	}
	v, body := c.declare(stmt.Name)[0], c.loopBody(stmt.Stmts, false)
	return func(s *State) control {
		a, b, c := first(s), last(s), stride(s)
		i, limit, step := s.loopNumber(a, "initial value"), s.loopNumber(b, "limit"), s.loopNumber(c, "step")
		for down := math.Signbit(step); (!down && i <= limit) || (down && i >= limit); i += step {
			s.Step(2)
			v.declare(s, number(i))
			if ending := body(s); ending != proceed {
				return afterLoop(ending)
			}
		}
		return proceed
	}
}

func (s *State) loopNumber(v Value, what string) float64 {
	f, ok := s.AsNumber(v)
	if !ok {
		s.fail("'for' %s must be a number", what)
	}
	return f
}

func (c *compiler) iteratorLoop(stmt *ast.GenericForStmt) statement {
	defer c.closeScope(len(c.locals))
	values, variables, body := c.list(stmt.Exprs), c.declare(stmt.Names...), c.loopBody(stmt.Stmts, false)
	line := stmt.Exprs[0].Line()
	return func(s *State) control {
		base := s.top
		values(s)
		s.resize(base, 3)
		iterator, subject, key := s.stack[base], s.stack[base+1], s.stack[base+2]
		for s.top = base; ; {
			s.line = line
			s.Step(len(variables))
			s.push(subject)
			s.push(key)
			s.call(iterator, base, "", false)
			if key = Arg(s.stack[:s.top], base); key == nil {
				s.top = base
				return proceed
			}
			declareAll(s, variables, base)
			if ending := body(s); ending != proceed {
				return afterLoop(ending)
			}
		}
	}
}

func (c *compiler) returnValues(exprs []ast.Expr) statement {
	if len(exprs) == 1 {
		if call, ok := exprs[0].(*ast.FuncCallExpr); ok && !call.AdjustRet {
			return c.callSite(call).returnResults
		}
	}
	values := c.list(exprs)
	return func(s *State) control {
		values(s)
		return returned
	}
}

// returnResults makes a tail call. A native gets an ordinary call, so that its errors have this line.
func (site *callSite) returnResults(s *State) control {
	callee, base := site.prepare(s)
	f := s.callable(callee, base, site.name)
	if f.native != nil {
		s.call(f, base, site.name, site.method != nil)
		return returned
	}
	s.tailCallee = f
	return tailCall
}
