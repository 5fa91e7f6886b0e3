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
	Filters  []settings.Filter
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
		if strings.HasPrefix(resp.Header.Get("Content-Type"), "application/grpc") {
			return
		}
		rewrite := p.rewrite
		if encoding := resp.Header.Get("Content-Encoding"); encoding != "" && encoding != "identity" {
			resp.Status, rewrite = http.StatusBadGateway, func([]byte) []byte { return nil }
		}
		for _, name := range []string{"Content-Encoding", "Etag", "Last-Modified", "Accept-Ranges"} {
			delete(resp.Header, name)
		}
		resp.RewriteBody(rewrite)
	})
	return nil
}

func (p *responseFilters) rewrite(body []byte) []byte {
	for i, f := range p.Filters {
		if re := p.compiled[i]; f.Scope == "global" {
			body = re.ReplaceAll(body, []byte(f.Replace))
		} else if at := re.FindSubmatchIndex(body); at != nil {
			body = slices.Concat(body[:at[0]], re.Expand(nil, []byte(f.Replace), body, at), body[at[1]:])
		}
	}
	return body
}
