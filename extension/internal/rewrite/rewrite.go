package rewrite

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/extension/settings"
	"github.com/musterhq/muster/internal/catalog"
)

var groupReference = regexp.MustCompile(`\$(\d+|\{\d+\})`)

// Rule is the uri or regex_uri of proxy-rewrite. It applies to decoded paths.
type Rule struct {
	settings.Rewrite
	compiled []*regexp.Regexp
}

// Compile must precede the other methods.
func (p *Rule) Compile() error {
	if len(p.Pairs)%2 != 0 {
		return errors.New("the last regular expression has no replacement")
	}
	for pair := range slices.Chunk(p.Pairs, 2) {
		re, err := regexp.Compile(pair[0])
		if err != nil {
			return fmt.Errorf("regex_uri: %w", err)
		}
		p.compiled = append(p.compiled, re)
	}
	return nil
}

// Match is the first match of the first pair that matches.
type Match struct {
	path, replacement string
	at                []int // nil if no pair matches
}

// Match applies regex_uri to a request's path.
func (p *Rule) Match(r *extension.Request) Match {
	path := r.Var("uri")
	for i, re := range p.compiled {
		if at := re.FindStringSubmatchIndex(path); at != nil {
			return Match{path, p.Pairs[2*i+1], at}
		}
	}
	return Match{}
}

// Group returns the group with a number, "" if there is none.
func (m Match) Group(number string) string {
	n, err := strconv.ParseUint(number, 10, 8)
	if err != nil || int(n) >= len(m.at)/2 || m.at[2*n] < 0 {
		return ""
	}
	return m.path[m.at[2*n]:m.at[2*n+1]]
}

// Target returns the escaped path that the rule gives a request, with the rule's own query. It returns false if the rule leaves the
// path as it is.
func (p *Rule) Target(r *extension.Request) (string, bool) {
	var t newTarget
	if p.URI != "" {
		t.expand(p.URI, catalog.Reference, r.Var)
	} else if m := p.Match(r); m.at != nil {
		t.insert(m.path[:m.at[0]])
		t.expand(m.replacement, groupReference, m.Group)
		t.insert(m.path[m.at[1]:])
	} else {
		return "", false
	}
	return t.String(), true
}

// newTarget is a path and query that are being written.
type newTarget struct{ strings.Builder }

// expand appends a template, with a value in place of each reference.
func (t *newTarget) expand(template string, reference *regexp.Regexp, value func(name string) string) {
	from := 0
	for _, at := range reference.FindAllStringIndex(template, -1) {
		t.WriteString(template[from:at[0]])
		t.insert(value(catalog.ReferenceName(template[at[0]:at[1]])))
		from = at[1]
	}
	t.WriteString(template[from:])
}

// insert appends text from the client. In the path it cannot begin the query, and in a parameter's value no other parameter.
func (t *newTarget) insert(text string) {
	special := "\"#<>\\^`{|}"
	switch _, query, inQuery := strings.Cut(t.String(), "?"); {
	case !inQuery:
		special += "%?"
	case strings.Contains(query[strings.LastIndexByte(query, '&')+1:], "="):
		special += "&;"
	}
	t.WriteString(EscapeIf(text, func(c byte) bool { return c <= ' ' || c >= 0x7f || strings.IndexByte(special, c) >= 0 }))
}

// EscapeIf percent-encodes some bytes of a text.
func EscapeIf(text string, needs func(byte) bool) string {
	out := make([]byte, 0, len(text))
	for _, c := range []byte(text) {
		if needs(c) {
			out = fmt.Appendf(out, "%%%02X", c)
		} else {
			out = append(out, c)
		}
	}
	return string(out)
}
