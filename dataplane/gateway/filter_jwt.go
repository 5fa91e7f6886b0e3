package gateway

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	jwtv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/jwt_authn/v3"
	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/json" // matches names exactly, unlike encoding/json
	"google.golang.org/protobuf/proto"
)

var jwtType = filterType{
	config: (*jwtv3.JwtAuthentication)(nil), perRoute: (*jwtv3.PerRouteConfig)(nil),
	fields: `
envoy.extensions.filters.http.jwt_authn.v3.JwtAuthentication: providers requirement_map
envoy.extensions.filters.http.jwt_authn.v3.JwtProvider: issuer audiences remote_jwks local_jwks forward from_headers from_cookies forward_payload_header pad_forward_payload_header header_in_metadata payload_in_metadata
envoy.extensions.filters.http.jwt_authn.v3.JwtHeader: name value_prefix
envoy.extensions.filters.http.jwt_authn.v3.RemoteJwks: http_uri async_fetch cache_duration
envoy.extensions.filters.http.jwt_authn.v3.JwksAsyncFetch: fast_listener
envoy.config.core.v3.HttpUri: uri cluster timeout
envoy.extensions.filters.http.jwt_authn.v3.JwtRequirement: provider_name requires_any allow_missing
envoy.extensions.filters.http.jwt_authn.v3.JwtRequirementOrList: requirements
envoy.extensions.filters.http.jwt_authn.v3.PerRouteConfig: requirement_name
`,
	newFilter: func(_ *Gateway, m proto.Message, previous httpFilter) (httpFilter, error) {
		old, _ := previous.(*jwtFilter)
		return newJWTFilter(m.(*jwtv3.JwtAuthentication), old)
	},
	newOverride: func(m proto.Message) (any, error) { return m.(*jwtv3.PerRouteConfig).GetRequirementName(), nil },
}

// jwtFilter admits requests with a valid token of one of the providers that the route requires.
type jwtFilter struct {
	providers    map[string]*jwtProvider
	requirements map[string][]*jwtProvider // any of them; nil admits requests without a token
	keys         map[jwksSource]*remoteKeys
}

// jwtProvider is who signs tokens.
type jwtProvider struct {
	issuer    string
	audiences []string
	sources   []*jwtv3.JwtHeader
	cookies   []string
	payload   string // canonical name of the header for the claims; empty for none
	pad       bool
	noted     [2]string // the keys under which a token's header and claims are noted; empty for none
	local     *jose.JSONWebKeySet
	remote    *remoteKeys
}

func newJWTFilter(m *jwtv3.JwtAuthentication, old *jwtFilter) (*jwtFilter, error) {
	f := &jwtFilter{providers: map[string]*jwtProvider{}, requirements: map[string][]*jwtProvider{}, keys: map[jwksSource]*remoteKeys{}}
	for name, p := range m.GetProviders() {
		var err error
		if f.providers[name], err = newJWTProvider(p); err != nil {
			return nil, fmt.Errorf("providers[%q]: %w", name, err)
		}
		if p.GetLocalJwks() != nil {
			continue
		}
		source := jwksSourceOf(p.GetRemoteJwks())
		if old != nil && old.keys[source] != nil {
			f.keys[source] = old.keys[source]
		} else if f.keys[source] == nil {
			f.keys[source] = &remoteKeys{jwksSource: source}
		}
		f.providers[name].remote = f.keys[source]
	}
	for name, r := range m.GetRequirementMap() {
		list := r.GetRequiresAny().GetRequirements()
		if r.GetRequiresAny() == nil {
			list = []*jwtv3.JwtRequirement{r}
		}
		for _, one := range list {
			p := f.providers[one.GetProviderName()]
			if p == nil && one.GetAllowMissing() == nil {
				return nil, fmt.Errorf("requirement_map[%q]: there is no provider %q", name, one.GetProviderName())
			}
			f.requirements[name] = append(f.requirements[name], p)
		}
	}
	return f, nil
}

func newJWTProvider(m *jwtv3.JwtProvider) (*jwtProvider, error) {
	p := &jwtProvider{issuer: m.GetIssuer(), audiences: m.GetAudiences(), sources: m.GetFromHeaders(), cookies: m.GetFromCookies(), pad: m.GetPadForwardPayloadHeader()}
	p.noted = [2]string{m.GetHeaderInMetadata(), m.GetPayloadInMetadata()}
	if !m.GetForward() {
		return nil, errors.New("only forward: true is supported")
	}
	if m.GetForwardPayloadHeader() != "" {
		p.payload = headerName(m.GetForwardPayloadHeader())
	}
	if m.GetLocalJwks() != nil {
		p.local = &jose.JSONWebKeySet{}
		return p, json.Unmarshal([]byte(dataOf(m.GetLocalJwks())), p.local)
	}
	return p, nil
}

func (f *jwtFilter) begin(override any) activeFilter {
	name, _ := override.(string)
	return &jwtRequest{f, name}
}

type jwtRequest struct {
	filter      *jwtFilter
	requirement string
}

