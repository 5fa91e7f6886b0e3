package lua

import (
	"errors"
	"math"
	"slices"
	"strings"
)

var stringLibrary = func() *Table {
	t := Library(map[string]Value{
		"byte": stringByte, "char": stringChar, "rep": stringRep, "sub": stringSub, "format": stringFormat,
		"find": stringFind, "match": stringMatch, "gmatch": stringGmatch, "gsub": stringGsub,
		"lower": rewriter(changeCase('A')), "upper": rewriter(changeCase('a')), "reverse": rewriter(slices.Reverse[[]byte]),
		"len": func(s *State, args []Value) []Value { return s.Return(number(len(s.CheckString(args, 0)))) },
	})
	t.SetMeta(Library(map[string]Value{"__index": func(s *State, args []Value) []Value {
		if Arg(args, 1) == "dump" {
			s.Abort(errors.New("string.dump is not supported"))
		}
		return nil
	}}))
	return Freeze(t)
}()

var stringMeta = Freeze(Library(map[string]Value{"__index": stringLibrary}))

// buffer builds a string, and charges for its capacity before it grows.
type buffer struct {
	strings.Builder
	state *State
}

func (b *buffer) write(text string) {
	b.state.Step(1 + len(text)/bytesPerStep)
	if b.Len()+len(text) > b.Cap() {
		b.state.Alloc(b.Cap() + len(text) + 8) // Grow makes it twice the capacity and the text
		b.Grow(len(text))
	}
	b.WriteString(text)
}

// position resolves a position that counts from the end.
func position(i, length int) int {
	if i < 0 {
		return i + length + 1
	}
	return i
}

// substring is string.sub. The result shares the memory of text.
func substring(text string, first, last int) string {
	first, last = max(position(first, len(text)), 1), min(position(last, len(text)), len(text))
	if first > last {
		return ""
	}
	return text[first-1 : last]
}

func stringSub(s *State, args []Value) []Value {
	return s.Return(substring(s.CheckString(args, 0), s.CheckInt(args, 1), s.OptInt(args, 2, -1)))
}

func stringByte(s *State, args []Value) []Value {
	text, first, base := s.CheckString(args, 0), s.OptInt(args, 1, 1), s.top
	text = substring(text, first, s.OptInt(args, 2, first))
	if len(text) > maxResults {
		s.Raise("string slice too long")
	}
	s.Step(len(text))
	for i := range len(text) {
		s.push(number(int(text[i])))
	}
	return s.stack[base:s.top]
}

func stringChar(s *State, args []Value) []Value {
	s.allocString(len(args))
	text := make([]byte, len(args))
	for i := range args {
		code := s.CheckInt(args, i)
		if code < 0 || code > math.MaxUint8 {
			s.ArgError(i, "invalid value")
		}
		text[i] = byte(code)
	}
	return s.Return(string(text))
}

func stringRep(s *State, args []Value) []Value {
	text, n, separator := s.CheckString(args, 0), s.CheckInt(args, 1), s.OptString(args, 2, "")
	unit := len(text) + len(separator)
	if n <= 0 || unit == 0 {
		return s.Return("")
	}
	if n > math.MaxInt32/unit {
		s.Abort(ErrMemory)
	}
	s.allocString(n * unit)
	return s.Return(strings.Repeat(text+separator, n)[:n*unit-len(separator)])
}

// rewriter returns a native that changes a copy of its string.
func rewriter(change func([]byte)) Native {
	return func(s *State, args []Value) []Value {
		text := s.CheckString(args, 0)
		s.allocString(len(text))
		s.Step(len(text) / 8)
		changed := []byte(text)
		change(changed)
		return s.Return(string(changed))
	}
}

// changeCase changes the case of the 26 letters from a on.
func changeCase(a byte) func([]byte) {
	return func(text []byte) {
		for i, c := range text {
			if c-a < 26 {
				text[i] ^= 0x20
			}
		}
	}
}

// searchStart returns the offset at which find and match begin.
func (s *State) searchStart(args []Value, subject string) int {
	return min(max(position(s.OptInt(args, 2, 1), len(subject))-1, 0), len(subject))
}

