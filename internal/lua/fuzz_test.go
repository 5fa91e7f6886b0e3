package lua

import (
	"errors"
	"strings"
	"testing"
)

const (
	fuzzSteps = 50_000
	fuzzBytes = 256 << 10
)

// checkContained fails for a Go panic, and for a run that ends well although it has overdrawn a budget.
func checkContained(t *testing.T, s *State, err error) {
	if _, ok := errors.AsType[*Error](err); err != nil && !ok {
		t.Fatalf("%T is no *Error: %v", err, err)
	}
	if cause := errors.Unwrap(err); cause != nil && strings.HasPrefix(cause.Error(), "internal error") {
		t.Fatal(err)
	}
	if (s.Steps < 0 || s.Bytes < 0) && !exceedsLimit(err) {
		t.Fatalf("%d steps and %d bytes are left, and the error is %v", s.Steps, s.Bytes, err)
	}
	if s.top != 0 || len(s.callers) != 0 {
		t.Fatalf("%d values and %d calls stay on the stack", s.top, len(s.callers))
	}
}

// FuzzLoad compiles and runs a source, twice: the results and the charges must be the same.
func FuzzLoad(f *testing.F) {
	for _, r := range runaways {
		f.Add(r.source)
	}
	for _, program := range strings.Split(readFile(f, "testdata/cases.txtar"), " --\n") {
		f.Add("show = print " + program[:max(0, strings.LastIndex(program, "-- "))])
	}
	f.Fuzz(func(t *testing.T, source string) {
		for token := range Tokens(source) {
			if token.Kind == 0 || token.Line < 1 {
				t.Fatalf("the token %+v", token)
			}
		}
		s, again := NewState(fuzzSteps, fuzzBytes), NewState(fuzzSteps, fuzzBytes)
		out, err := runIn(s, source)
		checkContained(t, s, err)
		if outAgain, _ := runIn(again, source); out != outAgain || s.Steps != again.Steps || s.Bytes != again.Bytes {
			t.Fatalf("two runs differ:\n%s\n%s", out, outAgain)
		}
	})
}

func FuzzPattern(f *testing.F) {
	f.Add("key = (a(b)c) end", "^(%w+)%s*=%s*(%b())()", "%2%1", 1)
	f.Add("THE (quick) fox", "%f[%a][^%]a-c-]-(.?)%1$", "%0%%", -7)
	f.Add(strings.Repeat("a", 30), strings.Repeat("a*", 9)+"b", "%", 0)
	chunk := mustCompile(f, `
		local subject, pattern, replacement, start = ...
		local ok, first, last = pcall(string.find, subject, pattern, start)
		assert(not ok or not first or 1 <= first and first <= last + 1 and last <= #subject, "find is out of range")
		local ok, same = pcall(string.gsub, subject, pattern, "%0")
		assert(not ok or same == subject, "%0 changes the subject")
		pcall(string.match, subject, pattern, start)
		pcall(string.gsub, subject, pattern, replacement)
		pcall(string.format, pattern, start, subject, start / 7)
		pcall(function() for _ in subject:gmatch(pattern) do end end)`)
	globals := Freeze(Base())
	f.Fuzz(func(t *testing.T, subject, pattern, replacement string, start int) {
		s := NewState(fuzzSteps, fuzzBytes)
		err := s.Run(func() { s.Call(s.Load(chunk, globals), subject, pattern, replacement, float64(start)) })
		checkContained(t, s, err)
		if err != nil && !exceedsLimit(err) {
			t.Fatal(err)
		}
	})
}
