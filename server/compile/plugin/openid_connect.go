package plugin

import (
	"cmp"
	"strings"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	headermutationv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/header_mutation/v3"
	jwtv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/jwt_authn/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// openIDConnect becomes Envoy's jwt_authn filter. Its configuration, which comes by ECDS, holds
// the providers of all objects; a route names a requirement in it.
func openIDConnect() Plugin {
	return Plugin{
		Name: "openid-connect",
		Text: `Has browsers log in at an OpenID provider or, with bearer_only, demands a token of the provider in the
header Authorization, behind "Bearer ".

Data planes verify tokens by the provider's public keys, which they fetch themselves. Without introspect they do not
ask the provider about a token, so one that was revoked is good until it expires. Where keys and endpoints are follows
from ` + "`discovery`" + `; a warning says so where that is only a guess.

With bearer_only, a request without a valid token is answered 401, and one with a token for another audience 403.

For a login, browsers are sent to the provider and come back to redirect_uri, whose path must be one of the
route's. The login needs HTTPS: browsers keep its cookies from plain HTTP. They are HttpOnly, Secure and
SameSite=Lax, hold the tokens encrypted, and are good on every data plane of the group. The session lasts as long as
the provider renews its tokens. The upstream gets the access token and the ID token, whose claims are those of
X-Userinfo, as cookies, too. Tokens of more than 3 KB do not fit into a cookie. A token in the header Authorization is
no login: make another route for such requests, with ` + "`vars: [[http_authorization, \"~~\", \"^Bearer \"]]`" + ` and bearer_only.

For introspect, required_scopes and claim_schema, Envoy needs [an agent](extensions.md); without one it answers 503.`,
		Example: `
services:
  - name: shop
    upstream: {nodes: [{host: 10.0.0.5, port: 8080}]}
    plugins:
      openid-connect:
        discovery: https://id.example.com/realms/shop/.well-known/openid-configuration
        client_id: shop
        client_secret: a-long-random-text
        redirect_uri: https://shop.example.com/orders/callback
        logout_path: /orders/logout
    routes:
      - {name: orders, uris: [/orders/*]}
      - name: api
        uris: [/api/*]
        plugins:
          openid-connect:
            discovery: https://id.example.com/realms/shop/.well-known/openid-configuration
            bearer_only: true`,
		Phase: Authentication,
		Schemas: onRequests(`{
			"type": "object",
			"properties": {
				"discovery": {"type": "string", "description": "The URL of the provider's discovery document."},
				"jwks_uri": {"type": "string", "description": "The URL of the provider's keys, as the discovery document names it. Muster's own field."},
				"public_key": {"type": "string", "description": "The provider's public key or certificate, in PEM, instead of keys that are fetched."},
				"token_signing_alg_values_expected": {"type": "string", "description": "The algorithm of public_key, such as RS256."},
				"bearer_only": {"type": "boolean", "default": false, "description": "Whether requests must have a token. Otherwise browsers log in."},
				"client_id": {"type": "string", "description": "What the provider knows the gateway by, for a login. An audience of the token, with match_with_client_id."},
				"client_secret": {"type": "string", "x-secret": true, "description": "The secret for client_id, for a login."},
				"redirect_uri": {"type": "string", "description": "Where the provider sends browsers back: a URL or a path of the route. By default it is the requested path with /.apisix/redirect behind it, as in API7: the route needs a * then, and the provider must allow all such URLs."},
				"scope": {"type": "string", "default": "openid", "description": "What is asked of the provider, with blanks between."},
				"authorization_endpoint": {"type": "string", "description": "The URL at which browsers log in, as the discovery document names it. Muster's own field."},
				"token_endpoint": {"type": "string", "description": "The URL that gives tokens, as the discovery document names it. Muster's own field."},
				"end_session_endpoint": {"type": "string", "description": "The URL at which browsers log out, as the discovery document names it. Muster's own field."},
				"authorization_params": {"type": "object", "additionalProperties": {}, "description": "Further parameters for the URL at which browsers log in."},
				"token_endpoint_auth_method": {"type": "string", "default": "client_secret_basic", "description": "How the provider gets client_secret: client_secret_basic or client_secret_post."},
				"unauth_action": {"type": "string", "default": "auth", "description": "What happens to requests without a session: auth sends them to the provider, deny answers 401, pass lets them through. A session that the provider does not renew is sent to it."},
				"logout_path": {"type": "string", "default": "/logout", "description": "The path that ends the session, here and, where the provider can, there."},
				"post_logout_redirect_uri": {"type": "string", "description": "Where a logout leads in the end. By default it is / of the host."},
				"session": {"type": "object", "additionalProperties": {}, "properties": {
					"secret": {"type": "string", "x-secret": true, "description": "What cookies are encrypted and signed with. By default it follows from client_secret."}
				}},
				"set_id_token_header": {"type": "boolean", "default": true, "description": "Whether X-ID-Token tells the upstream the claims, too, after a login with set_userinfo_header."},
				"set_refresh_token_header": {"type": "boolean", "default": false, "description": "Must be false for a login."},
				"access_token_expires_in": {"type": "integer", "default": 3600, "description": "For how many seconds an access token is good if the provider does not say it."},
				"renew_access_token_on_expiry": {"type": "boolean", "default": true, "description": "Whether a session goes on with a new access token when the last one has expired."},
				"claim_validator": {"type": "object", "properties": {
					"issuer": {"type": "object", "properties": {
						"valid_issuers": {"type": "array", "minItems": 1, "maxItems": 10, "items": {"type": "string", "minLength": 1},
							"description": "The issuers whose tokens are valid. By default it is the one that follows from discovery. Keycloak's depends on the host that a client asks and is not compared, nor is that of tokens for public_key."}
					}},
					"audience": {"type": "object", "properties": {
						"match_with_client_id": {"type": "boolean", "default": false, "description": "Whether client_id must be among the token's audiences."},
						"claim": {"type": "string", "default": "aud", "x-only": ["aud"], "x-reason": "Envoy reads the audiences from aud", "description": "The claim with the audiences."},
						"required": {"type": "boolean", "default": false, "description": "Whether a token must name an audience. With match_with_client_id it must."}
					}}
				}},
				"set_userinfo_header": {"type": "boolean", "default": true, "description": "Whether X-Userinfo tells the upstream the token's claims, in base64url."},
				"set_access_token_header": {"type": "boolean", "default": true, "description": "Whether X-Access-Token holds the token for the upstream."},
				"access_token_in_authorization_header": {"type": "boolean", "default": false, "description": "Whether only Authorization holds it."},
				"ssl_verify": {"type": "boolean", "default": false, "description": "Whether the certificate of the server with the keys is verified."},
				"timeout": {"type": "integer", "default": 3, "minimum": 1, "description": "Seconds to wait for the keys."},
				"required_scopes": {"type": "array", "items": {"type": "string"}, "description": "Scopes without which a token is answered 403."},
				"claim_schema": {"description": "A JSON Schema of the claims; others are answered 401. After a login it is that of an object with user and id_token, both the ID token's claims."},
				"introspect": {"type": "boolean", "default": false, "description": "Whether the provider is asked about the access token of a request or session, which need be no JWT. One that it does not confirm is answered 401. Muster's own field."},
				"introspection_endpoint": {"type": "string", "description": "The URL that is asked, in place of the discovery document's."},
				"introspection_endpoint_auth_method": {"type": "string", "default": "client_secret_basic", "description": "How it gets client_secret: client_secret_basic or client_secret_post."},
				"introspection_interval": {"type": "number", "default": 0, "description": "Seconds after which it is asked again; with 0, not before the token expires."},
				"introspection_addon_headers": {"type": "array", "items": {"type": "string"}, "description": "Headers of the request that it gets."},
				"realm": {"type": "string", "default": "apisix", "description": "The realm in WWW-Authenticate, where introspect or claim_schema refuses."},
				` + unused(`access_token_expires_leeway accept_none_alg accept_unsupported_alg
					cache_segment client_jwt_assertion_expires_in client_rsa_private_key client_rsa_private_key_id
					force_reauthorize iat_slack introspection_expiry_claim jwk_expires_in jwt_verification_cache_ignore
					proxy_opts refresh_session_interval revoke_tokens_on_logout session_contents use_jwks use_nonce use_pkce`) + `
			}
		}`),
		Check:    checkOpenID,
		CheckNew: checkNewOpenID,
		Filters: []Filter{
			{Name: configNamesFilter, Single: true, Config: &headermutationv3.HeaderMutation{}},
			{Name: loginFilter, Single: true},
			{Name: "openid-connect"},
		},
		Shared: []Shared{
			{Name: loginFilter, Config: func(bool) proto.Message { return keyRefuser() }},
			tokenFilter("openid-connect"), tokenFilter(GlobalPrefix + "openid-connect"),
		},
		Compile: compileOpenID,
	}
}

// unused lists fields that are taken without effect, for a schema.
func unused(names string) string {
	return `"` + strings.Join(strings.Fields(names), `": {"x-unused": true}, "`) + `": {"x-unused": true}`
}

// tokenFilter is a jwt_authn filter, to which objects add providers and requirements.
func tokenFilter(name string) Shared {
	return Shared{Name: name, Config: func(bool) proto.Message { return &jwtv3.JwtAuthentication{} }}
}

type openIDConfig struct {
	openIDLogin
	openIDChecks
	Discovery  string `json:"discovery"`
	JWKS       string `json:"jwks_uri"`
	PublicKey  string `json:"public_key"`
	Algorithm  string `json:"token_signing_alg_values_expected"`
	BearerOnly bool   `json:"bearer_only"`
	ClientID   string `json:"client_id"`
	Claims     struct {
		Issuer struct {
			Valid []string `json:"valid_issuers"`
		} `json:"issuer"`
		Audience struct {
			Match    bool `json:"match_with_client_id"`
			Required bool `json:"required"`
		} `json:"audience"`
	} `json:"claim_validator"`
	Userinfo        bool  `json:"set_userinfo_header"`
	AccessToken     bool  `json:"set_access_token_header"`
	InAuthorization bool  `json:"access_token_in_authorization_header"`
	Verify          bool  `json:"ssl_verify"`
	Timeout         int64 `json:"timeout"`
}

func openIDOf(config Config) (c openIDConfig) {
	config.decode(&c)
	return c
}

func checkOpenID(config Config) resource.Problems {
	c := openIDOf(config)
	var problems resource.Problems
	add := func(path, code, message, hint string) {
		problems = append(problems, problemAt(path, code, message, hint)...)
	}
	provider, ok := providerOf(c.Discovery)
	if !c.BearerOnly {
		problems = checkLogin(c, provider, config.where)
	}
	problems = append(problems, c.checkChecks(config)...)
	switch {
	case c.Introspect && c.BearerOnly:
	case c.PublicKey != "":
		if _, err := publicKeys(c.PublicKey, c.Algorithm); err != nil {
			add("public_key", resource.CodeInvalid, err.Error(), "write an RSA, EC or Ed25519 public key or a certificate in PEM, and an algorithm that suits it")
		}
	case c.Discovery == "":
		add("discovery", resource.CodeRequired, "is required", "or set public_key")
	case !ok:
		add("discovery", resource.CodeInvalid, "is no URL", "for example https://id.example.com/realms/shop/.well-known/openid-configuration")
	case c.JWKS != "" && parseURL(c.JWKS) == nil:
		add("jwks_uri", resource.CodeInvalid, "is no URL", "the discovery document names it as jwks_uri")
	case provider.shared && len(c.Claims.Issuer.Valid) == 0:
		add("claim_validator.issuer.valid_issuers", resource.CodeRequired, "is required: tokens of all tenants have the same keys, and this URL does not name the issuer", "write the issuer, as a token's iss has it")
	}
	if c.Claims.Audience.Required && !c.Claims.Audience.Match {
		add("claim_validator.audience.required", resource.CodeUnsupported, "Envoy finds out which audience a token has, not whether it has one", "set match_with_client_id, too")
	}
	if c.Claims.Audience.Match && c.ClientID == "" {
		add("client_id", resource.CodeRequired, "is required with match_with_client_id", "")
	}
	return problems
}

// checkNewOpenID warns of keys whose place is a guess, and of an endpoint that is not asked.
func checkNewOpenID(config Config) resource.Problems {
	c := openIDOf(config)
	provider, _ := providerOf(c.Discovery)
	var problems resource.Problems
	if c.Endpoint != "" && !c.Introspect {
		problems = append(problems, resource.Problem{
			Path: "introspection_endpoint", Code: resource.CodeUnsupported, Warning: true,
			Message: "has no effect: tokens are verified by the provider's keys", Hint: "set introspect: true to ask the provider",
		})
	}
	if c.PublicKey != "" || c.JWKS != "" || !provider.guessed || c.Introspect && c.BearerOnly {
		return problems
	}
	return append(problems, resource.Problem{
		Path: "discovery", Code: resource.CodeUnsupported, Warning: true,
		Message: "the document is not read: keys are expected at " + provider.keys + ", and the issuer " + provider.issuer,
		Hint:    "if the document says otherwise, write its jwks_uri into the field of that name and its issuer into claim_validator.issuer.valid_issuers",
	})
}

func compileOpenID(out *Output, config Config) {
	c := openIDOf(config)
	known, _ := providerOf(c.Discovery)
	provider := &jwtv3.JwtProvider{
		Forward: true,
	}
	switch {
	case c.needed():
		provider.ForwardPayloadHeader, provider.PadForwardPayloadHeader = c.callChecks(out, config), true
	case c.Userinfo:
		provider.ForwardPayloadHeader, provider.PadForwardPayloadHeader = "x-userinfo", true
	}
	if c.Introspect && c.BearerOnly {
		return
	}
	if c.BearerOnly {
		provider.FromHeaders = []*jwtv3.JwtHeader{{Name: "authorization", ValuePrefix: bearer}, {Name: "authorization", ValuePrefix: "bearer "}}
	} else {
		provider.FromCookies = []string{c.compileLogin(out, known)}
	}
	if c.PublicKey != "" {
		keys, _ := publicKeys(c.PublicKey, c.Algorithm)
		provider.JwksSourceSpecifier = &jwtv3.JwtProvider_LocalJwks{LocalJwks: &corev3.DataSource{Specifier: &corev3.DataSource_InlineString{InlineString: keys}}}
	} else {
		at := cmp.Or(c.JWKS, known.keys)
		provider.Issuer = known.issuer
		provider.JwksSourceSpecifier = &jwtv3.JwtProvider_RemoteJwks{RemoteJwks: &jwtv3.RemoteJwks{
			HttpUri: &corev3.HttpUri{
				Uri: at, HttpUpstreamType: &corev3.HttpUri_Cluster{Cluster: out.callout(parseURL(at), c.Verify)},
				Timeout: durationpb.New(time.Duration(c.Timeout) * time.Second),
			},
			AsyncFetch: &jwtv3.JwksAsyncFetch{FastListener: true},
		}}
	}
	if c.Claims.Audience.Match || !c.BearerOnly { // an ID token is for the client
		provider.Audiences = []string{c.ClientID}
	}
	if c.BearerOnly && c.AccessToken && !c.InAuthorization {
		out.RequestHeaders = append(out.RequestHeaders, &corev3.HeaderValueOption{
			Header:       &corev3.HeaderValue{Key: "x-access-token", Value: "%CEL(" + wire.TokenExpression + ")%"},
			AppendAction: corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD,
		})
	}
	issuers := c.Claims.Issuer.Valid
	if len(issuers) == 0 {
		issuers = []string{provider.Issuer}
	}
	oneOf := &jwtv3.JwtRequirementOrList{}
	for _, issuer := range issuers {
		one := proto.CloneOf(provider)
		one.Issuer = issuer
		oneOf.Requirements = append(oneOf.Requirements, &jwtv3.JwtRequirement{RequiresType: &jwtv3.JwtRequirement_ProviderName{ProviderName: out.tokenProvider("openid-connect", one)}})
	}
	if !c.BearerOnly && c.Unauthorized == "pass" {
		oneOf.Requirements = append(oneOf.Requirements, &jwtv3.JwtRequirement{RequiresType: &jwtv3.JwtRequirement_AllowMissing{AllowMissing: &emptypb.Empty{}}})
	}
	requirement := oneOf.Requirements[0]
	if len(oneOf.Requirements) > 1 {
		requirement = &jwtv3.JwtRequirement{RequiresType: &jwtv3.JwtRequirement_RequiresAny{RequiresAny: oneOf}}
	}
	name := out.owner.String()
	out.share("openid-connect", out.filter("openid-connect"), &jwtv3.JwtAuthentication{RequirementMap: map[string]*jwtv3.JwtRequirement{name: requirement}})
	out.enable("openid-connect", &jwtv3.PerRouteConfig{RequirementSpecifier: &jwtv3.PerRouteConfig_RequirementName{RequirementName: name}})
	out.Guards = true
}
