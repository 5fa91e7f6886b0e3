package plugin

import (
	"fmt"
	"regexp/syntax"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/musterhq/muster/wire"
)

// withEscapes rewrites regular expressions so that their characters also match their percent-encoding, and
// their end also matches before an empty query. It leaves out those for which that changes nothing.
func withEscapes(rules []string) []string {
	var out []string
	for _, rule := range rules {
		if re, err := syntax.Parse(rule, syntax.Perl); err == nil {
			if before, after := RegexText(re), RegexText(escapable(re)); after != before {
				out = append(out, after)
			}
		}
	}
	return out
}

// escapable does that for one expression, which it may change.
func escapable(re *syntax.Regexp) *syntax.Regexp {
	switch re.Op {
	case syntax.OpLiteral:
		all, changed := &syntax.Regexp{Op: syntax.OpConcat}, false
		for _, r := range re.Rune {
			one := &syntax.Regexp{Op: syntax.OpLiteral, Flags: re.Flags, Rune: []rune{r}}
			if staysEscaped(r) {
				escapes := escapeOf(r)
				for other := unicode.SimpleFold(r); re.Flags&syntax.FoldCase != 0 && other != r; other = unicode.SimpleFold(other) {
					escapes += "|" + escapeOf(other)
				}
				one, changed = orEscapes(one, escapes), true
			}
			all.Sub = append(all.Sub, one)
		}
		if changed {
			return all
		}
	case syntax.OpAnyChar, syntax.OpAnyCharNotNL:
		return orEscapes(re, "%[0-9a-f][0-9a-f]") // a count would multiply with that of the rule
	case syntax.OpWordBoundary: // no character that stays escaped is part of a word
		return orEscapes(re, "%[0-9a-f][0-9a-f]")
	case syntax.OpEndText, syntax.OpEndLine: // PCRE's $ also matches before a final newline
		return orEscapes(re, `(?:%0a)?\??$`)
	case syntax.OpCharClass:
		var escapes []string
		for i := 0; i < len(re.Rune); i += 2 {
			for r := re.Rune[i]; r <= min(re.Rune[i+1], utf8.RuneSelf-1); r++ {
				if staysEscaped(r) {
					escapes = append(escapes, escapeOf(r))
				}
			}
		}
		if n := len(re.Rune); n > 0 && re.Rune[n-1] >= utf8.RuneSelf {
			escapes = append(escapes, "(?:%[89a-f][0-9a-f])+")
		}
		if escapes != nil {
			return orEscapes(re, strings.Join(escapes, "|"))
		}
	case syntax.OpStar, syntax.OpPlus:
		if op := re.Sub[0].Op; op == syntax.OpAnyChar || op == syntax.OpAnyCharNotNL {
			return re // it matches escapes already
		}
	}
	for i, sub := range re.Sub {
		re.Sub[i] = escapable(sub)
	}
	return re
}

// staysEscaped reports whether the normalization of paths keeps the escape of a character.
func staysEscaped(r rune) bool { return r >= utf8.RuneSelf || r != '/' && !wire.Unreserved(byte(r)) }

func escapeOf(r rune) (escape string) {
	for _, b := range []byte(string(r)) {
		escape += fmt.Sprintf("%%%02x", b)
	}
	return escape
}

func orEscapes(re *syntax.Regexp, escapes string) *syntax.Regexp {
	other, _ := syntax.Parse(escapes, syntax.Perl|syntax.FoldCase) // escapable has written it
	return &syntax.Regexp{Op: syntax.OpAlternate, Sub: []*syntax.Regexp{re, other}}
}
