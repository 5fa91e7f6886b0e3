package plugins

import (
	"context"
	"encoding/base64"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4/json"
	"github.com/santhosh-tekuri/jsonschema/v6"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/extension/settings"
	"github.com/musterhq/muster/internal/openid"
)

// openID is what Envoy lacks of openid-connect. Logins and signatures are its own filters' work.
type openID struct {
	provider
	Introspect      bool
	Realm           string
	BearerOnly      bool     `json:"bearer_only"`
	Endpoint        string   `json:"introspection_endpoint"`
	Method          string   `json:"introspection_endpoint_auth_method"`
	Interval        float64  `json:"introspection_interval"`
	AddOn           []string `json:"introspection_addon_headers"`
	Scopes          []string `json:"required_scopes"`
	Schema          any      `json:"claim_schema"`
	Userinfo        bool     `json:"set_userinfo_header"`
	AccessToken     bool     `json:"set_access_token_header"`
	InAuthorization bool     `json:"access_token_in_authorization_header"`
	Validator       struct {
		Issuer struct {
			Valid []string `json:"valid_issuers"`
		}
		Audience struct {
			Match bool `json:"match_with_client_id"`
			// The compiler allows only values of these that Match implies.
			Claim    string
			Required bool
		}
	} `json:"claim_validator"`
	// Where Envoy leaves the claims that it has verified, and the access token of a session.
	ClaimsHeader string `json:"claims_header"`
	TokenCookie  string `json:"token_cookie"`
	// StandardBase64 is unset in older groups, whose X-Userinfo is in base64url.
	StandardBase64 bool `json:"standard_base64"`

	schema *jsonschema.Schema
}

type claims struct {
	Active bool    `json:"active"`
	Scope  any     `json:"scope"`
	Iss    string  `json:"iss"`
	Aud    any     `json:"aud"` // a string, a list, or null
	Exp    float64 `json:"exp"`
}

func (p *openID) prepare() (err error) {
	p.schema, err = settings.CompileSchema(p.Schema)
	return err
}

func (p *openID) Request(ctx context.Context, r *extension.Request) *extension.Response {
	user, _ := base64.URLEncoding.DecodeString(r.Header.Get(p.ClaimsHeader)) // a part of it is no JSON
	r.Header.Del(p.ClaimsHeader)
	token, given := bearerToken(r)
	if !p.BearerOnly {
		token, given = r.Var("cookie_"+p.TokenCookie), true
	}
	if !given || token == "" {
		return p.unauthorized("")
	}
	ofToken := user
	if p.Introspect {
		var err error
		if ofToken, err = p.introspect(ctx, r, token); err != nil {
			return p.unauthorized(invalidToken)
		}
		if p.BearerOnly {
			user = ofToken
		}
	}
	if refusal := p.check(ofToken); refusal != nil {
		return refusal
	}
	if !p.suitsSchema(user, token) {
		return p.unauthorized(invalidToken)
	}
	r.Header.Del("X-Userinfo")
	r.Header.Del("X-Access-Token")
	if p.Userinfo {
		encoding := base64.URLEncoding
		if p.StandardBase64 {
			encoding = base64.StdEncoding
		}
		r.Header.Set("X-Userinfo", encoding.EncodeToString(user))
	}
	if p.AccessToken && !p.InAuthorization {
		r.Header.Set("X-Access-Token", token)
	}
	return nil
}

const invalidToken = `, error="invalid_token"`

func (p *openID) unauthorized(why string) *extension.Response {
	return &extension.Response{Status: http.StatusUnauthorized, Header: http.Header{"Www-Authenticate": {fmt.Sprintf("Bearer realm=%q%s", p.Realm, why)}}}
}

// check returns the refusal of an access token's claims, nil for none.
func (p *openID) check(text []byte) *extension.Response {
	var c claims
	if json.Unmarshal(text, &c) != nil || p.Introspect && !c.Active {
		return p.unauthorized(invalidToken)
	}
	if p.Introspect && p.BearerOnly { // else Envoy has compared them
		if valid := p.Validator.Issuer.Valid; valid != nil && !slices.Contains(valid, c.Iss) {
			return p.unauthorized(invalidToken)
		}
		if list, _ := c.Aud.([]any); p.Validator.Audience.Match && c.Aud != p.ClientID && !slices.Contains(list, any(p.ClientID)) {
			return extension.JSON(http.StatusForbidden, "error", "mismatched audience")
		}
	}
	words, _ := c.Scope.(string)
	list, _ := c.Scope.([]any)
	for _, scope := range p.Scopes {
		if !slices.Contains(strings.Fields(words), scope) && !slices.Contains(list, any(scope)) {
			return extension.JSON(http.StatusForbidden, "error", "required scopes "+strings.Join(p.Scopes, ", ")+" not present")
		}
	}
	return nil
}

func (p *openID) suitsSchema(user []byte, token string) bool {
	if p.schema == nil {
		return true
	}
	var value any
	err := json.Unmarshal(user, &value)
	if !p.BearerOnly {
		value = map[string]any{"user": value, "id_token": value, "access_token": token}
	}
	return err == nil && p.schema.Validate(value) == nil
}

// introspect returns what the provider says of a token (RFC 7662).
func (p *openID) introspect(ctx context.Context, r *extension.Request, token string) ([]byte, error) {
	endpoint, err := p.endpoint(ctx, openid.Plugin, p.Endpoint, "introspection_endpoint")
	if err != nil {
		return nil, err
	}
	header := http.Header{}
	for _, name := range p.AddOn {
		if value := r.Header.Get(name); value != "" {
			header.Set(name, value)
		}
	}
	key := p.key("introspection", endpoint, token, fmt.Sprintf("%v %q", p.Interval, header))
	if text, ok := p.answers.get(key); ok {
		return []byte(text), nil
	}
	if p.Method == "client_secret_basic" {
		(&http.Request{Header: header}).SetBasicAuth(url.QueryEscape(p.ClientID), url.QueryEscape(p.ClientSecret))
	}
	resp, err := p.post(ctx, endpoint, header, url.Values{"token": {token}})
	c, err := decoded[claims](resp, err)
	if err != nil {
		err = fmt.Errorf("introspection: %w", err)
	}
	p.report(openid.Plugin, endpoint, openid.Fault(err))
	if err != nil {
		return nil, err
	}
	seconds := time.Until(time.Unix(int64(c.Exp), 0)).Seconds()
	if p.Interval > 0 {
		seconds = min(seconds, p.Interval)
	}
	if c.Active {
		p.answers.put(key, string(resp.Body), len(resp.Body), seconds)
	}
	return resp.Body, nil
}

// openIDElsewhere are the fields of openid-connect that the filters for tokens and logins implement.
const openIDElsewhere = `
	jwks_uri public_key token_signing_alg_values_expected redirect_uri scope authorization_endpoint token_endpoint
	end_session_endpoint authorization_params token_endpoint_auth_method unauth_action logout_path post_logout_redirect_uri
	set_id_token_header set_refresh_token_header access_token_expires_in renew_access_token_on_expiry`
