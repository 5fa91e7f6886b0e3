package plugin

import (
	"regexp"
	"regexp/syntax"
	"slices"
	"strings"

	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/types/known/structpb"
)

// toLastRune matches a range from Latin-1 to the last code point, as package syntax prints it.
var toLastRune = regexp.MustCompile(`([[:ascii:]])-\\x\{10ffff\}`)

// RegexText is re.String() for data planes. Envoy 1.40 reads an expression as Latin-1, and rejects the
// escape for the last code point. The replacement matches all bytes above ASCII there.
func RegexText(re *syntax.Regexp) string {
	text := strings.ReplaceAll(re.String(), `[^\x00-\x{10FFFF}]`, `[^\s\S]`)
	return toLastRune.ReplaceAllString(text, "${1}-\U0010FFFF"+`\xf5-\xff`)
}

func regexMatcher(regex string) *matcherv3.StringMatcher {
	return &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_SafeRegex{SafeRegex: &matcherv3.RegexMatcher{Regex: regex}}}
}

// regexes reads pairs of a regular expression and its replacement.
func regexes(list *structpb.Value) []Regex {
	var out []Regex
	for pair := range slices.Chunk(list.GetListValue().GetValues(), 2) {
		out = append(out, Regex{pair[0].GetStringValue(), pair[1].GetStringValue()})
	}
	return out
}
