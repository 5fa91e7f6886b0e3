package plugins

import (
	"strings"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/extension/settings"
	"github.com/musterhq/muster/internal/pluginconfig"
	"github.com/musterhq/muster/wire"
)

// Checks returns the plugins that decide whether a request may pass, in order.
func Checks(h *extension.Host) []extension.Plugin {
	web := newWeb(h.Logger)
	oauth := provider{service: service{web: web}, DiscoveryTTL: 3600}
	return []extension.Plugin{
		{Name: settings.HMACKeys, New: decode(settings.HMACKey{})},
		{Name: "openid-connect", New: decode(openID{provider: oauth}, strings.Fields(openIDElsewhere)...), Authenticates: true},
		{Name: "hmac-auth", New: decode(hmacAuth{host: h}), Authenticates: true},
		{Name: "request-validation", New: decode(validation{})},
		{Name: "opa", New: decode(opa{service: service{web: web}}, "with_route", "with_service"), Run: web.run},
		{Name: "authz-keycloak", New: decode(keycloak{provider: oauth})},
	}
}

// Content returns the plugins that work on what has passed, in order.
func Content() []extension.Plugin {
	return []extension.Plugin{
		{Name: "response-rewrite", New: decode(responseFilters{})},
		{Name: "proxy-cache", New: decode(proxyCache{responses: newStore[*cached](cacheBytes)})},
		{Name: "degraphql", New: decode(degraphql{})},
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
		if name = strings.ToLower(name); !strings.HasPrefix(name, wire.PrivateHeaderPrefix) && !strings.HasPrefix(name, "x-envoy-") {
			all[name] = oneOrList(values)
		}
	}
	return all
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
