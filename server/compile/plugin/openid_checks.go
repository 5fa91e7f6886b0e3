package plugin

import (
	"github.com/musterhq/muster/extension/settings"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// openIDChecks are the fields of openid-connect that package extension honours.
type openIDChecks struct {
	Introspect bool     `json:"introspect"`
	Endpoint   string   `json:"introspection_endpoint"`
	Method     string   `json:"introspection_endpoint_auth_method"`
	Scopes     []string `json:"required_scopes"`
	Schema     any      `json:"claim_schema"`
}

func (c openIDChecks) needed() bool { return c.Introspect || len(c.Scopes) > 0 || c.Schema != nil }

func (c openIDConfig) checkChecks(config Config) resource.Problems {
	if _, err := settings.CompileSchema(c.Schema); err != nil {
		return problemAt("claim_schema", resource.CodeInvalid, "is not a valid JSON Schema: "+err.Error(), "")
	}
	switch {
	case c.needed() && !c.BearerOnly && c.Unauthorized == "pass":
		return problemAt("unauth_action", resource.CodeConflict, "lets a client bypass the checks by dropping its session", "write auth or deny")
	case len(c.Scopes) > 0 && !c.BearerOnly && !c.Introspect:
		return problemAt("required_scopes", resource.CodeUnsupported, "only the provider knows the scopes of a session", "set introspect: true")
	case !c.Introspect:
		return nil
	case c.ClientID == "" || c.Secret == "" || c.Endpoint == "" && parseURL(c.Discovery) == nil && !resource.IsSecretRef(c.Discovery):
		const needs = "needs client_id, client_secret, and discovery or introspection_endpoint"
		if config.GetFields()["introspect"] == nil {
			return problemAt("introspect", resource.CodeRequired, "is the default with bearer_only, and "+needs,
				"or set use_jwks: true to verify only signatures, which accepts a revoked token until it expires")
		}
		return problemAt("introspect", resource.CodeRequired, needs, "")
	case c.Method != "client_secret_basic" && c.Method != "client_secret_post":
		return problemAt("introspection_endpoint_auth_method", resource.CodeUnsupported, "data planes authenticate to the provider with the client secret", "write client_secret_basic or client_secret_post")
	}
	return checkURLs(config, "https://id.example.com/introspect", "introspection_endpoint")
}

// callChecks has package extension check the token. It returns the header in which it expects the claims
// that Envoy has verified.
func (c openIDConfig) callChecks(out *Output, config Config) string {
	fields, header := config.withDefaults(), wire.PrivateHeaderPrefix+"claims"
	if out.global() {
		header += "-global"
	}
	for _, name := range []string{"session", "jwk_expires_in", "use_jwks", "use_pkce"} {
		delete(fields, name)
	}
	fields["ssl_verify"], fields["introspect"] = c.Verify, c.Introspect
	if c.BearerOnly {
		nested(nested(fields, "claim_validator"), "audience")["match_with_client_id"] = c.Claims.Audience.Match
	}
	fields["timeout"], fields["claims_header"], fields["token_cookie"] = min(c.Timeout, 60)*1000, header, c.loginCookies()+"access"
	fields["standard_base64"] = true
	out.call("openid-connect", fields, failClosed)
	return header
}

// nested returns the object in a field, and adds it if it is missing.
func nested(fields map[string]any, name string) map[string]any {
	object, found := fields[name].(map[string]any)
	if !found {
		object = map[string]any{}
		fields[name] = object
	}
	return object
}
