package lua

import (
	"strings"
	"unsafe"
)

// Census counts the memory that a host keeps between calls.
//
// A string may be a small part of a large one, which it would keep alive. So the census replaces each string by a copy.
type Census struct {
	state   *State
	seen    map[any]struct{}
	copies  map[stringAddress]Value
	pending []Value
}

// stringAddress identifies a string without reading it.
type stringAddress struct {
	data   *byte
	length int
}

// Recount charges the state once more for all that roots passes to [Census.Keep], and for all that those values reach. It frees
// the state's other memory. Frozen values belong to no state, and count as nothing.
//
// Recount must be called in Run, while no call is active.
func (s *State) Recount(roots func(*Census)) {
	clear(s.firstCallers[:])
	clear(s.firstStack[:])
	s.callers, s.stack, s.tailCallee, s.paidHeight = s.firstCallers[:0], s.firstStack[:], nil, 0

	c := &Census{state: s, seen: map[any]struct{}{}, copies: map[stringAddress]Value{}}
	for roots(c); len(c.pending) > 0; {
		last := len(c.pending) - 1
		v := c.pending[last]
		c.pending = c.pending[:last]
		c.visit(v)
	}

	identities := s.identities
	s.identities = nil
	for v, number := range identities {
		if _, alive := c.seen[v]; alive {
			s.setIdentity(v, number)
		}
	}
}

// Keep counts a value, and returns what the host must keep in its place. Only a string is replaced.
func (c *Census) Keep(v Value) Value {
	c.state.Step(1)
	switch object := v.(type) {
	case string:
		return c.keepString(object)
	case *Table:
		if object != nil && c.first(v) && !object.shared {
			c.pending = append(c.pending, v)
		}
	case *Function, *Userdata:
		if c.first(v) {
			c.pending = append(c.pending, v)
		}
	case capturedBytes:
		c.state.Alloc(int(object))
	}
	return v
}

// first reports whether the census meets an object for the first time.
func (c *Census) first(object any) bool {
	c.state.Step(4)
	_, met := c.seen[object]
	c.seen[object] = struct{}{}
	return !met
}

func (c *Census) keepString(text string) Value {
	c.state.Step(4)
	address := stringAddress{unsafe.StringData(text), len(text)}
	if c.copies[address] == nil {
		c.state.allocString(len(text))
		c.copies[address] = strings.Clone(text)
	}
	return c.copies[address]
}

func (c *Census) visit(v Value) {
	switch v := v.(type) {
	case *Table:
		c.visitTable(v)
	case *Userdata:
		c.state.Alloc(UserdataBytes)
		c.Keep(v.Kept)
		c.Keep(v.Meta)
	case *Function:
		c.visitFunction(v)
	}
}

func (c *Census) visitTable(t *Table) {
	c.Keep(t.meta)
	if b := t.borrowed; b != nil {
		c.state.Alloc(borrowedBytes)
		if c.first(b.loan) {
			c.state.Alloc(b.loan.bytes)
		}
		for _, inner := range b.inner {
			c.Keep(inner)
		}
		return
	}
	c.state.Alloc(tableBytes + cap(t.array)*valueBytes + cap(t.entries)*entryBytes)
	for i, v := range t.array {
		t.array[i] = c.Keep(v)
	}
	for i, e := range t.entries {
		t.entries[i] = entry{c.Keep(e.key), c.Keep(e.value)}
	}
}

func (c *Census) visitFunction(f *Function) {
	switch {
	case f.proto != nil:
		c.state.Alloc(functionBytes + 8*len(f.upvalues))
	case f.upvalues != nil: // other natives are shared
		c.state.Alloc(closureBytes)
	}
	c.Keep(f.globals)
	for _, variable := range f.upvalues {
		if !variable.frozen && c.first(variable) {
			c.state.Alloc(cellBytes)
			variable.value = c.Keep(variable.value)
		}
	}
}
