package plugins

import (
	"context"
	"net/http"
	"strings"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/extension/settings"
	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/internal/pluginconfig"
	"github.com/musterhq/muster/wire"
)

// Checks returns the plugins that decide whether a request may pass, in order.
func Checks(h *extension.Host) []extension.Plugin {
	web, bodies := newWeb(h), newDecoding()
	oauth := provider{service: service{web: web}, DiscoveryTTL: 3600}
	return []extension.Plugin{
		{Name: settings.HMACKeys, New: decode(settings.HMACKey{})},
		{Name: "openid-connect", New: decode(openID{provider: oauth}, strings.Fields(openIDElsewhere)...)},
		{Name: "hmac-auth", New: decode(hmacAuth{host: h})},
		{Name: "jwt-auth", New: decode(struct{}{}), Register: registerTokens},
		{Name: "request-validation", New: decode(validation{decoding: bodies})},
		{Name: settings.RewriteGroups, New: decode(rewriteGroups{})},
		{Name: "client-control", New: decode(clientControl{})},
		{Name: "client-cert-auth", New: decode(clientCertAuth{})},
		{Name: "htpasswd-auth", New: decode(htpasswdAuth{passwords: newPasswords()})},
		{Name: "auth-request", New: decode(authRequest{service: service{web: web}})},
		{Name: "opa", New: decode(opa{service: service{web: web}}, "with_route", "with_service"), Run: web.connections.Run},
		{Name: "authz-keycloak", New: decode(keycloak{provider: oauth, decoding: bodies})},
	}
}

// Content returns the plugins that work on what has passed, in order.
func Content() []extension.Plugin {
	return []extension.Plugin{
		{Name: "response-rewrite", New: decode(responseFilters{})},
		{Name: "proxy-cache", New: decode(proxyCache{responses: responses{newStore[any](cacheBytes)}})},
		{Name: "degraphql", New: decode(degraphql{decoding: newDecoding()})},
		{Name: "proxy-rewrite", New: decode(rewriteTarget{})},
	}
}

// decode reads each configuration into a copy of base, and calls its method prepare if it has one. ignored
// are the fields that the compiler has implemented by other means.
func decode[T any](base T, ignored ...string) func(string, []byte) (any, error) {
	return func(_ string, text []byte) (any, error) {
		config := base
		if err := pluginconfig.Decode(text, ignored, &config); err != nil {
			return nil, err
		}
		if p, ok := any(&config).(interface{ prepare() error }); ok {
			return &config, p.prepare()
		}
		return &config, nil
	}
}

// bodyLimit is part of the configurations that read bodies.
type bodyLimit struct {
	MaxBody float64 `json:"max_req_body_size"`
}

// body returns the body of a request, or else the answer to it.
func (l bodyLimit) body(r *extension.Request) ([]byte, *extension.Response) {
	body, err := r.Body()
	if l.MaxBody > 0 && float64(len(body)) > l.MaxBody {
		err = extension.ErrTooLarge
	}
	if err != nil {
		return nil, extension.Unreadable(err)
	}
	return body, nil
}

// oneOrList is a header or argument as API7 has it in JSON.
func oneOrList(values []string) any {
	if len(values) == 1 {
		return values[0]
	}
	list := make([]any, len(values))
	for i, v := range values {
		list[i] = v
	}
	return list
}

// headersOf returns the headers of a request in lower case, without those that only data planes know.
func headersOf(r *extension.Request) map[string]any {
	all := map[string]any{"host": r.Host}
	for name, values := range r.Header {
		if !isInternal(name) {
			all[strings.ToLower(name)] = oneOrList(values)
		}
	}
	return all
}

// isInternal reports whether a header is for data planes only.
func isInternal(header string) bool {
	header = strings.ToLower(header)
	return strings.HasPrefix(header, wire.PrivateHeaderPrefix) || strings.HasPrefix(header, "x-envoy-")
}

// vouch replaces the named request headers, in every spelling, by those of an authorization service. The
// cache then keeps callers apart by them and by their cookies.
func vouch(r *extension.Request, names []string, from http.Header) {
	r.Identifying = append(append(r.Identifying, "Cookie"), names...)
	r.Header.Add(wire.AskHeader, strings.Join(r.Identifying, ",")) // the cache may run in a later call
	for _, name := range names {
		catalog.RemoveHeader(r.Header, name)
	}
	for _, name := range names {
		if values := from.Values(name); len(values) > 0 {
			r.Header[http.CanonicalHeaderKey(name)] = values
		}
	}
}

// clientControl limits a body of unknown length.
type clientControl struct {
	MaxBody int64 `json:"max_body_size"`
}

func (p *clientControl) Request(_ context.Context, r *extension.Request) *extension.Response {
	r.MaxBody = p.MaxBody
	return nil
}

// argumentsOf reads a query or a form.
func argumentsOf(query string) map[string]any {
	args := extension.Arguments(query)
	all := make(map[string]any, len(args))
	for name, values := range args {
		all[name] = oneOrList(values)
	}
	return all
}
