package lua

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

func TestCompile_Errors(t *testing.T) {
	repeat := strings.Repeat
	for _, c := range []struct{ source, want string }{
		{"x = 1\ny = = 2", "t:2: syntax error near '='"},
		{"if x then\n\n", "t:3: syntax error near '<eof>'"},
		{"x = [[\n\n]] .", "t:3: syntax error near '.'"},
		{"x = {1,,2}", "t:1: syntax error near ','"},
		{"x = {a = 1 'secret'}", "t:1: syntax error near '<string>'"},
		{"\r\n\n\rx = 'secret\n'", "t:3: unfinished string"},
		{"\n--[==[ ]]\n\n", "t:2: unfinished long comment"},
		{`x = "\d"`, "t:1: invalid escape sequence in a string"},
		{`x = "\256"`, "t:1: invalid escape sequence in a string"},
		{`x = "\x4"`, "t:1: invalid escape sequence in a string"},
		{`x = "\u{d800}"`, "t:1: invalid escape sequence in a string"},
		{"x = 1LL", "t:1: malformed number near '1LL'"},
		{"x = 1..2", "t:1: malformed number near '1..2'"},
		{"x = a != b", "t:1: unexpected symbol near '!'"},
		{"while x do local function f()\nbreak end end", "t:2: no loop to break"},
		{"::a:: local function f()\ngoto a end", "t:2: undefined label 'a'"},
		{"::a::\n::a::", "t:2: duplicate label 'a'"},
		{"goto a\nlocal x ::a:: f()", "t:1: <goto a> jumps into the scope of local 'x'"},
		{"repeat goto a local x ::a:: until x", "t:1: <goto a> jumps into the scope of local 'x'"},
		{"function f()\nreturn ... end", "t:2: cannot use '...' outside a vararg function"},
		{repeat("local a ", 201), "t:1: a function has more than 200 local variables"},
		{repeat(" ", MaxSource+1), "t:1: the source has 65537 bytes, and the limit is 65536; split it into modules"},
		{"x=" + repeat("(", 201) + "1" + repeat(")", 201), "t:1: " + tooDeep},
		{"x=" + repeat("{", 60000), "t:1: " + tooDeep},
		{repeat("do ", 201) + repeat("end ", 201), "t:1: " + tooDeep},
		{repeat("return function()", 101) + repeat(" end", 101), "t:1: " + tooDeep},
		{"x=" + repeat("#", 2000) + "a", "t:1: " + tooDeep},
		{"x=a" + repeat("^a", 201), "t:1: " + tooDeep},
		{"x=a" + repeat("+a", 2000), "t:1: " + tooDeep},
		{"x=a" + repeat(".a", 2000), "t:1: " + tooDeep},
		{"a" + repeat("()", 2000), "t:1: " + tooDeep},
	} {
		_, err := Compile("t", c.source)
		if _, parseErr := Parse("t", c.source); fmt.Sprint(err) != c.want || fmt.Sprint(parseErr) != c.want {
			t.Errorf("%.60q: got %v and %v, want %s", c.source, err, parseErr, c.want)
		}
	}
}

func TestCompile_AcceptsLongChains(t *testing.T) {
	repeat := strings.Repeat
	for source, want := range map[string]string{
		"print(0" + repeat("+1", 900) + ")":                                 "900",
		"print(#(''" + repeat("..'a'", 3000) + "))":                         "3000",
		"if x then" + repeat(" elseif x then", 3000) + " else print(1) end": "1",
		"\uFEFF#!/usr/bin/lua\ndo goto a local x ::a:: end print(2)":        "2",
	} {
		if got, err := run(source); err != nil || got != want+"\n" {
			t.Errorf("%.40s: got %q, %v", source, got, err)
		}
	}
}

func TestTokens_EndAtTheFirstError(t *testing.T) {
	got := slices.Collect(Tokens("local a --[[\n]] = '\\x41' .. [[\nb]]\n0x10 ~ c"))
	want := []Token{{Symbol, "local", 1}, {Name, "a", 1}, {Symbol, "=", 2}, {String, "A", 2}, {Symbol, "..", 2}, {String, "b", 2}, {Number, "0x10", 4}}
	if !slices.Equal(got, want) {
		t.Errorf("got %v", got)
	}
}
