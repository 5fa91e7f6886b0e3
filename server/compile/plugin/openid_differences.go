package plugin

import (
	"net/netip"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/openid"
	"github.com/musterhq/muster/resource"
)

// checkNewOpenID reports where a configuration does not mean what it means in APISIX. It refuses
// settings with which APISIX rejects a token or a session that data planes would accept.
func checkNewOpenID(config Config) resource.Problems {
	c, fields := openIDOf(config), config.GetFields()
	login, fetchesKeys := !c.BearerOnly, c.PublicKey == "" && (!c.Introspect || !c.BearerOnly)
	local := c.PublicKey != "" || fields["use_jwks"].GetBoolValue()
	var problems resource.Problems
	report := func(warning bool) func(bool, string, string, string) {
		return func(applies bool, path, message, hint string) {
			if applies {
				problems = append(problems, resource.Problem{Path: path, Code: resource.CodeUnsupported, Message: message, Hint: hint, Warning: warning})
			}
		}
	}
	warn, refuse := report(true), report(false)
	ignored := func(applies bool, name, why string) {
		warn(applies && isSet(fields[name]), name, "has no effect: "+why, "remove it")
	}

	provider, _ := providerOf(c.Discovery)
	const unread = openid.UnlessRead
	allowOrCopy := "allow the host, as with muster dev --discovery-hosts " + openid.HostEntry(c.Discovery) +
		"; or copy the document's URLs to the fields of the same names, and its issuer to claim_validator.issuer.valid_issuers"
	switch derivesLogin := login && (c.Authorize == "" || c.Token == ""); {
	case derivesLogin && provider.authorize == "":
		warn(true, "discovery", unread+"a login needs authorization_endpoint and token_endpoint", allowOrCopy)
	case derivesLogin && provider.guessed:
		warn(true, "discovery", unread+"browsers are sent to "+provider.authorize, allowOrCopy)
	case fetchesKeys && c.JWKS == "" && provider.guessed:
		warn(true, "discovery", unread+"keys are expected at "+provider.keys, allowOrCopy)
	}

	warn(c.Endpoint != "" && !c.Introspect, "introspection_endpoint", "has no effect: tokens are verified with the provider's keys", "set introspect: true to query the provider")
	problems = append(problems, c.checkTokenRule(config)...)
	ignored(fetchesKeys && c.tokenRule(config).algorithm == "", algorithmField, "a token may use any algorithm that the provider's keys allow")
	warn(login && (local || c.Endpoint != ""), "bearer_only", "is false, so a token in the Authorization header is not accepted in place of a login, as it is in APISIX",
		"use a separate route with bearer_only and a higher priority for such requests")
	warn(login && c.Unauthorized == "pass", "unauth_action", "a browser whose session cannot be refreshed is redirected to the provider; APISIX lets it pass", "")
	warn(login && c.Schema != nil, "claim_schema", "user holds the claims of the ID token, not those of the userinfo endpoint", "have the provider put the claims into the ID token")
	scopes := claimScopes(c.Scope)
	warn(login && c.Userinfo && scopes != "", "scope", "X-Userinfo has the claims of the ID token; those of "+scopes+" may be only at the userinfo endpoint, which APISIX asks",
		"have the provider put the claims into the ID token")
	warn(login && c.ClientAuth == "client_secret_basic" && strings.ContainsAny(c.ClientID, "+%:"), "client_id",
		"is sent unencoded in the Authorization header, so the provider may misread it", "set token_endpoint_auth_method: client_secret_post")
	warn(login && c.isPublic(), "client_secret", "is missing, so data planes send the text "+publicSecret+" as the secret; Keycloak ignores it for a public client, but other providers may refuse it",
		"if logins fail, register a confidential client")
	warn(login && dropsSecureCookies(c.RedirectURI), "redirect_uri", "does not use HTTPS, so logins fail: their cookies are Secure, and browsers drop them over plain HTTP except at localhost",
		"use an https:// URL; for a trial, use http://localhost")
	warn(fields["jwk_expires_in"] != nil && fields["jwk_expires_in"].GetNumberValue() <= 0, "jwk_expires_in", "has no effect: it is not a positive number", "remove it")

	ignored(true, "proxy_opts", "data planes connect to the provider directly")
	ignored(true, "accept_none_alg", "unsigned tokens are refused")
	ignored(login, "iat_slack", "clocks may differ by 60 seconds")
	ignored(login, "use_nonce", "logins are protected by PKCE and the state parameter")
	ignored(login, "access_token_expires_leeway", "tokens are refreshed when they have expired")
	ignored(login, "revoke_tokens_on_logout", "a logout deletes the cookies, and the tokens stay valid until the provider ends the session")
	ignored(login, "session_contents", "a session holds the access, ID and refresh tokens")
	ignored(c.Introspect && fields["introspection_expiry_claim"].GetStringValue() != "exp", "introspection_expiry_claim", "results are cached until exp, or for introspection_interval")

	const lasts, limitThere = "is not supported: a session lasts as long as the provider refreshes its tokens", "remove it, and set session.absolute_timeout"
	for _, name := range []string{"force_reauthorize", "refresh_session_interval"} {
		refuse(login && isSet(fields[name]), name, lasts, limitThere)
	}
	session := fields["session"].GetStructValue().GetFields()
	for _, name := range sortedKeys(session) {
		cookie := session[name].GetStructValue().GetFields()
		known := slices.Contains([]string{"secret", "storage", "absolute_timeout", "idling_timeout", "rolling_timeout"}, name) ||
			(name == "cookie" && len(cookie) == 1 && cookie["lifetime"] != nil)
		warn(login && !known, below("session", name), "has no effect: the names and attributes of the cookies are fixed", "remove it")
	}
	return problems
}

// dropsSecureCookies reports whether a URL has plain HTTP and a host that browsers do not trust (W3C Secure Contexts, section 3.1).
func dropsSecureCookies(uri string) bool {
	u := parseURL(uri)
	if u == nil || u.Scheme != "http" {
		return false
	}
	host := strings.ToLower(strings.TrimSuffix(u.Hostname(), "."))
	if address, err := netip.ParseAddr(host); err == nil {
		return !address.IsLoopback()
	}
	return host != "localhost" && !strings.HasSuffix(host, ".localhost")
}

// claimScopes lists the scopes that ask for claims. A provider may return those only from its userinfo endpoint (OpenID Connect
// Core, section 5.4), and treat scopes of its own, such as groups, in the same way.
func claimScopes(scope string) string {
	return strings.Join(slices.DeleteFunc(strings.Fields(scope), func(s string) bool {
		return !slices.Contains([]string{"profile", "email", "address", "phone", "groups", "roles"}, s)
	}), ", ")
}

// isSet reports whether a field is given, and is not false, zero or empty.
func isSet(v *structpb.Value) bool {
	return v.GetBoolValue() || v.GetNumberValue() != 0 || v.GetStringValue() != "" || len(v.GetStructValue().GetFields()) > 0
}
