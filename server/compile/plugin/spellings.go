package plugin

import (
	"regexp"
	"slices"
	"strings"

	mutationrulesv3 "github.com/envoyproxy/go-control-plane/envoy/config/common/mutation_rules/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"

	"github.com/musterhq/muster/internal/catalog"
)

// otherSpellings returns the mutations that remove what an upstream could take for one of the request
// headers ([catalog.SameHeader]). They leave the named headers themselves alone.
func otherSpellings(headers ...string) []*mutationrulesv3.HeaderMutation {
	var names, patterns []string
	for _, name := range headers {
		names = append(names, strings.ToLower(name))
		if dashed := catalog.Dashed(name); essential(dashed) {
			names = append(names, dashed)
		}
	}
	slices.Sort(names)
	for len(names) > 0 {
		first := names[0]
		alike := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !catalog.SameHeader(name, first) })
		names = slices.DeleteFunc(names, func(name string) bool { return catalog.SameHeader(name, first) })
		if pattern := spelledOtherwise(alike); pattern != "" {
			patterns = append(patterns, pattern)
		}
	}
	if patterns == nil {
		return nil
	}
	return []*mutationrulesv3.HeaderMutation{{Action: &mutationrulesv3.HeaderMutation_RemoveOnMatch_{
		RemoveOnMatch: &mutationrulesv3.HeaderMutation_RemoveOnMatch{KeyMatcher: &matcherv3.StringMatcher{
			MatchPattern: &matcherv3.StringMatcher_SafeRegex{SafeRegex: &matcherv3.RegexMatcher{Regex: strings.Join(patterns, "|")}},
		}},
	}}}
}

// essential reports whether a header must survive the removal of a lookalike such as content_length.
func essential(name string) bool {
	return (name == catalog.Dashed(name) && len(catalog.Spellings(name)) == 1) || ofProtocol.MatchString(name)
}

var (
	ofProtocol = regexp.MustCompile(`^(?:content|transfer|sec-websocket|x-envoy)-`)
	separator  = regexp.MustCompile(`[^a-z0-9]`)
)

// spelledOtherwise returns a regular expression for the remaining spellings of sorted names that
// differ only in their separators, or "" if there are none.
func spelledOtherwise(names []string) string {
	found := separator.FindStringIndex(names[0])
	if found == nil {
		return ""
	}
	at, used, ways := found[0], "", ""
	rests := map[byte][]string{}
	for _, name := range names {
		rests[name[at]] = append(rests[name[at]], name[at+1:])
	}
	for _, name := range names {
		if c := name[at]; rests[c] != nil {
			quoted := `\` + string(rune(c))
			if rest := spelledOtherwise(rests[c]); rest != "" {
				ways += "|" + quoted + rest
			}
			used, rests[c] = used+quoted, nil
		}
	}
	return names[0][:at] + "(?:[^a-z0-9" + used + "]" + separator.ReplaceAllLiteralString(names[0][at+1:], `[\W_]`) + ways + ")"
}
