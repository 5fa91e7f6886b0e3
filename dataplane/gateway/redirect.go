package gateway

import (
	"cmp"
	"fmt"
	"net/http"
	"strconv"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
)

// redirect is a compiled RedirectAction.
type redirect struct {
	status       int
	scheme, host string
	port         uint32
	path         string
	hasPath      bool
	regex        *regexRewrite
	stripQuery   bool
}

func newRedirect(m *routev3.RedirectAction) (*redirect, error) {
	r := &redirect{
		host: m.GetHostRedirect(), port: m.GetPortRedirect(), path: m.GetPathRedirect(),
		stripQuery: m.GetStripQuery(), scheme: m.GetSchemeRedirect(),
	}
	var err error
	if r.regex, err = newRegexRewrite(m.GetRegexRewrite()); err != nil {
		return nil, fmt.Errorf("regex_rewrite: %w", err)
	}
	_, r.hasPath = m.GetPathRewriteSpecifier().(*routev3.RedirectAction_PathRedirect)
	if m.GetHttpsRedirect() {
		r.scheme = "https"
	}
	switch m.GetResponseCode() {
	case routev3.RedirectAction_FOUND:
		r.status = http.StatusFound
	case routev3.RedirectAction_SEE_OTHER:
		r.status = http.StatusSeeOther
	case routev3.RedirectAction_TEMPORARY_REDIRECT:
		r.status = http.StatusTemporaryRedirect
	case routev3.RedirectAction_PERMANENT_REDIRECT:
		r.status = http.StatusPermanentRedirect
	default:
		r.status = http.StatusMovedPermanently
	}
	return r, nil
}

// reply returns the redirection of a request.
func (r *redirect) reply(x *exchange) *reply {
	if r.regex == nil {
		x.restorePath()
	}
	scheme, host, path := cmp.Or(r.scheme, x.scheme), cmp.Or(r.host, x.host), x.fullPath()
	if r.port != 0 {
		if colon := strings.LastIndexByte(host, ':'); colon > strings.LastIndexByte(host, ']') {
			host = host[:colon]
		}
		host += ":" + strconv.FormatUint(uint64(r.port), 10)
	}
	switch {
	case r.regex != nil:
		path = cmp.Or(r.regex.pattern.ReplaceAllString(x.path, r.regex.substitution), x.path)
		path = "/" + strings.TrimPrefix(path, "/") // or it would continue the host
		if x.hasQuery && !r.stripQuery {
			path += "?" + x.query
		}
	case r.hasPath:
		path = r.path
		if x.hasQuery && !r.stripQuery && !strings.Contains(path, "?") {
			path += "?" + x.query
		}
	case r.stripQuery:
		path = x.path
	}
	return &reply{reason: "direct_response", status: r.status, header: http.Header{"Location": {scheme + "://" + host + path}}}
}

// dataOf returns the inline content of a DataSource.
func dataOf(d *corev3.DataSource) string {
	if s := d.GetInlineString(); s != "" {
		return s
	}
	return string(d.GetInlineBytes())
}
