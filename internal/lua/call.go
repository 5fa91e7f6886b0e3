package lua

import "slices"

// frame is an active call. When the stack grows, slots and varargs stay in the old array, as the arguments of
// active natives do. Only lists under construction are addressed by their index.
type frame struct {
	function *Function
	slots    []Value // local variables; a captured one is a *cell
	varargs  []Value
	line     int
	height   int  // levels of the syntax tree that this call and its callers may have on Go's stack
	method   bool // the call was written with a colon
}

// callHeight is what a call itself takes of Go's stack, in levels.
const callHeight = 3

// Load returns the main function of a chunk, which reads and writes its global variables in globals.
func (s *State) Load(c *Chunk, globals *Table) *Function {
	return &Function{proto: c.main, globals: globals}
}

// Call calls a function, or a value with __call. The caller may keep the results.
func (s *State) Call(f Value, args ...Value) []Value {
	base := s.top
	s.pushAll(args)
	s.call(f, base, "", false)
	results := slices.Clone(s.stack[base:s.top])
	s.top = base
	return results
}

// callOne is Call for the first result.
func (s *State) callOne(f Value, args ...Value) Value {
	base := s.top
	s.pushAll(args)
	s.call(f, base, "", false)
	return s.popFirst(base)
}

// Return makes the results of a native without an allocation. The native must return them at once.
func (s *State) Return(values ...Value) []Value {
	s.pushAll(values)
	return s.stack[s.top-len(values) : s.top]
}

func (s *State) push(v Value) {
	if s.top == len(s.stack) {
		s.grow(1)
	}
	s.stack[s.top] = v
	s.top++
}

func (s *State) pushAll(values []Value) {
	s.Step(len(values) / valuesPerStep)
	s.grow(len(values))
	s.top += copy(s.stack[s.top:], values)
}

// popFirst removes the values from base on, and returns the first.
func (s *State) popFirst(base int) Value {
	first := Arg(s.stack[:s.top], base)
	s.top = base
	return first
}

// resize truncates the values from base on, or pads them with nil, to make them n.
func (s *State) resize(base, n int) {
	for s.top < base+n {
		s.push(nil)
	}
	s.top = base + n
}

// grow makes room for n more values.
func (s *State) grow(n int) {
	if s.top+n > len(s.stack) {
		size := max(2*len(s.stack), s.top+n)
		s.Alloc(size * valueBytes)
		s.stack = append(make([]Value, 0, size), s.stack[:s.top]...)[:size]
	}
}

// callable returns the function that a call of v runs. For __call it inserts v before the arguments.
func (s *State) callable(v Value, base int, name string) *Function {
	if f, ok := v.(*Function); ok {
		return f
	}
	f, ok := s.metamethod(v, "__call").(*Function)
	if !ok {
		s.typeError("call", v, name)
	}
	s.push(nil)
	s.Step((s.top - base) / valuesPerStep)
	copy(s.stack[base+1:s.top], s.stack[base:])
	s.stack[base] = v
	return f
}

// call replaces the arguments on the stack, from base on, with the results. name describes the callee in errors.
func (s *State) call(callee Value, base int, name string, method bool) {
	f := s.callable(callee, base, name)
	if len(s.callers) >= maxCalls {
		s.Abort(ErrDepth)
	}
	below := s.height
	s.callers = append(s.callers, s.frame)
	for f != nil {
		s.frame = frame{function: f, height: below + callHeight, method: method}
		var results []Value
		if f.native != nil {
			s.Step(callSteps + s.top - base)
			results, f = f.native(s, s.stack[base:s.top:s.top]), nil
		} else {
			results, f = s.interpret(f.proto, base)
		}
		s.top = base
		s.pushAll(results)
	}
	last := len(s.callers) - 1
	s.frame, s.callers = s.callers[last], s.callers[:last]
}

// interpret runs a Lua function. It returns the results, or the arguments and the callee of a tail call.
func (s *State) interpret(p *prototype, base int) ([]Value, *Function) {
	s.line = p.line
	s.Step(callSteps + len(p.parameters))
	if s.height += p.height; s.height > s.paidHeight {
		s.Alloc((s.height - s.paidHeight) * levelBytes)
		s.paidHeight = s.height
	}
	if fixed := len(p.parameters); p.vararg && s.top > base+fixed {
		args := s.stack[base:s.top]
		s.varargs, base = args[fixed:], s.top
		s.pushAll(args[:fixed])
	}
	s.resize(base, len(p.parameters))
	s.grow(p.slots - len(p.parameters))
	s.top = base + p.slots
	s.slots = s.stack[base:s.top]
	for _, v := range p.parameters {
		v.declare(s, s.slots[v.slot])
	}
	var next *Function
	if p.body(s) == tailCall {
		next = s.tailCallee
	}
	return s.stack[base+p.slots : s.top], next
}
