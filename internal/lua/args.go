package lua

import "math"

// Arg returns the argument at i, counted from 0, or nil if it is absent.
func Arg(args []Value, i int) Value {
	if i < len(args) {
		return args[i]
	}
	return nil
}

// ArgError raises "bad argument" for the argument at i of the running native.
func (s *State) ArgError(i int, problem string) {
	name := "?"
	if s.function != nil {
		name = s.function.name
	}
	if !s.method {
		i++
	} else if i == 0 {
		s.Raise("calling '%s' on bad self (%s)", name, problem)
	}
	s.Raise("bad argument #%d to '%s' (%s)", i, name, problem)
}

func (s *State) argTypeError(args []Value, i int, expected string) {
	got := "no value"
	if i < len(args) {
		got = TypeName(args[i])
	}
	s.ArgError(i, expected+" expected, got "+got)
}

func (s *State) checkAny(args []Value, i int) Value {
	if i >= len(args) {
		s.ArgError(i, "value expected")
	}
	return args[i]
}

// CheckString returns an argument that is a string or a number, or raises an error.
func (s *State) CheckString(args []Value, i int) string {
	text, ok := s.asString(Arg(args, i))
	if !ok {
		s.argTypeError(args, i, "string")
	}
	return text
}

// CheckNumber returns an argument that is a number or a numeral, or raises an error.
func (s *State) CheckNumber(args []Value, i int) float64 {
	f, ok := s.AsNumber(Arg(args, i))
	if !ok {
		s.argTypeError(args, i, "number")
	}
	return f
}

// CheckInt is CheckNumber, rounded towards 0 and limited to ±2^53. NaN gives the lower limit.
func (s *State) CheckInt(args []Value, i int) int {
	const limit = min(1<<53, math.MaxInt/4)
	f := s.CheckNumber(args, i)
	if math.IsNaN(f) {
		return -limit
	}
	return int(max(-limit, min(f, limit)))
}

// CheckTable returns an argument that is a table, or raises an error.
func (s *State) CheckTable(args []Value, i int) *Table {
	t, ok := Arg(args, i).(*Table)
	if !ok {
		s.argTypeError(args, i, "table")
	}
	return t
}

// CheckFunction returns an argument that is a function, or raises an error.
func (s *State) CheckFunction(args []Value, i int) *Function {
	f, ok := Arg(args, i).(*Function)
	if !ok {
		s.argTypeError(args, i, "function")
	}
	return f
}

// OptString is CheckString with a default for nil.
func (s *State) OptString(args []Value, i int, fallback string) string {
	if Arg(args, i) == nil {
		return fallback
	}
	return s.CheckString(args, i)
}

// OptInt is CheckInt with a default for nil.
func (s *State) OptInt(args []Value, i, fallback int) int {
	if Arg(args, i) == nil {
		return fallback
	}
	return s.CheckInt(args, i)
}
