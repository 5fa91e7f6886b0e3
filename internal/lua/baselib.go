package lua

import (
	"math"
	"strconv"
	"strings"
)

// maxResults limits the results of unpack and string.byte, as in LuaJIT.
const maxResults = 8000

var (
	nextFunction   = NewFunction("next", baseNext)
	ipairsIterator = NewFunction("ipairs", nextIndex)
)

// Base returns a new table of globals with the base functions and the frozen libraries string, table, math
// and bit. It has no _G, and nothing that loads code or does I/O.
func Base() *Table {
	return Library(map[string]Value{
		"_VERSION": "Lua 5.1",
		"string":   stringLibrary, "table": tableLibrary, "math": mathLibrary, "bit": bitLibrary,
		"assert": baseAssert, "error": baseError, "pcall": basePcall, "xpcall": baseXpcall,
		"getmetatable": baseGetmetatable, "setmetatable": baseSetmetatable,
		"next": nextFunction, "pairs": iteration("__pairs", nextFunction, nil), "ipairs": iteration("__ipairs", ipairsIterator, 0.0),
		"select": baseSelect, "unpack": baseUnpack, "tonumber": baseTonumber, "tostring": baseTostring,
		"type": func(s *State, args []Value) []Value { return s.Return(typeValue(s.checkAny(args, 0))) },
		"rawequal": func(s *State, args []Value) []Value {
			return s.Return(s.rawEqual(s.checkAny(args, 0), s.checkAny(args, 1)))
		},
		"rawget": func(s *State, args []Value) []Value {
			return s.Return(s.get(s.CheckTable(args, 0), s.checkAny(args, 1)))
		},
		"rawset": func(s *State, args []Value) []Value {
			s.Set(s.CheckTable(args, 0), s.checkAny(args, 1), s.checkAny(args, 2))
			return args[:1]
		},
		"rawlen": func(s *State, args []Value) []Value {
			if text, ok := Arg(args, 0).(string); ok {
				return s.Return(number(len(text)))
			}
			return s.Return(number(s.CheckTable(args, 0).Len()))
		},
	})
}

func baseAssert(s *State, args []Value) []Value {
	if Truthy(s.checkAny(args, 0)) {
		return args
	}
	if len(args) < 2 {
		s.Raise("assertion failed!")
	}
	return baseError(s, args[1:2])
}

func baseError(s *State, args []Value) []Value {
	v := Arg(args, 0)
	if level := s.OptInt(args, 1, 1); level > 0 && isText(v) {
		s.throwAt(level, s.CheckString(args, 0))
	}
	s.Throw(v)
	return nil
}

func basePcall(s *State, args []Value) []Value {
	f, base := s.checkAny(args, 0), s.top
	thrown, ok := s.Try(func() {
		s.push(true)
		s.pushAll(args[1:])
		s.call(f, base+1, "", false)
	})
	if !ok {
		return s.Return(false, thrown)
	}
	return s.stack[base:s.top]
}

// baseXpcall runs the handler after the stack is unwound. Only the debug library could tell.
func baseXpcall(s *State, args []Value) []Value {
	handler := s.CheckFunction(args, 1)
	args[1] = args[0]
	results := basePcall(s, args[1:])
	if results[0] == false {
		if _, ok := s.Try(func() { results[1] = s.callOne(handler, results[1]) }); !ok {
			results[1] = "error in error handling"
		}
	}
	return results
}

func baseGetmetatable(s *State, args []Value) []Value {
	meta := s.metatable(s.checkAny(args, 0))
	if meta == nil {
		return s.Return(nil)
	}
	if substitute := meta.Get("__metatable"); substitute != nil {
		return s.Return(substitute)
	}
	return s.Return(meta)
}

func baseSetmetatable(s *State, args []Value) []Value {
	t := s.CheckTable(args, 0)
	meta, ok := Arg(args, 1).(*Table)
	if len(args) < 2 || (!ok && args[1] != nil) {
		s.ArgError(1, "nil or table expected")
	}
	if s.metamethod(t, "__metatable") != nil {
		s.Raise("cannot change a protected metatable")
	}
	s.checkWritable(t)
	t.meta = meta
	return args[:1]
}

func baseNext(s *State, args []Value) []Value {
	key, value := s.next(s.CheckTable(args, 0), Arg(args, 1))
	if key == nil {
		return s.Return(nil)
	}
	return s.Return(key, value)
}

func nextIndex(s *State, args []Value) []Value {
	t, key := s.CheckTable(args, 0), number(s.CheckInt(args, 1)+1)
	if value := t.Get(key); value != nil {
		return s.Return(key, value)
	}
	return nil
}

// iteration returns pairs or ipairs.
func iteration(event Value, iterator *Function, start Value) Native {
	return func(s *State, args []Value) []Value {
		if handler := s.metamethod(s.checkAny(args, 0), event); handler != nil {
			results := s.Call(handler, args[0])
			return s.Return(Arg(results, 0), Arg(results, 1), Arg(results, 2))
		}
		return s.Return(iterator, s.CheckTable(args, 0), start)
	}
}

func baseSelect(s *State, args []Value) []Value {
	if text, ok := Arg(args, 0).(string); ok && strings.HasPrefix(text, "#") {
		return s.Return(number(len(args) - 1))
	}
	i := s.CheckInt(args, 0)
	if i < 0 {
		i += len(args)
	}
	if i < 1 {
		s.ArgError(0, "index out of range")
	}
	return args[min(i, len(args)):]
}

func baseUnpack(s *State, args []Value) []Value {
	t, base := s.CheckTable(args, 0), s.top
	first, last := s.OptInt(args, 1, 1), s.OptInt(args, 2, t.Len())
	if last-first >= maxResults {
		s.Raise("too many results to unpack")
	}
	for i := first; i <= last; i++ {
		s.push(s.element(t, i))
	}
	return s.stack[base:s.top]
}

func baseTonumber(s *State, args []Value) []Value {
	base := s.OptInt(args, 1, 10)
	if base == 10 {
		if f, ok := s.AsNumber(s.checkAny(args, 0)); ok {
			return s.Return(number(f))
		}
		return s.Return(nil)
	}
	text := s.CheckString(args, 0)
	if base < 2 || base > 36 {
		s.ArgError(1, "base out of range")
	}
	s.Step(formatSteps + len(text))
	digits, sign := cutSign(text)
	if base == 16 && len(digits) > 2 && strings.EqualFold(digits[:2], "0x") {
		digits = digits[2:]
	}
	invalid := func(r rune) bool { return r > 'z' || digitValue(byte(r)) >= base }
	if digits == "" || strings.ContainsFunc(digits, invalid) {
		return s.Return(nil)
	}
	n, _ := strconv.ParseUint(digits, base, 64) // too large a value gives the largest, as strtoul does
	return s.Return(number(sign * float64(n)))
}

func digitValue(c byte) int {
	if isDigit(c) {
		return int(c - '0')
	} else if isLetter(c) {
		return int(c|0x20-'a') + 10
	}
	return math.MaxInt
}

func baseTostring(s *State, args []Value) []Value {
	if _, ok := s.checkAny(args, 0).(string); ok {
		return args[:1]
	}
	if handler := s.metamethod(args[0], "__tostring"); handler != nil {
		return s.Return(s.callOne(handler, args[0]))
	}
	return s.Return(s.ToString(args[0]))
}
