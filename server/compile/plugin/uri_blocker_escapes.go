package plugin

import (
	"fmt"
	"regexp/syntax"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/musterhq/muster/wire"
)

// anyEscape has no count, which would multiply with that of a rule.
const anyEscape = "%[0-9a-f][0-9a-f]"

// withEscapes rewrites regular expressions so that their characters also match their percent-encoding, and
// their end also matches before an empty query. It leaves out those for which that changes nothing.
// They drop the word boundaries that they cannot keep exactly, and so block more.
func withEscapes(rules []string) []string {
	var out []string
	for _, rule := range rules {
		if re, err := syntax.Parse(rule, syntax.Perl); err == nil {
			escaped, _ := (&escaper{}).rewrite(re, false, nil)
			if after := RegexText(escaped); after != RegexText(re) {
				out = append(out, after)
			}
		}
	}
	return out
}

// losesBoundary reports whether withEscapes cannot keep a word boundary of a rule exactly.
func losesBoundary(rule string) bool {
	var e escaper
	if re, err := syntax.Parse(rule, syntax.Perl); err == nil {
		e.rewrite(re, false, nil)
	}
	return e.inexact
}

// An escaper rewrites one expression, in time and space linear in its length.
//
// An escape ends in a word character but never stands for one, so \b and \B change places after it. RE2 cannot
// look behind, so a boundary is moved into each branch of what precedes it. Where that is not possible and an
// escape may precede it, the result is inexact.
type escaper struct{ inexact bool }

// rewrite returns re followed by next, which is a boundary or nil. afterEscape says whether the text
// matched before re may end in an escape, and the second result says the same of the text after it.
func (e *escaper) rewrite(re *syntax.Regexp, afterEscape bool, next *syntax.Regexp) (*syntax.Regexp, bool) {
	switch {
	case isChar(re):
		if escapes := escapesOf(re); escapes != "" {
			return alternation(concatenation(re, next), concatenation(parsed(escapes), opposite(next))), true
		}
		return concatenation(re, next), false
	case re.Op == syntax.OpLiteral:
		chars := concatenation()
		for _, r := range re.Rune {
			chars.Sub = append(chars.Sub, &syntax.Regexp{Op: syntax.OpLiteral, Flags: re.Flags, Rune: []rune{r}})
		}
		return e.inOrder(chars.Sub, afterEscape, next)
	case re.Op == syntax.OpConcat:
		return e.inOrder(re.Sub, afterEscape, next)
	case re.Op == syntax.OpAlternate, re.Op == syntax.OpCapture:
		out, ends := withSubs(re), false
		for _, sub := range re.Sub {
			branch, escaped := e.rewrite(sub, afterEscape, next)
			out.Sub, ends = append(out.Sub, branch), ends || escaped
		}
		return out, ends
	case next != nil:
		return e.beforeBoundary(re, afterEscape, next)
	case isBoundary(re):
		if afterEscape {
			e.inexact = true
			return &syntax.Regexp{Op: syntax.OpEmptyMatch}, true
		}
		return alternation(re, concatenation(parsed(anyEscape), opposite(re))), true
	case re.Op == syntax.OpEndText, re.Op == syntax.OpEndLine: // PCRE's $ also matches before a final newline
		return alternation(re, parsed(`(?:%0a)?\??$`)), true
	case len(re.Sub) == 0:
		return re, afterEscape
	}
	least, most := counts(re)
	if op := re.Sub[0].Op; re.Op != syntax.OpRepeat && most < 0 && (op == syntax.OpAnyChar || op == syntax.OpAnyCharNotNL) {
		return re, afterEscape || least > 0 // it matches escapes already
	}
	body, ends := e.rewrite(re.Sub[0], afterEscape || most != 1, nil)
	return withSubs(re, body), ends || (afterEscape && least == 0)
}

// inOrder is rewrite for a concatenation.
func (e *escaper) inOrder(parts []*syntax.Regexp, afterEscape bool, next *syntax.Regexp) (*syntax.Regexp, bool) {
	if next != nil {
		parts = append(slices.Clip(parts), next)
	}
	out := concatenation()
	for len(parts) > 0 {
		var part, boundary *syntax.Regexp
		switch part, parts = parts[0], parts[1:]; {
		case isBoundary(part):
		case len(parts) > 0 && isBoundary(parts[0]):
			boundary, parts = parts[0], parts[1:]
		case len(parts) > 1 && isBoundary(parts[1]) && isOptional(parts[0]) && (len(part.Sub) == 0 || repeatsChar(part)):
			// xy*\b is (xy+|x)\b. Only a small x is copied, so that nested rules stay linear.
			_, most := counts(parts[0])
			some := &syntax.Regexp{Op: syntax.OpRepeat, Sub: parts[0].Sub, Min: 1, Max: most}
			part, boundary, parts = alternation(concatenation(part, some), part), parts[1], parts[2:]
		}
		part, afterEscape = e.rewrite(part, afterEscape, boundary)
		out.Sub = append(out.Sub, part)
	}
	return out, afterEscape
}

