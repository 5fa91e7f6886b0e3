package gateway

import (
	"encoding/hex"
	"fmt"
	"net/http"
	"strings"

	apikeyv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/api_key_auth/v3"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/catalog"
)

var apiKeyType = filterType{
	config: (*apikeyv3.ApiKeyAuth)(nil), perRoute: (*apikeyv3.ApiKeyAuthPerRoute)(nil),
	fields: `
envoy.extensions.filters.http.api_key_auth.v3.ApiKeyAuth: credentials key_sources forwarding
envoy.extensions.filters.http.api_key_auth.v3.ApiKeyAuthPerRoute: credentials key_sources allowed_clients forwarding
envoy.extensions.filters.http.api_key_auth.v3.Credential: key client
envoy.extensions.filters.http.api_key_auth.v3.KeySource: header query cookie
envoy.extensions.filters.http.api_key_auth.v3.Forwarding: header hide_credentials
`,
	newFilter: func(_ *Gateway, m proto.Message, _ httpFilter) (httpFilter, error) {
		return newAPIKeyFilter(m.(*apikeyv3.ApiKeyAuth))
	},
	newOverride: func(m proto.Message) (any, error) { return newAPIKeyOverride(m.(*apikeyv3.ApiKeyAuthPerRoute)) },
}

// apiKeyFilter admits requests with a known key and names its client to the upstream.
type apiKeyFilter struct {
	credentials map[string]string // client by key
	sources     []keySource
	forwarding  *keyForwarding
}

// apiKeyOverride is a route's configuration.
type apiKeyOverride struct {
	credentials map[string]string // nil: the filter's
	sources     []keySource       // nil: the filter's
	clients     map[string]bool   // nil: all
	forwarding  *keyForwarding    // a route's override replaces the filter's
}

type keySource struct {
	header, query, cookie string
}

type keyForwarding struct {
	header string // canonical
	hide   bool
}

func newAPIKeyFilter(m *apikeyv3.ApiKeyAuth) (*apiKeyFilter, error) {
	credentials, err := newCredentials(m.GetCredentials())
	if err != nil {
		return nil, err
	}
	return &apiKeyFilter{
		credentials: credentials, sources: newKeySources(m.GetKeySources()), forwarding: newForwarding(m.GetForwarding()),
	}, nil
}

func newAPIKeyOverride(m *apikeyv3.ApiKeyAuthPerRoute) (*apiKeyOverride, error) {
	credentials, err := newCredentials(m.GetCredentials())
	if err != nil {
		return nil, err
	}
	o := &apiKeyOverride{
		credentials: credentials, sources: newKeySources(m.GetKeySources()), forwarding: newForwarding(m.GetForwarding()),
	}
	for _, c := range m.GetAllowedClients() {
		if o.clients == nil {
			o.clients = map[string]bool{}
		}
		o.clients[c] = true
	}
	return o, nil
}

func newCredentials(list []*apikeyv3.Credential) (map[string]string, error) {
	if len(list) == 0 {
		return nil, nil
	}
	out := make(map[string]string, len(list))
	for i, c := range list {
		if _, ok := out[c.GetKey()]; ok {
			return nil, fmt.Errorf("credentials[%d]: duplicated credential key", i) // never the key itself
		}
		out[c.GetKey()] = c.GetClient()
	}
	return out, nil
}

func newKeySources(list []*apikeyv3.KeySource) []keySource {
	var out []keySource
	for _, s := range list {
		src := keySource{query: s.GetQuery(), cookie: s.GetCookie()}
		if s.GetHeader() != "" {
			src.header = headerName(s.GetHeader())
		}
		out = append(out, src)
	}
	return out
}

func newForwarding(m *apikeyv3.Forwarding) *keyForwarding {
	if m == nil {
		return nil
	}
	f := &keyForwarding{hide: m.GetHideCredentials()}
	if m.GetHeader() != "" {
		f.header = headerName(m.GetHeader())
	}
	return f
}

func (f *apiKeyFilter) begin(override any) activeFilter {
	o, _ := override.(*apiKeyOverride)
	return &apiKeyRequest{filter: f, override: o}
}

