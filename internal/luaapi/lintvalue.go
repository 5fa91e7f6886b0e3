package luaapi

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
)

// This file has what the linter knows of values. A [value] is known at its place in the source. The graph of [node] shows
// where values can go in the whole source, in any order of its statements.

// valueSort says whether a cache can copy a value. A table has the highest of its fields. Zero is for plain data.
type valueSort int

const (
	// unknownSort comes from code that the linter does not see.
	unknownSort valueSort = iota + 1
	// object is a function, a table with a metatable or an object of a library.
	object
)

// value is what is known of an expression. The zero value is some plain data.
type value struct {
	// path is the full name of the part of the API that it is, or of the library whose object it is.
	path string
	node *node
	sort valueSort

	// constant is set for a string, number or boolean. text is the string, and digits the number.
	constant, isNil bool
	text, digits    string
	// present is set for a value of env.
	present bool
	// cached is set for a result of a cache, and for what is in one.
	cached bool

	// constructed is set for a table from a constructor. keys has its names, and items its constant strings.
	constructed bool
	keys, items []string
	// choices has constant strings that the variable of a loop takes.
	choices []string

	// result is what a function of the source returns, and second the second result of pcall.
	result, second *value
	// operands receives all operands of `a or b`, whereas node receives only those that can make it nil.
	operands *node
}

// element returns what is known of any field of a table.
func (v value) element() value { return value{sort: min(v.sort, unknownSort), cached: v.cached} }

// or returns what is known of a value that is one of two.
func (v value) or(other value) value {
	return value{
		path: cmp.Or(v.path, other.path), sort: max(v.sort, other.sort), cached: v.cached || other.cached, result: cmp.Or(v.result, other.result),
	}
}

// node is a variable, a field or another place that holds values. Nil is one that is not followed.
type node struct {
	// held is what all assignments so far have in common.
	held        value
	assignments int
	// from has the nodes whose values it can get.
	from []*node
	// fields is common to the nodes that can hold the same table or function.
	fields *fieldSet
	// read is set for the result of os.getenv with a name that env lacks.
	read *unsetRead
}

// A function's parameters and its result are fields with names that code does not use. So is a field with a computed name.
const (
	resultField   = "()"
	computedField = ""
)

func parameterField(i int) string { return "(" + strconv.Itoa(i) + ")" }

type fieldSet struct {
	byName map[string]*node
	// mergedInto is the set that has replaced it.
	mergedInto *fieldSet
}

func nodeIn(nodes map[string]*node, name string) *node {
	if nodes[name] == nil {
		nodes[name] = &node{}
	}
	return nodes[name]
}

func (n *node) fieldSet() *fieldSet {
	if n.fields == nil {
		n.fields = &fieldSet{byName: map[string]*node{}}
	}
	last := n.fields
	for last.mergedInto != nil {
		last = last.mergedInto
	}
	for s := n.fields; s != last; { // shortens the chain
		s, s.mergedInto = s.mergedInto, last
	}
	return last
}

func (n *node) field(name string) *node {
	if n == nil {
		return nil
	}
	return nodeIn(n.fieldSet().byName, name)
}

// fieldFor returns the field to which a value is assigned. A read with a computed name can get that value too.
func (n *node) fieldFor(name string, v value) *node {
	if n != nil && v.node != nil {
		computed := n.field(computedField)
		computed.from = append(computed.from, v.node)
	}
	return n.field(name)
}

// value returns what a read of the node gives.
func (n *node) value() value {
	if n == nil {
		return value{}
	}
	v := n.held
	v.node = n
	return v
}

func (n *node) assign(v value) {
	if n == nil {
		return
	}
	n.receive(v.node)
	if n.assignments++; n.assignments > 1 {
		v = v.or(n.held)
	}
	if !v.constant {
		v.text, v.digits = "", ""
	}
	v.second, v.operands = nil, nil
	n.held = v
}

func (n *node) receive(from *node) {
	if n != nil && from != nil {
		n.from = append(n.from, from)
		share(n, from)
	}
}

// share gives two nodes the same fields. The smaller set moves, so all calls together take nearly linear time.
func share(a, b *node) {
	kept, moved := a.fieldSet(), b.fieldSet()
	if kept == moved {
		return
	}
	if len(kept.byName) <= len(moved.byName) {
		kept, moved = moved, kept
	}
	moved.mergedInto = kept
	var pairs [][2]*node
	for _, name := range slices.Sorted(maps.Keys(moved.byName)) {
		if other, field := kept.byName[name], moved.byName[name]; other != nil {
			pairs = append(pairs, [2]*node{other, field})
		} else {
			kept.byName[name] = field
		}
	}
	for _, pair := range pairs {
		other, field := pair[0], pair[1]
		field.from = append(field.from, other)
		if field.assignments > 0 {
			other.assign(field.value())
		} else {
			other.receive(field)
		}
	}
}
