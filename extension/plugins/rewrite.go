package plugins

import (
	"context"
	"net/http"
	"regexp"
	"strings"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/extension/internal/rewrite"
	"github.com/musterhq/muster/extension/settings"
)

// pathRegexes is the configuration of the steps of proxy-rewrite.
type pathRegexes struct{ rewrite.Rule }

func (p *pathRegexes) prepare() error { return p.Compile() }

// rewriteGroups writes groups of the path into private headers, from which the plugin's header changes read them.
type rewriteGroups struct{ pathRegexes }

func (p *rewriteGroups) Request(_ context.Context, r *extension.Request) *extension.Response {
	m := p.Match(r)
	for _, header := range p.Groups {
		if value := m.Group(strings.TrimPrefix(header, settings.GroupHeader)); value != "" {
			r.Header.Set(header, rewrite.EscapeIf(value, func(c byte) bool { return c < ' ' || c == 0x7f }))
		}
	}
	return nil
}

// rewriteTarget makes the path and query that go upstream.
type rewriteTarget struct{ pathRegexes }

// dotSegment also matches what some servers take for one.
var dotSegment = regexp.MustCompile(`(^|/|%5C)\.\.?($|[/;]|%5C)`)

func (p *rewriteTarget) Request(_ context.Context, r *extension.Request) *extension.Response {
	target, changed := p.Target(r)
	if !changed {
		return nil
	}
	path, query, hasQuery := strings.Cut(target, "?")
	if dotSegment.MatchString(path) {
		return extension.Text(http.StatusBadRequest, "")
	}
	if hasQuery && r.Query != "" {
		query += "&"
	}
	r.Path, r.Query = "/"+strings.TrimPrefix(path, "/"), query+r.Query
	return nil
}
