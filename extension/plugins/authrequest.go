package plugins

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	"golang.org/x/net/http/httpguts"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/extension/settings"
	"github.com/musterhq/muster/internal/catalog"
)

type authRequest struct {
	service
	URI, Method, Signin string
	Headers             map[string]string
	Upstream            []string `json:"upstream_headers"`
	AlwaysSetCookie     bool     `json:"always_set_cookie"`

	origin *url.URL
	target string // the path and query, with variables
}

// A service behind the gateway may be on a route that has the plugin itself. Each call adds authVia to
// Via, and the chain ends after maxAuthHops.
const (
	authVia     = "1.1 muster-auth-request"
	maxAuthHops = 3
)

// plainHost matches a name or an address, with an optional port. Data planes accept more: a:1.example.com:80
// reaches the routes of *.example.com, and a service could read it as the host a.
var plainHost = regexp.MustCompile(`^(?:[\w.-]+|\[[0-9A-Fa-f:.]+\])(?::[0-9]*)?$`)

func (p *authRequest) prepare() (err error) {
	var origin string
	if origin, p.target = settings.SplitAuthURL(p.URI); origin == "" {
		return errors.New("uri is not a URL with a fixed host")
	}
	p.origin, err = url.Parse(origin)
	return err
}

func (p *authRequest) Request(ctx context.Context, r *extension.Request) *extension.Response {
	return inEveryReading(ctx, r, p.judge)
}

func (p *authRequest) judge(ctx context.Context, r *extension.Request) *extension.Response {
	u, ok := p.urlFor(r)
	if !ok || !plainHost.MatchString(r.Host) {
		return extension.Text(http.StatusBadRequest, "")
	}
	if strings.Count(strings.Join(r.Header["Via"], ","), authVia) >= maxAuthHops {
		return extension.Text(http.StatusLoopDetected, "")
	}
	status, header, err := p.call(ctx, &http.Request{Method: p.Method, URL: u, Header: p.headersFor(r)})
	if ctx.Err() == nil { // a client that leaves is no failure of the service
		p.report("auth-request", p.origin.String(), err)
	}
	if err != nil {
		return extension.Text(http.StatusInternalServerError, "")
	}
	if cookies := header["Set-Cookie"]; len(cookies) > 0 {
		r.OnResponse(func(resp *extension.Response) {
			if p.AlwaysSetCookie || resp.Status < http.StatusBadRequest {
				resp.Header["Set-Cookie"] = slices.Concat(resp.Header["Set-Cookie"], cookies)
			}
		})
	}
	if status < http.StatusMultipleChoices {
		vouch(r, p.Upstream, header)
		return nil
	}
	refusal := extension.Text(status, "")
	switch challenges := header["Www-Authenticate"]; {
	case status != http.StatusUnauthorized:
	case p.Signin != "":
		refusal.Status = http.StatusFound
		refusal.Header.Set("Location", expandURL(p.Signin, r, "scheme", "host", "http_host"))
	case len(challenges) > 0:
		refusal.Header["Www-Authenticate"] = challenges
	}
	return refusal
}

// call returns the service's decision: a status of 2xx, 401 or 403.
func (p *authRequest) call(ctx context.Context, req *http.Request) (int, http.Header, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Duration(p.Timeout)*time.Millisecond)
	defer cancel()
	resp, err := p.send(req.WithContext(ctx))
	if err != nil {
		return 0, nil, err
	}
	defer resp.Body.Close()
	_, _ = io.CopyN(io.Discard, resp.Body, maxAnswer) // only so that the connection can be reused
	if s := resp.StatusCode; s/100 != 2 && s != http.StatusUnauthorized && s != http.StatusForbidden {
		return 0, nil, fmt.Errorf("status %d, where 2xx, 401 or 403 was expected", s)
	}
	return resp.StatusCode, resp.Header, nil
}

// urlFor returns the URL to call. It fails if a variable would lead out of the configured path.
func (p *authRequest) urlFor(r *extension.Request) (*url.URL, bool) {
	path, query, _ := strings.Cut(expandURL(p.target, r), "?")
	decoded, err := url.PathUnescape(path)
	if err != nil || !strings.HasPrefix(path, "/") || slices.Contains(strings.Split(decoded, "/"), "..") {
		return nil, false
	}
	u := &url.URL{Scheme: p.origin.Scheme, Host: p.origin.Host, Path: decoded, RawQuery: query}
	if !strings.HasPrefix(path, "//") { // which Opaque would take for a host
		u.Opaque = path // keeps the escapes as they are
	}
	return u, true
}

// headersFor returns the client's headers, and those that describe its request. The client cannot
// supply the latter, nor others that services take for them.
func (p *authRequest) headersFor(r *extension.Request) http.Header {
	h := r.Header.Clone()
	maps.DeleteFunc(h, func(name string, _ []string) bool { return isInternal(name) })
	removeFraming(h)
	set := func(name, value string) {
		catalog.RemoveHeader(h, name)
		if value != "" && httpguts.ValidHeaderFieldValue(value) {
			h.Set(name, value)
		}
	}
	for _, name := range []string{"Expect", "Te", "Trailer", "Proxy", "Proxy-Connection", "X-Forwarded-Method", "X-Forwarded-Uri"} {
		set(name, "")
	}
	set("X-Original-Url", r.Scheme+"://"+r.Host+r.URI())
	set("X-Original-Uri", r.URI())
	set("X-Original-Method", r.Method)
	set("X-Auth-Request-Redirect", r.URI())
	set("X-Scheme", r.Scheme)
	set("X-Real-Ip", r.Client.String())
	set("X-Forwarded-For", r.Client.String())
	for name, value := range p.Headers {
		set(name, catalog.Expand(value, func(variable string) string { return authVariable(r, variable) }))
	}
	h.Add("Via", authVia)
	if h["User-Agent"] == nil {
		h.Set("User-Agent", "") // or net/http sends its own
	}
	return h
}

func authVariable(r *extension.Request, name string) string {
	switch name {
	case "escaped_request_uri":
		return escapeComponent(r.URI())
	case "request_id":
		return r.Header.Get("X-Request-Id")
	}
	return r.Var(name)
}

// expandURL replaces the variables in a URL. It escapes their values, except the parts of the request's
// own URL and the variables named in raw.
func expandURL(text string, r *extension.Request, raw ...string) string {
	return catalog.Expand(text, func(name string) string {
		switch {
		case name == "uri":
			return r.Path
		case slices.Contains(raw, name), slices.Contains([]string{"request_uri", "escaped_request_uri", "args", "query_string", "is_args"}, name):
			return authVariable(r, name)
		}
		return escapeComponent(authVariable(r, name))
	})
}

// escapeComponent escapes all but the unreserved characters of RFC 3986.
func escapeComponent(text string) string {
	return strings.ReplaceAll(url.QueryEscape(text), "+", "%20")
}
