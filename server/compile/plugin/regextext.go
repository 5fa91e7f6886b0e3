package plugin

import (
	"regexp"
	"regexp/syntax"
	"strings"
)

// toLastRune matches a range from Latin-1 to the last code point, as package syntax prints it.
var toLastRune = regexp.MustCompile(`([[:ascii:]])-\\x\{10ffff\}`)

// RegexText is re.String() for data planes. Envoy 1.40 reads an expression as Latin-1, and rejects the
// escape for the last code point. The replacement matches all bytes above ASCII there.
func RegexText(re *syntax.Regexp) string {
	text := strings.ReplaceAll(re.String(), `[^\x00-\x{10FFFF}]`, `[^\s\S]`)
	return toLastRune.ReplaceAllString(text, "${1}-\U0010FFFF"+`\xf5-\xff`)
}
