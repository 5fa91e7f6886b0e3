package compile

import (
	"regexp"
	"regexp/syntax"
	"slices"
	"strings"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
)

// pathCondition is a comparison of the path.
type pathCondition struct {
	matcher
	negated bool
	// of is what has it, at field.
	of    *grpcMatch
	field string
}

// pathMatches returns the matches for the paths of a pattern that meet all conditions. A gRPC route has one matcher of the
// path, so they are merged. Conditions see the path as a gateway gets it, which begins with stripped.
func pathMatches(p pattern, stripped string, conditions []pathCondition) []*routev3.RouteMatch {
	if paths, known := knownPaths(p, stripped, conditions); known {
		var out []*routev3.RouteMatch
		for _, path := range paths {
			if !slices.ContainsFunc(conditions, func(c pathCondition) bool { return c.matches(stripped+path) == c.negated }) {
				out = append(out, &routev3.RouteMatch{PathSpecifier: &routev3.RouteMatch_Path{Path: path}})
			}
		}
		return out
	}
	regex := ""
	if p.parameters != "" {
		regex = "(?:" + p.regex() + ")"
	}
	for _, c := range conditions {
		why := "gRPC clients cannot negate a condition on the path"
		if !c.negated && regex != "" {
			why = "gRPC clients can match a path with only one regular expression, and path parameters count as one"
		} else if !c.negated {
			if merged := c.of.c.merge(stripped, p.literal, c.regex); merged != "" {
				regex = merged
				continue
			}
			why = regexTooLarge
		}
		if !c.of.cannot(c.field, why) {
			return nil
		}
	}
	if regex == "" {
		return []*routev3.RouteMatch{{PathSpecifier: &routev3.RouteMatch_Prefix{Prefix: p.literal}}}
	}
	return []*routev3.RouteMatch{{PathSpecifier: &routev3.RouteMatch_SafeRegex{SafeRegex: &matcherv3.RegexMatcher{Regex: regex}}}}
}

// knownPaths returns the paths that can match, if the pattern or a condition lists them.
func knownPaths(p pattern, stripped string, conditions []pathCondition) (paths []string, known bool) {
	if p.exact {
		return []string{p.literal}, true
	}
	at := slices.IndexFunc(conditions, func(c pathCondition) bool { return c.values != nil && !c.negated })
	if at < 0 {
		return nil, false
	}
	within := matcher{regex: "^(?:" + p.regex() + ")$"}
	for _, value := range conditions[at].values {
		if path, ok := strings.CutPrefix(value, stripped); ok && within.matches(path) {
			paths = append(paths, path)
		}
	}
	return paths, true
}

// merge is beginningWith, once for all the combinations that a condition is in. It returns "" for false.
func (c *grpcCompiler) merge(stripped, prefix, regex string) string {
	key := [3]string{stripped, prefix, regex}
	if _, done := c.merged[key]; !done {
		c.merged[key] = ""
		if merged, ok := beginningWith(stripped, prefix, regex); ok {
			c.merged[key] = merged
		}
	}
	return c.merged[key]
}

// beginningWith returns a regex for clients of the whole paths that begin with prefix and in which, behind stripped, regex
// finds something. It is false if that is too large.
func beginningWith(stripped, prefix, regex string) (string, bool) {
	whole, ok := plainRegex(containing(regex))
	if !ok || stripped+prefix == "/" {
		return whole, ok
	}
	re, err := syntax.Parse(whole, syntax.Perl)
	if err != nil {
		return "", false // unreachable: it was just printed
	}
	d := &derivation{text: []rune(stripped + prefix), seen: map[derivative]bool{}}
	d.walk(0, []*syntax.Regexp{re.Simplify()})
	if len(d.seen) > maxDerivatives {
		return "", false
	}
	if len(d.rests) == 0 {
		return `(?:\z/)`, true // no path
	}
	return plainRegex(regexp.QuoteMeta(prefix) + "(?:" + strings.Join(d.rests, "|") + ")")
}

// maxDerivatives bounds the work for one regex and prefix.
const maxDerivatives = 10_000

// derivation finds what must follow a text for a regex to match: Antimirov's partial derivatives.
type derivation struct {
	text  []rune
	seen  map[derivative]bool
	rests []string
}

// derivative is a regex that must match from a position of the text on.
type derivative struct {
	at    int
	regex string
}

// walk matches a sequence of simplified expressions with the text from a position on.
func (d *derivation) walk(at int, sequence []*syntax.Regexp) {
	for len(sequence) > 0 && sequence[0].Op == syntax.OpConcat { // it prints as its parts do, which would count as seen
		sequence = slices.Concat(sequence[0].Sub, sequence[1:])
	}
	this := derivative{at, (&syntax.Regexp{Op: syntax.OpConcat, Sub: sequence}).String()}
	if d.seen[this] || len(d.seen) > maxDerivatives {
		return
	}
	d.seen[this] = true
	if at == len(d.text) {
		d.rests = append(d.rests, this.regex)
		return
	}
	if len(sequence) == 0 {
		return
	}
	re, rest := sequence[0], sequence[1:]
	then := func(at int, first ...*syntax.Regexp) { d.walk(at, slices.Concat(first, rest)) }
	switch re.Op {
	case syntax.OpCapture:
		then(at, re.Sub...)
	case syntax.OpAlternate:
		for _, one := range re.Sub {
			then(at, one)
		}
	case syntax.OpQuest:
		then(at)
		then(at, re.Sub[0])
	case syntax.OpStar:
		then(at)
		then(at, re.Sub[0], re)
	case syntax.OpPlus:
		then(at, re.Sub[0], &syntax.Regexp{Op: syntax.OpStar, Sub: re.Sub})
	case syntax.OpLiteral:
		if want, got := string(re.Rune[0]), string(d.text[at]); want == got || (re.Flags&syntax.FoldCase != 0 && strings.EqualFold(want, got)) {
			tail := &syntax.Regexp{Op: syntax.OpLiteral, Flags: re.Flags, Rune: re.Rune[1:]}
			if len(tail.Rune) == 0 {
				tail = &syntax.Regexp{Op: syntax.OpConcat}
			}
			then(at+1, tail)
		}
	case syntax.OpCharClass, syntax.OpAnyChar, syntax.OpAnyCharNotNL:
		if (matcher{regex: re.String()}).matches(string(d.text[at])) {
			then(at + 1)
		}
	default: // an assertion, which holds between two characters
		if (matcher{regex: "^" + regexp.QuoteMeta(string(d.text[:at])) + "(?:" + re.String() + ")"}).matches(string(d.text)) {
			then(at)
		}
	}
}
