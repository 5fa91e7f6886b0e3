package plugins

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/extension/settings"
)

// pathRegexes applies the regex_uri of proxy-rewrite to decoded paths.
type pathRegexes struct {
	settings.Rewrite
	compiled []*regexp.Regexp
}

func (p *pathRegexes) prepare() error {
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

// pathMatch is the first match of the first pair that matches. at is nil if none does.
type pathMatch struct {
	path, replacement string
	at                []int
}

func (p *pathRegexes) match(r *extension.Request) pathMatch {
	path := r.Var("uri")
	for i, re := range p.compiled {
		if at := re.FindStringSubmatchIndex(path); at != nil {
			return pathMatch{path, p.Pairs[2*i+1], at}
		}
	}
	return pathMatch{}
}

// group returns the group with a number, "" if there is none.
func (m pathMatch) group(number string) string {
	n, err := strconv.ParseUint(number, 10, 8)
	if err != nil || int(n) >= len(m.at)/2 || m.at[2*n] < 0 {
		return ""
	}
	return m.path[m.at[2*n]:m.at[2*n+1]]
}

// rewriteGroups writes groups of the path into private headers, from which the plugin's header changes read them.
type rewriteGroups struct{ pathRegexes }

func (p *rewriteGroups) Request(_ context.Context, r *extension.Request) *extension.Response {
	m := p.match(r)
	for _, header := range p.Groups {
		if value := m.group(strings.TrimPrefix(header, settings.GroupHeader)); value != "" {
			r.Header.Set(header, escapeIf(value, func(c byte) bool { return c < ' ' || c == 0x7f }))
		}
	}
	return nil
}

// rewriteTarget makes the path and query that go upstream.
type rewriteTarget struct{ pathRegexes }

var (
	variableReference = regexp.MustCompile(`\$(\w+|\{\w+\})`)
	groupReference    = regexp.MustCompile(`\$(\d+|\{\d+\})`)
	// dotSegment also matches what some servers take for one.
	dotSegment = regexp.MustCompile(`(^|/|%5C)\.\.?($|[/;]|%5C)`)
)

func (p *rewriteTarget) Request(_ context.Context, r *extension.Request) *extension.Response {
	var t newTarget
	if p.URI != "" {
		t.expand(p.URI, variableReference, r.Var)
	} else if m := p.match(r); m.at != nil {
		t.insert(m.path[:m.at[0]])
		t.expand(m.replacement, groupReference, m.group)
		t.insert(m.path[m.at[1]:])
	} else {
		return nil
	}
	path, query, hasQuery := strings.Cut(t.String(), "?")
	if dotSegment.MatchString(path) {
		return extension.Text(http.StatusBadRequest, "")
	}
	if hasQuery && r.Query != "" {
		query += "&"
	}
	r.Path, r.Query = "/"+strings.TrimPrefix(path, "/"), query+r.Query
	return nil
}

// newTarget is a path and query that are being written.
type newTarget struct{ strings.Builder }

// expand appends a template, with a value in place of each reference.
func (t *newTarget) expand(template string, reference *regexp.Regexp, value func(name string) string) {
	from := 0
	for _, at := range reference.FindAllStringIndex(template, -1) {
		t.WriteString(template[from:at[0]])
		t.insert(value(strings.Trim(template[at[0]:at[1]], "${}")))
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
	t.WriteString(escapeIf(text, func(c byte) bool { return c <= ' ' || c >= 0x7f || strings.IndexByte(special, c) >= 0 }))
}

// escapeIf percent-encodes some bytes of a text.
func escapeIf(text string, needs func(byte) bool) string {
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