// beforeBoundary is rewrite for a repetition or an assertion that a boundary follows.
func (e *escaper) beforeBoundary(re *syntax.Regexp, afterEscape bool, next *syntax.Regexp) (*syntax.Regexp, bool) {
	least, most := counts(re)
	if !repeatsChar(re) {
		first, ends := e.rewrite(re, afterEscape, nil)
		second, ends := e.rewrite(next, ends, nil)
		return concatenation(first, second), ends
	}
	others := &syntax.Regexp{Op: syntax.OpRepeat, Sub: re.Sub, Min: max(least-1, 0), Max: max(most-1, -1)}
	if others.Min == 0 && most < 0 {
		others.Op = syntax.OpStar
	}
	some := concatenation(others, re.Sub[0], next)
	if least == 0 {
		some = alternation(some, next)
	}
	return e.rewrite(some, afterEscape, nil)
}

// counts returns how often a repetition matches; most is -1 if there is no limit, and 0 for other expressions.
func counts(re *syntax.Regexp) (least, most int) {
	switch re.Op {
	case syntax.OpStar:
		return 0, -1
	case syntax.OpPlus:
		return 1, -1
	case syntax.OpQuest:
		return 0, 1
	default:
		return re.Min, re.Max
	}
}

func isChar(re *syntax.Regexp) bool {
	return (re.Op == syntax.OpLiteral && len(re.Rune) == 1) || re.Op == syntax.OpCharClass || re.Op == syntax.OpAnyChar || re.Op == syntax.OpAnyCharNotNL
}

func repeatsChar(re *syntax.Regexp) bool {
	_, most := counts(re)
	return most != 0 && isChar(re.Sub[0])
}

// isOptional reports whether re repeats a character and also matches none.
func isOptional(re *syntax.Regexp) bool {
	least, _ := counts(re)
	return least == 0 && repeatsChar(re)
}

func isBoundary(re *syntax.Regexp) bool {
	return re.Op == syntax.OpWordBoundary || re.Op == syntax.OpNoWordBoundary
}

// opposite returns \B for \b, \b for \B, and nil for nil.
func opposite(boundary *syntax.Regexp) *syntax.Regexp {
	if boundary == nil {
		return nil
	}
	return &syntax.Regexp{Op: syntax.OpWordBoundary + syntax.OpNoWordBoundary - boundary.Op}
}

// escapesOf returns an expression for the escapes that stand for a character in a normalized path, "" if none does.
func escapesOf(char *syntax.Regexp) string {
	var escapes []string
	switch char.Op {
	case syntax.OpLiteral:
		if r := char.Rune[0]; staysEscaped(r) {
			escapes = append(escapes, escapeOf(r))
			for other := unicode.SimpleFold(r); char.Flags&syntax.FoldCase != 0 && other != r; other = unicode.SimpleFold(other) {
				escapes = append(escapes, escapeOf(other))
			}
		}
	case syntax.OpCharClass:
		for span := range slices.Chunk(char.Rune, 2) {
			for r := span[0]; r <= min(span[1], utf8.RuneSelf-1); r++ {
				if staysEscaped(r) {
					escapes = append(escapes, escapeOf(r))
				}
			}
		}
		if n := len(char.Rune); n > 0 && char.Rune[n-1] >= utf8.RuneSelf {
			escapes = append(escapes, "(?:%[89a-f][0-9a-f])+")
		}
	default:
		return anyEscape
	}
	return strings.Join(escapes, "|")
}

// staysEscaped reports whether the normalization of paths keeps the escape of a character.
func staysEscaped(r rune) bool { return r >= utf8.RuneSelf || (r != '/' && !wire.Unreserved(byte(r))) }

func escapeOf(r rune) (escape string) {
	for _, b := range []byte(string(r)) {
		escape += fmt.Sprintf("%%%02x", b)
	}
	return escape
}

// parsed returns a valid expression, case-insensitive.
func parsed(regex string) *syntax.Regexp {
	re, _ := syntax.Parse(regex, syntax.Perl|syntax.FoldCase)
	return re
}

// concatenation joins the parts that are not nil.
func concatenation(parts ...*syntax.Regexp) *syntax.Regexp {
	if parts = slices.DeleteFunc(parts, func(part *syntax.Regexp) bool { return part == nil }); len(parts) == 1 {
		return parts[0]
	}
	return &syntax.Regexp{Op: syntax.OpConcat, Sub: parts}
}

func alternation(branches ...*syntax.Regexp) *syntax.Regexp {
	return &syntax.Regexp{Op: syntax.OpAlternate, Sub: branches}
}

// withSubs returns a copy of re with other subexpressions.
func withSubs(re *syntax.Regexp, subs ...*syntax.Regexp) *syntax.Regexp {
	out := *re
	out.Sub = subs
	return &out
}
