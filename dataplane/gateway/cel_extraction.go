package gateway

import (
	"fmt"
	"net/http"
	"regexp"
	"strings"
)

// extraction is an expression that rewrites a header by a regular expression, if it contains a text.
var extraction = regexp.MustCompile(`^request\.headers\['([a-z0-9_-]+)'\]\.contains\('([^'\\]*)'\) \? re\.extract\(request\.headers\['([a-z0-9_-]+)'\], r'(\^[^']*\$)', r'((?:\\\d)+)'\) : ''$`)

// matchingExtraction is wire.MatchingExtraction, with the same groups. The rewrite matches only if the first
// regular expression does, so the text is empty.
var matchingExtraction = regexp.MustCompile(`^request\.headers\['([a-z0-9_-]+)'\]\.matches\(r'[^']*()'\) \? re\.extract\(request\.headers\['([a-z0-9_-]+)'\], r'(\^[^']*\$)', r'((?:\|?\\\d)+)'\) : ''$`)

// bytewise compiles a regular expression with \C. In Go a dot also matches invalid UTF-8.
func bytewise(regex string) (*regexp.Regexp, error) {
	return regexp.Compile(strings.ReplaceAll(regex, `\C`, `(?s:.)`))
}

// newExtraction compiles the submatches of extraction. Without a match the result is empty.
func newExtraction(m []string) (func(*exchange, http.Header) string, error) {
	re, err := bytewise(m[4])
	if err != nil || m[1] != m[3] {
		return nil, fmt.Errorf("expression %q is not supported", m[0])
	}
	name, contains, template := headerName(m[1]), m[2], strings.ReplaceAll(m[5], `\`, "$")
	return func(x *exchange, _ http.Header) string {
		value := strings.Join(x.in.Header[name], ",")
		if !strings.Contains(value, contains) {
			return ""
		}
		at := re.FindStringSubmatchIndex(value)
		if at == nil {
			return ""
		}
		return string(re.ExpandString(nil, template, value, at))
	}, nil
}