type apiKeyRequest struct {
	filter   *apiKeyFilter
	override *apiKeyOverride
}

func (a *apiKeyRequest) request(x *exchange) *reply {
	credentials, sources, forwarding := a.filter.credentials, a.filter.sources, a.filter.forwarding
	var clients map[string]bool
	if o := a.override; o != nil {
		if o.credentials != nil {
			credentials = o.credentials
		}
		if o.sources != nil {
			sources = o.sources
		}
		clients, forwarding = o.clients, o.forwarding
	}
	key := keyOf(x, sources)
	client, known := credentials[key]
	switch {
	case !known, key == "": // an empty credential admits nobody
		reason := "unknown_api_key"
		if key == "" {
			reason = "missing_credentials"
		}
		return &reply{status: http.StatusUnauthorized, body: "Client authentication failed.", reason: reason}
	case clients != nil && !clients[client]:
		return &reply{status: http.StatusForbidden, body: "Client is forbidden."}
	case forwarding == nil:
		return nil
	}
	if forwarding.header != "" {
		x.in.Header[forwarding.header] = []string{client}
	}
	if forwarding.hide {
		for _, s := range sources {
			s.hide(x)
		}
	}
	return nil
}

func (a *apiKeyRequest) response(*exchange, http.Header) {}

// keyOf returns the key in the first source that has one.
func keyOf(x *exchange, sources []keySource) string {
	for _, s := range sources {
		if key := s.key(x); key != "" {
			return key
		}
	}
	return ""
}

func (s keySource) key(x *exchange) string {
	switch {
	case s.header != "":
		// Envoy removes `Bearer ` from any header.
		v, _ := x.headerValue(s.header)
		return strings.TrimPrefix(v, "Bearer ")
	case s.query != "":
		return decodedQueryValue(x.query, s.query)
	}
	v, _ := x.cookie(s.cookie)
	return v
}

// hide removes the key from the request.
func (s keySource) hide(x *exchange) {
	switch {
	case s.header != "":
		delete(x.in.Header, s.header)
	case s.query != "":
		x.removeQuery(s.query)
	case s.cookie != "":
		x.removeCookie(s.cookie)
	}
}

// decodedQueryValue returns the first value of a parameter, percent-decoded.
func decodedQueryValue(query, name string) string {
	for part := range strings.SplitSeq(query, "&") {
		k, v, _ := strings.Cut(part, "=")
		if percentDecode(k) == name {
			return percentDecode(v)
		}
	}
	return ""
}

// percentDecode decodes valid escapes and leaves the rest, also '+', as Envoy does.
func percentDecode(s string) string {
	if !strings.Contains(s, "%") {
		return s
	}
	out := make([]byte, 0, len(s))
	for i := 0; i < len(s); i++ {
		if s[i] == '%' && i+2 < len(s) {
			if b, err := hex.DecodeString(s[i+1 : i+3]); err == nil {
				out = append(out, b[0])
				i += 2
				continue
			}
		}
		out = append(out, s[i])
	}
	return string(out)
}

func (x *exchange) removeQuery(name string) {
	if !x.hasQuery {
		return
	}
	var kept []string
	for part := range strings.SplitSeq(x.query, "&") {
		if k, _, _ := strings.Cut(part, "="); percentDecode(k) != name {
			kept = append(kept, part)
		}
	}
	x.query = strings.Join(kept, "&")
	x.hasQuery = len(kept) > 0
}

func (x *exchange) removeCookie(name string) {
	var lines []string
	for _, line := range x.in.Header["Cookie"] {
		var kept []string
		for part := range strings.SplitSeq(line, ";") {
			part = strings.TrimLeft(part, " ")
			if _, found := catalog.Cookie([]string{part}, name); !found && part != "" {
				kept = append(kept, part)
			}
		}
		if len(kept) > 0 {
			lines = append(lines, strings.Join(kept, "; "))
		}
	}
	if len(lines) == 0 {
		delete(x.in.Header, "Cookie")
		return
	}
	x.in.Header["Cookie"] = lines
}
