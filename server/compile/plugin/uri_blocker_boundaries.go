package plugin

import (
	"regexp/syntax"
	"slices"
	"unicode"
)

// loosenBoundaries prepares an expression, which it changes, for escapable. An escape ends in a digit or a
// letter, so \b and \B fail after a character of the rule that has matched one, and RE2 cannot look behind.
// The result matches at least the same strings. Where it can, it leaves the escape for the boundary to
// match; elsewhere it removes the boundary.
func loosenBoundaries(re *syntax.Regexp) *syntax.Regexp {
	preceding := map[*syntax.Regexp][]*syntax.Regexp{}
	outside := &syntax.Regexp{Op: syntax.OpStar, Sub: []*syntax.Regexp{{Op: syntax.OpAnyChar}}}
	findPreceding(re, []*syntax.Regexp{outside}, preceding)
	afterEscape := map[*syntax.Regexp]bool{}
	for boundary, before := range preceding {
		afterEscape[boundary] = slices.ContainsFunc(before, endsInEscape)
	}
	optional := map[*syntax.Regexp]bool{}
	for boundary, before := range preceding {
		for _, c := range before {
			switch {
			case afterEscape[c]: // of two boundaries in one place, only one can match the escape
				c.Op = syntax.OpEmptyMatch
			case c.Op == syntax.OpStar, c.Op == syntax.OpQuest, !endsInEscape(c):
			case c.Op != syntax.OpLiteral && c.Op != syntax.OpCharClass, negated(c):
				optional[c] = true
			default:
				boundary.Op = syntax.OpEmptyMatch
			}
		}
	}
	for c := range optional {
		*c = syntax.Regexp{Op: syntax.OpQuest, Sub: []*syntax.Regexp{{Op: c.Op, Rune: slices.Clone(c.Rune)}}}
	}
	return re
}

// negated reports whether a class is like [^/]. It matches most letters, so a rule says little less without it.
func negated(c *syntax.Regexp) bool {
	return c.Op == syntax.OpCharClass && c.Rune[len(c.Rune)-1] == unicode.MaxRune &&
		slices.ContainsFunc(slices.Collect(slices.Chunk(c.Rune, 2)), func(r []rune) bool { return r[0] <= 'e' && 'e' <= r[1] })
}

// findPreceding records what can directly precede each boundary in re, given what can precede re.
func findPreceding(re *syntax.Regexp, before []*syntax.Regexp, preceding map[*syntax.Regexp][]*syntax.Regexp) {
	switch re.Op {
	case syntax.OpWordBoundary, syntax.OpNoWordBoundary:
		preceding[re] = before
	case syntax.OpStar, syntax.OpPlus, syntax.OpRepeat:
		last, _ := lastCharacters(re.Sub[0])
		before = append(last, before...)
	}
	for _, sub := range re.Sub {
		findPreceding(sub, before, preceding)
		if re.Op == syntax.OpConcat {
			last, empty := lastCharacters(sub)
			if empty {
				last = append(last, before...)
			}
			before = last
		}
	}
}

// lastCharacters returns the literals, classes, optional characters and boundaries with which a match of re
// can end, and whether that match can be empty.
func lastCharacters(re *syntax.Regexp) (last []*syntax.Regexp, empty bool) {
	switch re.Op {
	case syntax.OpLiteral, syntax.OpCharClass, syntax.OpAnyChar, syntax.OpAnyCharNotNL:
		return []*syntax.Regexp{re}, false
	case syntax.OpWordBoundary, syntax.OpNoWordBoundary:
		return []*syntax.Regexp{re}, true
	case syntax.OpStar, syntax.OpQuest, syntax.OpRepeat:
		if re.Op != syntax.OpRepeat && oneCharacter(re.Sub[0]) {
			return []*syntax.Regexp{re}, true
		}
		last, empty = lastCharacters(re.Sub[0])
		return last, empty || re.Min == 0
	}
	empty = re.Op != syntax.OpAlternate
	for _, sub := range slices.Backward(re.Sub) {
		more, subEmpty := lastCharacters(sub)
		if last = append(last, more...); re.Op == syntax.OpAlternate {
			empty = empty || subEmpty
		} else if !subEmpty {
			return last, false
		}
	}
	return last, empty
}

// oneCharacter reports whether an expression matches one character.
func oneCharacter(re *syntax.Regexp) bool {
	return re.Op == syntax.OpCharClass || re.Op == syntax.OpAnyChar || re.Op == syntax.OpAnyCharNotNL || re.Op == syntax.OpLiteral && len(re.Rune) == 1
}

// endsInEscape reports whether a result of lastCharacters can end in a character that stays escaped.
func endsInEscape(re *syntax.Regexp) bool {
	switch re.Op {
	case syntax.OpStar, syntax.OpQuest:
		return endsInEscape(re.Sub[0])
	case syntax.OpLiteral:
		return staysEscaped(re.Rune[len(re.Rune)-1])
	case syntax.OpCharClass:
		for bounds := range slices.Chunk(re.Rune, 2) {
			for r := bounds[0]; r <= bounds[1]; r++ {
				if staysEscaped(r) {
					return true
				}
			}
		}
	}
	return re.Op == syntax.OpAnyChar || re.Op == syntax.OpAnyCharNotNL
}