func stringFind(s *State, args []Value) []Value {
	subject, pattern := s.CheckString(args, 0), s.CheckString(args, 1)
	start := s.searchStart(args, subject)
	s.Step(len(pattern) / 8)
	if Truthy(Arg(args, 3)) || !strings.ContainsAny(pattern, "^$*+?.([%-") {
		if i := s.findPlain(subject, pattern, start); i >= 0 {
			return s.Return(number(i+1), number(i+len(pattern)))
		}
		return s.Return(nil)
	}
	m, base := s.newMatcher(subject, pattern, true), s.top
	if !m.search(start) {
		return s.Return(nil)
	}
	s.Return(number(m.start+1), number(m.end))
	m.pushCaptures(false)
	return s.stack[base:s.top]
}

// findPlain returns the offset of text in subject, or -1. It searches for a short prefix, because
// strings.Index can take quadratic time for a long text.
func (s *State) findPlain(subject, text string, from int) int {
	prefix := text[:min(len(text), 16)]
	for ; ; from++ {
		i := strings.Index(subject[from:], prefix)
		if i < 0 {
			s.Step((len(subject) - from) / 8)
			return -1
		}
		s.Step(2 + i/8 + len(text)/bytesPerStep)
		if from += i; strings.HasPrefix(subject[from:], text) {
			return from
		}
	}
}

func stringMatch(s *State, args []Value) []Value {
	m := s.newMatcher(s.CheckString(args, 0), s.CheckString(args, 1), true)
	if !m.search(s.searchStart(args, m.subject)) {
		return s.Return(nil)
	}
	return m.pushCaptures(true)
}

func stringGmatch(s *State, args []Value) []Value {
	subject, pattern, from := &cell{value: s.CheckString(args, 0)}, &cell{value: s.CheckString(args, 1)}, &cell{value: 0}
	s.Alloc(closureBytes + 3*cellBytes)
	iterator := NewFunction("gmatch", func(s *State, _ []Value) []Value {
		m := s.newMatcher(subject.value.(string), pattern.value.(string), false)
		if !m.search(from.value.(int)) {
			return nil
		}
		s.setCell(from, max(m.end, m.start+1))
		return m.pushCaptures(true)
	})
	iterator.upvalues = []*cell{subject, pattern, from} // for Freeze and Recount
	return s.Return(iterator)
}

func stringGsub(s *State, args []Value) []Value {
	m := s.newMatcher(s.CheckString(args, 0), s.CheckString(args, 1), true)
	replacement, limit := Arg(args, 2), s.OptInt(args, 3, len(m.subject)+1)
	switch replacement.(type) {
	case string, *Table, *Function:
	case float64:
		replacement = s.CheckString(args, 2)
	default:
		s.ArgError(2, "string/function/table expected")
	}
	out := buffer{state: s}
	count, copied := 0, 0
	for from := 0; count < limit && !(m.anchored && count > 0) && m.search(from); count++ {
		out.write(m.subject[copied:m.start])
		m.replace(&out, replacement)
		copied, from = m.end, max(m.end, m.start+1)
	}
	if count == 0 {
		return s.Return(m.subject, 0.0)
	}
	out.write(m.subject[copied:])
	return s.Return(out.String(), number(count))
}

// replace writes what gsub puts in the place of the current match.
func (m *matcher) replace(out *buffer, replacement Value) {
	s := m.state
	var v Value
	switch replacement := replacement.(type) {
	case string:
		m.expand(out, replacement)
		return
	case *Table:
		v = s.Index(replacement, m.capture(0))
	default:
		base := s.top
		m.pushCaptures(true)
		s.call(replacement, base, "", false)
		v = s.popFirst(base)
	}
	if text, ok := s.asString(v); ok {
		out.write(text)
	} else if Truthy(v) {
		s.Raise("invalid replacement value (a %s)", TypeName(v))
	} else {
		out.write(m.subject[m.start:m.end])
	}
}

func (m *matcher) expand(out *buffer, template string) {
	for {
		literal, rest, found := strings.Cut(template, "%")
		out.write(literal)
		switch {
		case !found:
			return
		case rest == "": // LuaJIT reads the string's terminator
			out.write("\x00")
			return
		case rest[0] == '0':
			out.write(m.subject[m.start:m.end])
		case isDigit(rest[0]):
			text, _ := m.state.asString(m.capture(int(rest[0] - '1')))
			out.write(text)
		default:
			out.write(rest[:1])
		}
		template = rest[1:]
	}
}