func (r *jwtRequest) request(x *exchange) *reply {
	for _, p := range r.filter.providers {
		delete(x.in.Header, p.payload) // only the filter writes it
	}
	providers := r.filter.requirements[r.requirement]
	if len(providers) == 0 {
		return &reply{status: http.StatusForbidden}
	}
	var fault error
	for _, p := range providers {
		if p == nil && errors.Is(fault, errNoToken) {
			return nil
		}
		if p == nil {
			break
		}
		if fault = p.admit(x); fault == nil {
			return nil
		}
	}
	status := http.StatusUnauthorized
	if errors.Is(fault, errAudience) {
		status = http.StatusForbidden
	}
	challenge := fmt.Sprintf("Bearer realm=%q", x.scheme+"://"+x.host+x.fullPath())
	if !errors.Is(fault, errNoToken) {
		challenge += `, error="invalid_token"`
	}
	return &reply{status: status, body: fault.Error(), header: http.Header{"Www-Authenticate": {challenge}}}
}

func (*jwtRequest) response(*exchange, http.Header) {}

// jwtFault is why a token is refused, in Envoy's words.
type jwtFault string

func (f jwtFault) Error() string { return string(f) }

const (
	errNoToken   jwtFault = "Jwt is missing"
	errTokenForm jwtFault = "Jwt is not in the form of Header.Payload.Signature with two dots and 3 sections"
	errIssuer    jwtFault = "Jwt issuer is not configured"
	errExpired   jwtFault = "Jwt is expired"
	errNotYet    jwtFault = "Jwt not yet valid"
	errAudience  jwtFault = "Audiences in Jwt are not allowed"
	errFetchKeys jwtFault = "Jwks remote fetch is failed"
	errNoKey     jwtFault = "Jwks doesn't have key to match kid or alg from Jwt"
	errSignature jwtFault = "Jwt verification fails"
)

var jwtAlgorithms = []jose.SignatureAlgorithm{
	jose.HS256, jose.HS384, jose.HS512, jose.RS256, jose.RS384, jose.RS512, jose.PS256, jose.PS384, jose.PS512,
	jose.ES256, jose.ES384, jose.ES512, jose.EdDSA,
}

// clockSkew is what the clocks of provider and gateway may differ by: Envoy's default.
const clockSkew = time.Minute

type jwtClaims struct {
	Issuer    string     `json:"iss"`
	Audience  textOrList `json:"aud"`
	Expires   *float64   `json:"exp"`
	NotBefore *float64   `json:"nbf"`
}

// textOrList is one string or several.
type textOrList []string

func (t *textOrList) UnmarshalJSON(b []byte) error {
	var one string
	if json.Unmarshal(b, &one) == nil {
		*t = textOrList{one}
		return nil
	}
	return json.Unmarshal(b, (*[]string)(t))
}

// admit returns why the request has no valid token of the provider.
func (p *jwtProvider) admit(x *exchange) error {
	token := p.token(x)
	if token == "" {
		return errNoToken
	}
	parts := strings.Split(token, ".")
	if len(parts) != 3 {
		return errTokenForm
	}
	signed, err := jose.ParseSignedCompact(token, jwtAlgorithms)
	if err != nil {
		return errSignature
	}
	var claims jwtClaims
	if err := json.Unmarshal(signed.UnsafePayloadWithoutVerification(), &claims); err != nil {
		return errSignature
	}
	now := float64(x.gw.now().Unix())
	switch {
	case p.issuer != "" && claims.Issuer != p.issuer:
		return errIssuer
	case claims.NotBefore != nil && now+clockSkew.Seconds() < *claims.NotBefore:
		return errNotYet
	case claims.Expires != nil && now > *claims.Expires+clockSkew.Seconds():
		return errExpired
	case len(p.audiences) > 0 && !slices.ContainsFunc(claims.Audience, func(a string) bool { return slices.Contains(p.audiences, a) }):
		return errAudience
	}
	keys := p.local
	if keys == nil {
		if keys = p.remote.get(x, false); keys == nil {
			return errFetchKeys
		}
	}
	if err = verify(signed, keys); err != nil && p.remote != nil {
		// The provider may have a new key (OpenID Connect Core, section 10.1.1).
		if newer := p.remote.get(x, true); newer != keys {
			err = verify(signed, newer)
		}
	}
	if err != nil {
		return err
	}
	for i, key := range p.noted {
		if key != "" {
			x.noteToken(key, parts[i])
		}
	}
	if p.payload != "" {
		payload := parts[1]
		if p.pad {
			payload += strings.Repeat("=", (4-len(payload)%4)%4)
		}
		x.in.Header[p.payload] = []string{payload}
	}
	return nil
}

// token returns the token from the first source that has one. A repeated header makes one bad token, so
// that the upstream gets none that was not verified.
func (p *jwtProvider) token(x *exchange) string {
	for _, s := range p.sources {
		value := strings.Join(x.headerValues(headerName(s.GetName())), ",")
		if token, found := strings.CutPrefix(value, s.GetValuePrefix()); found && token != "" {
			return strings.TrimLeft(token, " ")
		}
	}
	for _, name := range p.cookies {
		if token, _ := x.cookie(name); token != "" {
			return token
		}
	}
	return ""
}

// verify verifies a signature with the keys that suit its header.
func verify(signed *jose.JSONWebSignature, keys *jose.JSONWebKeySet) error {
	header := signed.Signatures[0].Header
	fault := errNoKey
	for _, k := range keys.Keys {
		if header.KeyID != "" && k.KeyID != "" && header.KeyID != k.KeyID || k.Algorithm != "" && k.Algorithm != header.Algorithm {
			continue
		}
		if _, err := signed.Verify(k.Key); err == nil {
			return nil
		}
		fault = errSignature
	}
	return fault
}
