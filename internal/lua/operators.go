package lua

import (
	"math"
	"strings"
)

// maxDelegations bounds a chain of __index or __newindex tables, as in LuaJIT.
const maxDelegations = 100

func (s *State) metatable(v Value) *Table {
	switch v := v.(type) {
	case *Table:
		return v.meta
	case *Userdata:
		return v.Meta
	case string:
		return s.stringMeta
	}
	return nil
}

func (s *State) metamethod(v, event Value) Value {
	if meta := s.metatable(v); meta != nil {
		s.Step(2)
		return meta.Get(event)
	}
	return nil
}

// typeError throws the error for an operand. name is such as "local 'x'", or empty.
func (s *State) typeError(action string, v Value, name string) {
	if name != "" {
		s.fail("attempt to %s %s (a %s value)", action, name, TypeName(v))
	}
	s.fail("attempt to %s a %s value", action, TypeName(v))
}

// Index is v[k], with metamethods.
func (s *State) Index(v, k Value) Value { return s.index(v, k, "") }

func (s *State) index(v, k Value, name string) Value {
	for range maxDelegations {
		t, isTable := v.(*Table)
		if isTable {
			if value := s.get(t, k); value != nil {
				return value
			}
		}
		switch handler := s.metamethod(v, "__index").(type) {
		case nil:
			if !isTable {
				s.typeError("index", v, name)
			}
			return nil
		case *Function:
			return s.callOne(handler, v, k)
		default:
			v, name = handler, ""
		}
	}
	s.fail("loop in gettable")
	return nil
}

// setIndex is v[k] = value, with metamethods.
func (s *State) setIndex(v, k, value Value, name string) {
	for range maxDelegations {
		handler := s.metamethod(v, "__newindex")
		if t, ok := v.(*Table); ok && (handler == nil || (!t.frozen && s.get(t, k) != nil)) {
			s.Set(t, k, value)
			return
		}
		switch handler.(type) {
		case nil:
			s.typeError("index", v, name)
		case *Function:
			s.callOne(handler, v, k, value)
			return
		}
		v, name = handler, ""
	}
	s.fail("loop in settable")
}

// calculate applies an arithmetic operator. 'u' is the unary minus.
func (s *State) calculate(operator byte, a, b float64) float64 {
	switch operator {
	case '+':
		return a + b
	case '-':
		return a - b
	case '*':
		return a * b
	case '/':
		return a / b
	case '%':
		return a - float64(math.Floor(a/b)*b) // the conversion prevents a fused multiply-add
	case '^':
		s.Step(formatSteps)
		return power(a, b)
	}
	return -a
}

// power corrects the negative and large powers of ten, which math.Pow does not round as C does.
func power(a, b float64) float64 {
	if a == 10 && b == math.Trunc(b) && math.Abs(b) < 32 {
		f, _ := parseNumber("1e" + FormatNumber(b))
		return f
	}
	return math.Pow(a, b)
}

var arithmeticEvents = map[byte]Value{'+': "__add", '-': "__sub", '*': "__mul", '/': "__div", '%': "__mod", '^': "__pow", 'u': "__unm"}

// arithmetic is the slow path, for operands that are not both numbers.
func (s *State) arithmetic(operator byte, a, b Value, nameA, nameB string) Value {
	x, okA := s.AsNumber(a)
	y, okB := s.AsNumber(b)
	if okA && okB {
		return number(s.calculate(operator, x, y))
	}
	handler := s.eitherMetamethod(a, b, arithmeticEvents[operator])
	if handler == nil && okA {
		s.typeError("perform arithmetic on", b, nameB)
	} else if handler == nil {
		s.typeError("perform arithmetic on", a, nameA)
	}
	return s.callOne(handler, a, b)
}

func (s *State) eitherMetamethod(a, b, event Value) Value {
	if handler := s.metamethod(a, event); handler != nil {
		return handler
	}
	return s.metamethod(b, event)
}

// sharedMetamethod returns the metamethod of a comparison, which both operands must have.
func (s *State) sharedMetamethod(a, b, event Value) Value {
	if handler := s.metamethod(a, event); handler != nil && TypeName(a) == TypeName(b) && s.rawEqual(handler, s.metamethod(b, event)) {
		return handler
	}
	return nil
}

func (s *State) rawEqual(a, b Value) bool {
	if x, ok := a.(string); ok {
		y, ok := b.(string)
		if !ok || len(x) != len(y) {
			return false
		}
		s.Step(len(x) / bytesPerStep)
		return x == y
	}
	return a == b
}

func (s *State) equal(a, b Value) bool {
	if s.rawEqual(a, b) {
		return true
	}
	switch a.(type) {
	case *Table, *Userdata:
		if handler := s.sharedMetamethod(a, b, "__eq"); handler != nil {
			return Truthy(s.callOne(handler, a, b))
		}
	}
	return false
}

// less is a < b, or a <= b.
func (s *State) less(a, b Value, orEqual bool) bool {
	switch x := a.(type) {
	case float64:
		if y, ok := b.(float64); ok {
			return x < y || (orEqual && x == y)
		}
	case string:
		if y, ok := b.(string); ok {
			s.Step(min(len(x), len(y)) / bytesPerStep)
			return x < y || (orEqual && x == y)
		}
	}
	if orEqual {
		if handler := s.sharedMetamethod(a, b, "__le"); handler != nil {
			return Truthy(s.callOne(handler, a, b))
		}
	}
	handler := s.sharedMetamethod(a, b, "__lt")
	switch {
	case handler == nil && TypeName(a) == TypeName(b):
		s.fail("attempt to compare two %s values", TypeName(a))
	case handler == nil:
		s.fail("attempt to compare %s with %s", TypeName(a), TypeName(b))
	case orEqual:
		return !Truthy(s.callOne(handler, b, a))
	}
	return Truthy(s.callOne(handler, a, b))
}

func (s *State) length(v Value, name string) Value {
	if text, ok := v.(string); ok {
		return number(len(text))
	}
	if handler := s.metamethod(v, "__len"); handler != nil {
		return s.callOne(handler, v, v)
	}
	t, ok := v.(*Table)
	if !ok {
		s.typeError("get length of", v, name)
	}
	return number(t.Len())
}

func isText(v Value) bool {
	switch v.(type) {
	case string, float64:
		return true
	}
	return false
}

// concat joins values from the right, and overwrites them. names describes them in errors.
func (s *State) concat(values []Value, names []string) Value {
	for last := len(values) - 1; last > 0; {
		a, b := values[last-1], values[last]
		if isText(a) && isText(b) {
			first := last - 1
			for first > 0 && isText(values[first-1]) {
				first--
			}
			values[first], last = s.join(values[first:last+1], ""), first
			continue
		}
		handler := s.eitherMetamethod(a, b, "__concat")
		if handler == nil && isText(a) {
			s.typeError("concatenate", b, names[last])
		} else if handler == nil {
			s.typeError("concatenate", a, names[last-1])
		}
		last--
		values[last] = s.callOne(handler, a, b)
	}
	return values[0]
}

// join concatenates strings and numbers. It may replace the numbers in values by strings.
func (s *State) join(values []Value, separator string) string {
	size := 0
	for i, v := range values {
		text, ok := v.(string)
		if !ok {
			text, _ = s.asString(v)
			values[i] = text
		}
		size += len(text) + min(i, 1)*len(separator)
	}
	s.allocString(size)
	var joined strings.Builder
	joined.Grow(size)
	for i, v := range values {
		if i > 0 {
			joined.WriteString(separator)
		}
		joined.WriteString(v.(string))
	}
	return joined.String()
}
