package lua

import "fmt"

// Value is nil, a bool, a float64, a string, a *Table, a *Function or a *Userdata.
type Value = any

// Userdata is a Go value that scripts can use only through its metatable.
type Userdata struct {
	// Data counts as [UserdataBytes], so it must be small, and share no memory with a string of the script.
	Data any
	// Kept has the strings and tables that the object needs. It may be nil.
	Kept *Table
	Meta *Table
}

// UserdataBytes is what a Userdata costs with its Data.
const UserdataBytes = 1024

// Native is a function in Go. It must not keep args, and may return a part of it. It charges its work and
// its allocations to s before it does them.
type Native func(s *State, args []Value) []Value

// Function is a native or a Lua closure.
type Function struct {
	name     string
	native   Native
	proto    *prototype
	upvalues []*cell
	globals  *Table
}

// capturedBytes is an upvalue of a native that stands for memory in Go.
type capturedBytes int

// cell holds a local variable that a closure captures.
type cell struct {
	value  Value
	frozen bool
}

// NewFunction returns an immutable function, which states can share. "bad argument" errors show the name.
func NewFunction(name string, f Native) *Function { return &Function{name: name, native: f} }

// NewClosure returns a native for one state. f must reach the script's strings and tables only through kept, where they count as memory.
// captured is the size of what else f keeps alive, beyond a few variables.
func (s *State) NewClosure(name string, kept *Table, captured int, f Native) *Function {
	s.Alloc(closureBytes + cellBytes + captured)
	return &Function{name: name, native: f, upvalues: []*cell{{value: kept}, {value: capturedBytes(captured)}}}
}

// Truthy reports whether v is neither nil nor false.
func Truthy(v Value) bool {
	b, isBool := v.(bool)
	return b || (!isBool && v != nil)
}

// TypeName is Lua's type.
func TypeName(v Value) string { return typeValue(v).(string) }

// typeValue returns constants, which need no allocation.
func typeValue(v Value) Value {
	switch v.(type) {
	case nil:
		return "nil"
	case bool:
		return "boolean"
	case float64:
		return "number"
	case string:
		return "string"
	case *Table:
		return "table"
	case *Function:
		return "function"
	}
	return "userdata"
}

// ToString is Lua's tostring. A __tostring metamethod must return a string or a number.
func (s *State) ToString(v Value) string {
	if handler := s.metamethod(v, "__tostring"); handler != nil {
		text, ok := s.asString(s.callOne(handler, v))
		if !ok {
			s.Raise("'__tostring' must return a string")
		}
		return text
	}
	switch v := v.(type) {
	case nil:
		return "nil"
	case bool:
		return fmt.Sprint(v)
	}
	if text, ok := s.asString(v); ok {
		return text
	}
	s.Step(formatSteps)
	s.Alloc(32)
	return fmt.Sprintf("%s: 0x%08x", TypeName(v), s.identity(v))
}

// identity returns the number of an object. Scripts see no real address.
func (s *State) identity(v Value) uint64 {
	if _, known := s.identities[v]; !known {
		s.lastIdentity++
		if s.Address != nil {
			s.lastIdentity = s.Address(v)
		}
		s.setIdentity(v, s.lastIdentity)
	}
	return s.identities[v]
}

func (s *State) setIdentity(v Value, number uint64) {
	s.Alloc(entryBytes)
	if s.identities == nil {
		s.identities = map[Value]uint64{}
	}
	s.identities[v] = number
}

// asString converts a string or a number.
func (s *State) asString(v Value) (string, bool) {
	switch v := v.(type) {
	case string:
		return v, true
	case float64:
		s.Step(formatSteps)
		s.Alloc(24)
		return FormatNumber(v), true
	}
	return "", false
}
