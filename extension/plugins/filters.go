package plugins

import (
	"context"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/extension/settings"
)

// responseFilters is the field filters of response-rewrite. Envoy does the rest of that plugin.
type responseFilters struct {
	Filters []settings.Filter
	// Statuses has the first and the last status of each range that is filtered; nil for all.
	Statuses []int
	compiled []*regexp.Regexp
}

// reference is $$ or a numbered group. To nginx $1a is a group and a letter, to Go a name.
var reference = regexp.MustCompile(`\$(\$|[0-9]+)`)

func (p *responseFilters) prepare() error {
	for i, f := range p.Filters {
		re, err := f.Compile()
		if err != nil {
			return err
		}
		p.compiled = append(p.compiled, re)
		p.Filters[i].Replace = reference.ReplaceAllStringFunc(f.Replace, func(found string) string {
			if found == "$$" {
				return found
			}
			return "${" + found[1:] + "}"
		})
	}
	return nil
}

func (p *responseFilters) Request(_ context.Context, r *extension.Request) *extension.Response {
	// With either a client could get at what the filters hide.
	r.Header.Del("Accept-Encoding")
	r.Header.Del("Range")
	r.OnResponse(func(resp *extension.Response) {
		kind := strings.ToLower(resp.Header.Get("Content-Type"))
		if strings.HasPrefix(kind, "application/grpc") || !p.appliesTo(resp.Status) {
			return
		}
		switch encoding, rewrite := resp.Header.Get("Content-Encoding"), p.rewriter(); {
		case encoding != "" && encoding != "identity":
			resp.Status = http.StatusBadGateway
			resp.RewriteBody(func([]byte) []byte { return nil })
		case strings.HasPrefix(kind, "text/event-stream"):
			resp.RewriteEvents(rewrite)
		default:
			resp.RewriteBody(rewrite)
		}
		for _, name := range []string{"Content-Encoding", "Etag", "Last-Modified", "Accept-Ranges"} {
			delete(resp.Header, name)
		}
	})
	return nil
}

func (p *responseFilters) appliesTo(status int) bool {
	for i := 0; i+1 < len(p.Statuses); i += 2 {
		if p.Statuses[i] <= status && status <= p.Statuses[i+1] {
			return true
		}
	}
	return p.Statuses == nil
}

// rewriter returns the function for the parts of one response. Scope once is once for all of them.
func (p *responseFilters) rewriter() func([]byte) []byte {
	done := make([]bool, len(p.Filters))
	return func(body []byte) []byte {
		for i, f := range p.Filters {
			switch re := p.compiled[i]; {
			case f.Scope == "global":
				body = re.ReplaceAll(body, []byte(f.Replace))
			case !done[i]:
				if at := re.FindSubmatchIndex(body); at != nil {
					body, done[i] = slices.Concat(body[:at[0]], re.Expand(nil, []byte(f.Replace), body, at), body[at[1]:]), true
				}
			}
		}
		return body
	}
}
