package plugin

import (
	"regexp/syntax"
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
		rest, kept := group.Sub[0], false
		if text, kept = strings.CutSuffix(text, `\1`); !kept || rest.Op != syntax.OpStar || rest.Flags&syntax.NonGreedy != 0 ||
			(rest.Sub[0].Op != syntax.OpAnyChar && rest.Sub[0].Op != syntax.OpAnyCharNotNL) {
			return ""
		}
		take(syntax.OpEndText)
	}
	if len(parts) > 0 || strings.Contains(text, `\`) {
		return ""
	}
	return text + prefix[len(string(literal.Rune)):]
}
