package plugin

import (
	"fmt"
	"regexp"
	"regexp/syntax"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/musterhq/muster/wire"
)

// forEscapedPaths adapts the checked pairs of regex_uri, which APISIX applies to the decoded path and Envoy to the
// escaped one. It warns of what still differs.
func (o *Output) forEscapedPaths(pairs []Regex) []Regex {
	for i, r := range pairs {
		pattern, exact := withEscapedForms(r.Pattern)
		pairs[i].Pattern = pattern
		if !exact {
			o.warn(fmt.Sprintf("regex_uri[%d]", 2*i), "is applied to the escaped path, and in APISIX to the decoded one",
				"write characters as requests carry them, such as %20 for a space")
		}
	}
	return pairs
}

// withEscapedForms returns an expression whose characters also match their percent-escapes. It is not exact if a
// class lists characters beyond ASCII, or excludes a reserved one, whose escape it matches nevertheless.
func withEscapedForms(pattern string) (_ string, exact bool) {
	tree, err := syntax.Parse(pattern, syntax.Perl)
	if err != nil {
		return pattern, true
	}
	changed, exact := false, true
	var walk func(*syntax.Regexp)
	walk = func(re *syntax.Regexp) {
		for _, sub := range re.Sub {
			walk(sub)
		}
		var text string
		switch {
		case re.Op == syntax.OpLiteral && slices.ContainsFunc(re.Rune, hasEscape):
			text = escapedLiteral(re)
		case re.Op == syntax.OpCharClass:
			var whole bool
			text, whole = escapedClass(re)
			exact = exact && whole
		}
		if other, err := syntax.Parse(text, syntax.Perl); text != "" && err == nil {
			*re, changed = *other, true
		}
	}
	walk(tree)
	if changed {
		pattern = RegexText(tree)
	}
	return pattern, exact
}

// hasEscape reports whether a normalized path can have a character as an escape. A % in an expression begins one.
func hasEscape(r rune) bool {
	return r >= utf8.RuneSelf || (!wire.Unreserved(byte(r)) && !strings.ContainsRune(`/\%`, r))
}

// escapedForm returns an expression for the escapes of a character's bytes.
func escapedForm(r rune) string {
	var b strings.Builder
	for _, c := range []byte(string(r)) {
		fmt.Fprintf(&b, "%%%02X", c)
	}
	return "(?i:" + b.String() + ")"
}

func escapedLiteral(re *syntax.Regexp) string {
	var text string
	for _, r := range re.Rune {
		switch raw := regexp.QuoteMeta(string(r)); {
		case r >= utf8.RuneSelf:
			text += escapedForm(r)
		case hasEscape(r):
			text += "(?:" + raw + "|" + escapedForm(r) + ")"
		default:
			text += raw
		}
	}
	if re.Flags&syntax.FoldCase != 0 {
		return "(?i:" + text + ")"
	}
	return text
}

// escapedClass returns a class with the escapes of its members, or "" if it needs none.
func escapedClass(re *syntax.Regexp) (text string, exact bool) {
	has := func(r rune) bool {
		for bounds := range slices.Chunk(re.Rune, 2) {
			if bounds[0] <= r && r <= bounds[1] {
				return true
			}
		}
		return false
	}
	if has('%') { // it matches escapes byte by byte
		return "", !has(unicode.MaxRune) || !strings.ContainsFunc(wire.ReservedPathBytes, func(r rune) bool { return !has(r) })
	}
	for r := range rune(utf8.RuneSelf) {
		if has(r) && hasEscape(r) {
			text += "|" + escapedForm(r)
		}
	}
	if text != "" {
		text = RegexText(re) + text
	}
	// Folding adds the long s and the Kelvin sign to a class of ASCII letters.
	return text, !slices.ContainsFunc(re.Rune, func(r rune) bool { return r >= utf8.RuneSelf && r != 0x17f && r != 0x212a })
}
