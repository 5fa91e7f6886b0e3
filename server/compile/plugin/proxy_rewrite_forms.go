package plugin

import (
	"regexp/syntax"
	"slices"
	"strings"
)

// Envoy compiles the regular expressions of all routes when one route changes. These are cheaper forms than
// [Regex.Whole] with the same result.

// parts returns the elements of the checked pattern in order, and the number of its groups.
func (r Regex) parts() ([]*syntax.Regexp, int) {
	tree, err := syntax.Parse(r.Pattern, syntax.Perl)
	switch {
	case err != nil:
		return nil, 0
	case tree.Op == syntax.OpConcat:
		return tree.Sub, tree.MaxCap()
	}
	return []*syntax.Regexp{tree}, tree.MaxCap()
}

// Shortest is [Regex.Whole] without the text around the match if the pattern is anchored, and so matches only once.
func (r Regex) Shortest() (regex, replacement string) {
	parts, groups := r.parts()
	if len(parts) == 0 || parts[0].Op != syntax.OpBeginText {
		return r.Whole()
	}
	replacement, _ = substitution(r.Substitution, groups, 0)
	return r.Pattern, replacement
}

// NewPrefix returns the text that takes the place of a prefix in all paths that begin with it, or "" if the pair
// may do more than that.
func (r Regex) NewPrefix(prefix string) string {
	parts, groups := r.parts()
	// take removes the next part if it has the operator.
	take := func(op syntax.Op) (part *syntax.Regexp) {
		if len(parts) > 0 && parts[0].Op == op {
			part, parts = parts[0], parts[1:]
		}
		return part
	}
	take(syntax.OpBeginText)
	literal := take(syntax.OpLiteral)
	if literal == nil || !strings.HasPrefix(prefix, string(literal.Rune)) {
		return ""
	}
	text, _ := substitution(r.Substitution, groups, 0)
	if group := take(syntax.OpCapture); group != nil {
		var kept bool
		if text, kept = strings.CutSuffix(text, `\1`); !kept || !capturesRest(group) {
			return ""
		}
		take(syntax.OpEndText)
	}
	if len(parts) > 0 || strings.Contains(text, `\`) {
		return ""
	}
	return text + prefix[len(string(literal.Rune)):]
}

// InPlaceOf returns the text that takes the place of a prefix in all longer paths that begin with it, or "" if the rest
// of a path may matter. Unlike [Regex.NewPrefix] it knows choices, as in `^/api/?` and `^/api(/|$)(.*)`.
func (r Regex) InPlaceOf(prefix string) string {
	parts, _ := r.parts()
	if len(parts) == 0 || parts[0].Op != syntax.OpBeginText {
		return ""
	}
	if at := slices.IndexFunc(parts, capturesRest); at >= 0 && longestMatch(parts[at+1:]...) == 0 {
		parts = parts[:at]
	}
	if longestMatch(parts...) > len(prefix) {
		return ""
	}
	const rest = "\x00" // no path or replacement has one
	text, kept := strings.CutSuffix(r.Rewritten(prefix+rest), rest)
	if !kept || strings.Contains(text, rest) {
		return ""
	}
	return text
}

// capturesRest reports whether an expression is `(.*)`.
func capturesRest(re *syntax.Regexp) bool {
	if re.Op != syntax.OpCapture {
		return false
	}
	star := re.Sub[0]
	return star.Op == syntax.OpStar && star.Flags&syntax.NonGreedy == 0 && (star.Sub[0].Op == syntax.OpAnyChar || star.Sub[0].Op == syntax.OpAnyCharNotNL)
}

// longestMatch bounds how many characters of a path some consecutive expressions read.
func longestMatch(parts ...*syntax.Regexp) (n int) {
	const unbounded = 1 << 20
	for _, re := range parts {
		switch re.Op {
		case syntax.OpBeginText, syntax.OpEndText, syntax.OpEmptyMatch:
		case syntax.OpLiteral:
			n += len(re.Rune)
		case syntax.OpCharClass:
			n++
		case syntax.OpCapture, syntax.OpConcat, syntax.OpQuest:
			n += longestMatch(re.Sub...)
		case syntax.OpAlternate:
			var longest int
			for _, choice := range re.Sub {
				longest = max(longest, longestMatch(choice))
			}
			n += longest
		default:
			return unbounded
		}
	}
	return n
}
