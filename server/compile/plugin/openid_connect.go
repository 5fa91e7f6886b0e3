package plugin

import (
	"cmp"
	"time"

	mutationrulesv3 "github.com/envoyproxy/go-control-plane/envoy/config/common/mutation_rules/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	headermutationv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/header_mutation/v3"
	jwtv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/jwt_authn/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/musterhq/muster/internal/openid"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// openIDConnect becomes Envoy's jwt_authn filter. Its configuration, which comes by ECDS, holds
// the providers of all objects; a route names a requirement in it.
func openIDConnect() Plugin {
	return Plugin{
		Name: "openid-connect",
		Text: "Logs browsers in with an OpenID Connect provider or, with bearer_only, requires a bearer token from the\n" +
			"provider in the Authorization header.\n\n" +
			"With bearer_only, data planes ask the provider about each new token (introspection), which needs client_id and\n" +
			"client_secret. With use_jwks, public_key or jwks_uri they verify its signature instead, so a revoked token is\n" +
			"accepted until it expires. A request without a valid token gets 401. One with a token whose audiences lack\n" +
			"client_id gets 403, unless match_with_client_id is false.\n\n" +
			"Data planes fetch the provider's public keys themselves. The issuer and\n" +
			"the URLs of keys and endpoints come from the discovery document if [the servers may read it](../traffic/authentication.md).\n" +
			"Otherwise they are derived from `discovery`, with a warning. A client's own X-Access-Token, X-ID-Token,\n" +
			"X-Raw-ID-Token, X-Refresh-Token and X-Userinfo are removed.\n\n" +
			"For a [login](../traffic/logins.md), browsers are redirected to the provider and return to redirect_uri, whose path must match the\n" +
			"route. The login needs HTTPS: browsers do not send its cookies over plain HTTP. The cookies are HttpOnly,\n" +
			"Secure and SameSite=Lax, contain the encrypted tokens, and are valid on every data plane of the group. The\n" +
			"session lasts as long as the provider refreshes its tokens. The upstream also gets the access token and the ID\n" +
			"token, whose claims are those of X-Userinfo, as cookies; the userinfo endpoint is not asked. The embedded gateway\n" +
			"splits cookies, for up to 24 KiB of tokens; on Envoy a token must not exceed 3 KB. The client's own Authorization is kept\n" +
			"unless the access token goes there. A\n" +
			"token in the Authorization header does not count as a login: use a separate route for such requests, with\n" +
			"`vars: [[http_authorization, \"~~\", \"^Bearer \"]]`, a higher priority and bearer_only.\n\n" +
			"A session with a timeout is not refreshed, so it also ends with its access token. To have it refreshed, set max_age in\n" +
			"authorization_params to at most the timeout: it then counts from the claim auth_time, and users authenticate\n" +
			"at the provider again when it has passed. Routes share a session only if they limit it in the same one of these ways, or not at all.\n\n" +
			"For introspection, required_scopes and claim_schema, Envoy needs [an agent](../operate/agent-plugins.md); without one it\n" +
			"responds with 503.",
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
            bearer_only: true
            use_jwks: true
            client_id: shop`,
		Position: rewriteAt(80),
		Sets:     always("http_x-access-token", "http_x-id-token", "http_x-refresh-token", "http_x-userinfo"),
		Inspects: beforeRewrites,
		Delivery: commonDelivery,
		Environment: Environment{
			Needed: `discovery public_key jwks_uri authorization_endpoint token_endpoint introspection_endpoint end_session_endpoint
				claim_validator.issuer.valid_issuers`,
			Related: "client_id client_secret redirect_uri post_logout_redirect_uri ssl_ca",
		},
		Phase: Authentication,
		Schemas: onRequests(`{
			"type": "object",
			"properties": {
				"discovery": {"type": "string", "description": "The URL of the provider's discovery document."},
				"jwks_uri": {"type": "string", "description": "The URL of the provider's keys (JWKS), from the discovery document. Specific to muster."},
				"public_key": {"type": "string", "description": "The provider's public key or certificate, in PEM, instead of keys that are fetched."},
				"token_signing_alg_values_expected": {"type": "string", "description": "The algorithm that a token must have, such as RS256, with public_key, or with bearer_only and use_jwks."},
				"bearer_only": {"type": "boolean", "default": false, "description": "Whether requests must have a token. Otherwise browsers log in."},
				"client_id": {"type": "string", "description": "The gateway's client id at the provider, for a login or introspection. A bearer token must have it as an audience."},
				"client_secret": {"type": "string", "x-secret": true, "description": "The secret for client_id, for a login or introspection. A public client has use_pkce and session.secret instead."},
				"redirect_uri": {"type": "string", "description": "Where the provider redirects browsers after a login: a URL or a path of the route. The default is the requested path followed by /.apisix/redirect, as in API7: the route then needs a *, and the provider must allow all such URLs."},
				"scope": {"type": "string", "default": "openid", "description": "The scopes to request, separated by spaces."},
				"authorization_endpoint": {"type": "string", "description": "The URL at which browsers log in, from the discovery document. Specific to muster."},
				"token_endpoint": {"type": "string", "description": "The URL that issues tokens, from the discovery document. Specific to muster."},
				"end_session_endpoint": {"type": "string", "description": "The URL at which browsers log out, from the discovery document. Specific to muster."},
				"authorization_params": {"type": "object", "additionalProperties": {}, "description": "Additional query parameters for the authorization endpoint."},
				"token_endpoint_auth_method": {"type": "string", "default": "client_secret_basic", "description": "How client_secret is sent to the provider: client_secret_basic or client_secret_post."},
				"unauth_action": {"type": "string", "default": "auth", "description": "What happens to requests without a session: auth redirects them to the provider, deny responds with 401, pass lets them through. A session that the provider does not refresh is redirected to it."},
				"logout_path": {"type": "string", "default": "/logout", "description": "The path that ends the session at the gateway and, if supported, at the provider."},
				"post_logout_redirect_uri": {"type": "string", "description": "Where browsers are redirected after a logout; it must be registered at the provider. Without it they stay at the provider, or go to / if that has no logout."},
				"use_pkce": {"description": "With true, a login needs no client_secret. Logins always use PKCE."},
				"session": {"type": "object", "description": "Besides secret, it can have absolute_timeout (or cookie.lifetime), idling_timeout and rolling_timeout, in seconds. The shortest ends a session, counted from the login.", "additionalProperties": {}, "properties": {
					"secret": {"type": "string", "x-secret": true, "description": "The secret that encrypts and signs cookies. By default it is derived from client_secret; a public client must set it."}
				}},
				"set_id_token_header": {"type": "boolean", "default": true, "description": "Whether the claims are also sent upstream in X-ID-Token, after a login with set_userinfo_header."},
				"set_refresh_token_header": {"type": "boolean", "default": false, "description": "Must be false for a login."},
				"access_token_expires_in": {"type": "integer", "default": 3600, "description": "Lifetime of an access token in seconds, unless the provider specifies one."},
				"renew_access_token_on_expiry": {"type": "boolean", "default": true, "description": "Whether an expired access token is refreshed to continue the session."},
				"claim_validator": {"type": "object", "properties": {
					"issuer": {"type": "object", "properties": {
						"valid_issuers": {"type": "array", "minItems": 1, "maxItems": 10, "items": {"type": "string", "minLength": 1},
							"description": "The issuers whose tokens are accepted. The default is the issuer in the discovery document. Without the document it is derived from discovery, and is not checked for Keycloak or with public_key."}
					}},
					"audience": {"type": "object", "properties": {
						"match_with_client_id": {"type": "boolean", "default": true, "description": "Whether client_id must be among a bearer token's audiences. With false, tokens that the provider issued for other applications pass."},
						"claim": {"type": "string", "default": "aud", "x-only": ["aud"], "x-reason": "Envoy reads the audiences from aud", "description": "The claim with the audiences."},
						"required": {"type": "boolean", "default": false, "description": "Whether a token must have an audience. With match_with_client_id it must."}
					}}
				}},
				"set_userinfo_header": {"type": "boolean", "default": true, "description": "Whether the token's claims are sent upstream in X-Userinfo, in base64."},
				"set_access_token_header": {"type": "boolean", "default": true, "description": "Whether the token is sent upstream in X-Access-Token."},
				"access_token_in_authorization_header": {"type": "boolean", "default": false, "description": "Whether the token is sent only in Authorization."},
				` + trustFields("the provider's") + `,
				"jwk_expires_in": {"description": "Seconds after which data planes fetch the keys again, if fewer than 60."},
				"use_jwks": {"description": "With true, bearer tokens are verified with the provider's keys instead of being introspected."},
				"timeout": {"type": "integer", "default": 3, "minimum": 1, "description": "Seconds to wait for the keys."},
				"required_scopes": {"type": "array", "items": {"type": "string"}, "description": "Required scopes; a token without them gets 403."},
				"claim_schema": {"description": "A JSON Schema for the claims; requests that do not match get 401. After a login it applies to an object with user and id_token, both containing the ID token's claims."},
				"introspect": {"type": "boolean", "description": "Whether the access token of a request or session, which need not be a JWT, is checked by token introspection. A token that the provider does not confirm gets 401. The default is true with bearer_only, unless there is use_jwks, public_key or jwks_uri. Specific to muster."},
				"introspection_endpoint": {"type": "string", "description": "URL of the introspection endpoint; overrides the discovery document."},
				"introspection_endpoint_auth_method": {"type": "string", "default": "client_secret_basic", "description": "How client_secret is sent to that endpoint: client_secret_basic or client_secret_post."},
				"introspection_interval": {"type": "number", "default": 60, "description": "Seconds after which a token is introspected again; with 0, not before it expires."},
				"introspection_addon_headers": {"type": "array", "items": {"type": "string"}, "description": "Request headers to send to the introspection endpoint."},
				"realm": {"type": "string", "default": "apisix", "description": "The realm in WWW-Authenticate when introspection or claim_schema rejects a request."},
				` + unused(`access_token_expires_leeway accept_none_alg accept_unsupported_alg
					cache_segment client_jwt_assertion_expires_in client_rsa_private_key client_rsa_private_key_id
					force_reauthorize iat_slack introspection_expiry_claim jwt_verification_cache_ignore
					proxy_opts refresh_session_interval revoke_tokens_on_logout session_contents use_nonce`) + `
			}
		}`),
		Check:    checkOpenID,
		CheckNew: checkNewOpenID,
		Filters: []Filter{
			{Name: configNamesFilter, Config: &headermutationv3.HeaderMutation{}},
			{Name: LoginFilter, Single: true},
			{Name: "openid-connect"},
			{Name: userinfoFilter},
		},
		Shared: []Shared{
			{Name: LoginFilter, Config: func(bool) proto.Message { return keyRefuser() }},
			tokenFilter("openid-connect"), tokenFilter(GlobalPrefix + "openid-connect"),
			userinfoEncoder(userinfoFilter), userinfoEncoder(GlobalPrefix + userinfoFilter),
		},
		Compile: compileOpenID,
	}
}

// tokenFilter is a jwt_authn filter, to which objects add providers and requirements.
func tokenFilter(name string) Shared {
	return Shared{Name: name, Config: func(bool) proto.Message { return &jwtv3.JwtAuthentication{} }}
}

type openIDConfig struct {
	Trust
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
	Timeout         int64 `json:"timeout"`

	// rule is set only while the plugin is compiled.
	rule tokenRule
}

func openIDOf(config Config) (c openIDConfig) {
	config.decode(&c)
	c.Introspect = openid.Introspects(config.GetFields())
	if openid.AudienceMatch(config.GetFields()) == nil {
		c.Claims.Audience.Match = c.BearerOnly // a login checks the audience of its ID token anyway
	}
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
		problems = checkLogin(c, config.where)
	}
	problems = append(problems, c.checkChecks(config)...)
	switch {
	case c.Introspect && c.BearerOnly:
	case c.PublicKey != "" && resource.IsSecretRef(c.Algorithm):
		add(algorithmField, resource.CodeInvalid, "is not a signing algorithm", "")
	case c.PublicKey != "":
		if _, err := publicKeys(c.PublicKey, c.Algorithm); err != nil {
			add("public_key", resource.CodeInvalid, err.Error(), "provide a PEM RSA, EC or Ed25519 public key or certificate, and a matching algorithm")
		}
	case c.Discovery == "":
		add("discovery", resource.CodeRequired, "is required", "or set public_key")
	case !ok:
		add("discovery", resource.CodeInvalid, "is not a valid URL", "for example https://id.example.com/realms/shop/.well-known/openid-configuration")
	case c.JWKS != "" && parseURL(c.JWKS) == nil:
		add("jwks_uri", resource.CodeInvalid, "is not a valid URL", "use jwks_uri from the discovery document")
	case provider.shared && len(c.Claims.Issuer.Valid) == 0:
		add("claim_validator.issuer.valid_issuers", resource.CodeRequired, "is required: all tenants share the same keys, and this URL does not identify the issuer", "set the issuer as it appears in a token's iss claim")
	}
	if c.Claims.Audience.Required && !c.Claims.Audience.Match {
		add("claim_validator.audience.required", resource.CodeUnsupported, "Envoy can check for a specific audience, but not for the presence of any", "set match_with_client_id, too")
	}
	if c.Claims.Audience.Match && c.ClientID == "" {
		add("client_id", resource.CodeRequired, "is required with match_with_client_id, to refuse the tokens of other applications",
			"set it to the audience of your tokens; or accept any with claim_validator: {audience: {match_with_client_id: false}}")
	}
	return problems
}

// tokenHeaders matches the headers that only the plugin may set, also as an upstream behind CGI reads them.
const tokenHeaders = `^x[\W_](?:userinfo|(?:access|id|refresh|raw[\W_]id)[\W_]token)$`

// clearTokenHeaders removes what a client sent in the plugin's headers. A bearer token is copied at once,
// for the filters that follow: the request goes no further unless the token is valid.
func (c openIDConfig) clearTokenHeaders(out *Output) {
	m := []*mutationrulesv3.HeaderMutation{{Action: &mutationrulesv3.HeaderMutation_RemoveOnMatch_{
		RemoveOnMatch: &mutationrulesv3.HeaderMutation_RemoveOnMatch{KeyMatcher: regexMatcher(tokenHeaders)},
	}}}
	if c.BearerOnly && !c.Introspect {
		m = append(m, addition("authorization", "%CEL("+openid.BearerExpression+")%", corev3.HeaderValueOption_OVERWRITE_IF_EXISTS))
	}
	if c.BearerOnly && c.AccessToken && !c.InAuthorization && !c.Introspect {
		token := addition("x-access-token", "%CEL("+wire.TokenExpression+")%", corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD)
		m = append(m, token)
	}
	out.changeNames(&headermutationv3.Mutations{RequestMutations: m})
}

// keysMaxAge is how long data planes use a key set before they fetch it again. Envoy cannot fetch it
// for a token with an unknown key.
func keysMaxAge(config Config) *durationpb.Duration {
	seconds := 60.0
	if given := config.GetFields()["jwk_expires_in"].GetNumberValue(); given > 0 {
		seconds = min(seconds, max(given, 1))
	}
	return &durationpb.Duration{Seconds: int64(seconds)}
}

func compileOpenID(out *Output, config Config) {
	c := openIDOf(config)
	known, _ := providerOf(c.Discovery)
	if config.GetFields()["end_session_endpoint"] != nil {
		known.logout = "" // an empty one says that the provider has none
	}
	if !c.BearerOnly {
		if out.conflict = c.missingEndpoints(known); out.conflict != nil {
			return
		}
	}
	c.rule = c.tokenRule(config)
	c.Renew = c.Renew && c.rule.claim != issuedAt
	c.clearTokenHeaders(out)
	provider := &jwtv3.JwtProvider{Forward: true}
	c.forwardClaims(out, config, provider)
	if c.Introspect && c.BearerOnly {
		return
	}
	if c.BearerOnly {
		provider.FromHeaders = []*jwtv3.JwtHeader{{Name: "authorization", ValuePrefix: bearer}, {Name: "authorization", ValuePrefix: "bearer "}}
	} else {
		provider.FromCookies = []string{c.compileLogin(out, known)}
	}
	c.demand(out, provider)
	if c.PublicKey != "" {
		keys, _ := publicKeys(c.PublicKey, c.Algorithm)
		provider.JwksSourceSpecifier = &jwtv3.JwtProvider_LocalJwks{LocalJwks: &corev3.DataSource{Specifier: &corev3.DataSource_InlineString{InlineString: keys}}}
	} else {
		at := cmp.Or(c.JWKS, known.keys)
		provider.Issuer = known.issuer
		provider.JwksSourceSpecifier = &jwtv3.JwtProvider_RemoteJwks{RemoteJwks: &jwtv3.RemoteJwks{
			HttpUri: &corev3.HttpUri{
				Uri: at, HttpUpstreamType: &corev3.HttpUri_Cluster{Cluster: out.callout(parseURL(at), c.Trust)},
				Timeout: durationpb.New(time.Duration(c.Timeout) * time.Second),
			},
			AsyncFetch: &jwtv3.JwksAsyncFetch{FastListener: true},
		}}
		provider.GetRemoteJwks().CacheDuration = keysMaxAge(config)
	}
	if c.Claims.Audience.Match || !c.BearerOnly { // an ID token is for the client
		provider.Audiences = []string{c.ClientID}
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
}
