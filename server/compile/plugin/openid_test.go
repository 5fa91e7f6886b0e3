package plugin

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	jwtv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/jwt_authn/v3"
	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

func compiledOpenID(t *testing.T, fields string) (*Output, resource.Problems) {
	t.Helper()
	key := resource.Key{Kind: musterv1.Kind_KIND_ROUTE, ID: "r"}
	return Set().Compile(key, []Configured{{Name: "openid-connect", Config: config(t, "{"+fields+"}"), Origin: key, Where: resource.WhereRoute}})
}

func TestOpenID_NamesDifferencesAtTheirFields(t *testing.T) {
	const login, bearer = `discovery: "https://id.test/realms/r", client_id: a, client_secret: b, `, `discovery: "https://id.test/realms/r", bearer_only: true, client_id: a, `
	for fields, want := range map[string]string{ // a refusal ends in !
		login + `use_pkce: true, use_nonce: false, force_reauthorize: false`:                                               "",
		bearer + `use_jwks: true, session: {absolute_timeout: 5}`:                                                          "",
		bearer + `client_secret: b, realm: r`:                                                                              "",
		bearer + `client_secret: b, introspection_endpoint: "https://id.test/i"`:                                           "",
		bearer + `introspection_endpoint: "https://id.test/i", use_jwks: true`:                                             "introspection_endpoint",
		bearer + `token_signing_alg_values_expected: RS256, use_jwks: true`:                                                "",
		bearer + `token_signing_alg_values_expected: "RS256'", use_jwks: true`:                                             "token_signing_alg_values_expected!",
		login + `session: {cookie: {lifetime: 5}}`:                                                                         "session.cookie.lifetime",
		login + `session: {absolute_timeout: 5}, renew_access_token_on_expiry: false`:                                      "",
		login + `session: {absolute_timeout: 5}, authorization_params: {max_age: 5}`:                                       "",
		login + `session: {absolute_timeout: 5}, authorization_params: {max_age: "6"}`:                                     "session.absolute_timeout",
		login + `session: {absolute_timeout: soon}`:                                                                        "session.absolute_timeout!",
		login + `token_signing_alg_values_expected: RS256`:                                                                 "token_signing_alg_values_expected",
		bearer + `use_jwks: true, proxy_opts: {http_proxy: "http://p"}, jwk_expires_in: soon`:                              "jwk_expires_in proxy_opts",
		login + `use_jwks: true, unauth_action: pass`:                                                                      "bearer_only unauth_action",
		login + `force_reauthorize: true, revoke_tokens_on_logout: true`:                                                   "force_reauthorize! revoke_tokens_on_logout",
		login + `session: {idling_timeout: 4, cookie: {lifetime: 5}, cookie_name: s}, renew_access_token_on_expiry: false`: "session.cookie_name session.idling_timeout",
		login + `redirect_uri: "http://app.test:9080/back"`:                                                                "redirect_uri",
		login + `redirect_uri: "http://10.0.0.5/back"`:                                                                     "redirect_uri",
		login + `redirect_uri: "http://localhost.test/back"`:                                                               "redirect_uri",
		login + `redirect_uri: "http://LocalHost:9080/back"`:                                                               "",
		login + `redirect_uri: "http://app.localhost/back"`:                                                                "",
		login + `redirect_uri: "http://127.0.0.1:9080/back"`:                                                               "",
		login + `redirect_uri: "http://[::1]:9080/back"`:                                                                   "",
		login + `redirect_uri: "https://app.test/back"`:                                                                    "",
		bearer + `use_jwks: true, redirect_uri: "http://app.test/back"`:                                                    "",
		`discovery: "https://id.test/realms/r", client_id: "a+b", client_secret: b`:                                        "client_id",
		`discovery: "http://keycloak:8080/realms/r", client_id: a, client_secret: b`:                                       "discovery",
		`discovery: "https://id.test/am/oauth2/realms/root", client_id: a, client_secret: b`:                               "discovery",
		`discovery: "https://id.test", client_id: a, client_secret: b`:                                                     "discovery",
	} {
		var got []string
		for _, p := range Set().Check("openid-connect", resource.WhereRoute, config(t, "{"+fields+"}")) {
			got = append(got, p.Path+map[bool]string{false: "!"}[p.Warning])
		}
		slices.Sort(got)
		if strings.Join(got, " ") != want {
			t.Errorf("%s: %q, want %q", fields, got, want)
		}
		if faults := Set().Faults("openid-connect", resource.WhereRoute, config(t, "{"+fields+"}")); len(faults) > 0 {
			t.Errorf("%s: a stored object would be closed: %v", fields, faults)
		}
	}
}

func TestOpenID_ALoginWithoutEndpointsDoesNotCompile(t *testing.T) {
	_, problems := compiledOpenID(t, `discovery: "https://id.test", client_id: a, client_secret: b, authorization_endpoint: "https://id.test/a"`)
	if len(problems) != 1 || problems[0].Path != "plugins.openid-connect.token_endpoint" {
		t.Errorf("got %v", problems)
	}
}

func TestOpenID_PublicClients(t *testing.T) {
	const client, session = `discovery: "https://id.test/realms/r", client_id: a, `, `session: {secret: sixteen-or-more-characters}`
	for fields, want := range map[string]string{
		`use_pkce: true, ` + session:                   "",
		`use_pkce: true`:                               "session.secret", // anybody could derive the key of the cookies
		`use_pkce: false, ` + session:                  "client_secret",
		`use_pkce: {a: [1]}, ` + session:               "client_secret",
		`use_pkce: true, introspect: true, ` + session: "introspect",
	} {
		var got []string
		for _, p := range Set().Faults("openid-connect", resource.WhereRoute, config(t, "{"+client+fields+"}")) {
			got = append(got, p.Path)
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s: %q, want %q", fields, got, want)
		}
	}
	public := client + `use_pkce: true, ` + session
	if _, problems := compiledOpenID(t, public); len(problems) > 0 {
		t.Errorf("a public client: %v", problems)
	}
}

func TestOpenID_TokenRulesCompile(t *testing.T) {
	for _, fields := range []string{
		`bearer_only: true, client_id: a, use_jwks: true, token_signing_alg_values_expected: RS256`,
		`client_id: a, client_secret: b, session: {cookie: {lifetime: 60}}`,
	} {
		fields += `, discovery: "https://id.test/realms/r"`
		if _, problems := compiledOpenID(t, fields); len(problems) > 0 {
			t.Errorf("%s: %v", fields, problems)
		}
	}
}

// The previous release's gateway and agent take false for both fields, so they must be delivered.
func TestOpenID_DeliversTheDefaultsOfBearerTokens(t *testing.T) {
	for fields, want := range map[string][]string{
		`realm: r`:                         {`"introspect":true`, `"match_with_client_id":true`},
		`use_jwks: false`:                  {`"introspect":true`},
		`use_jwks: true`:                   {`"introspect":false`, `"match_with_client_id":true`},
		`use_jwks: true, introspect: true`: {`"introspect":true`},
		`jwks_uri: "https://id.test/keys"`: {`"introspect":false`},
		`introspect: false`:                {`"introspect":false`},
		`claim_validator: {audience: {match_with_client_id: false}}`: {`"match_with_client_id":false`},
		`claim_validator: {issuer: {valid_issuers: [i]}}`:            {`"match_with_client_id":true`, `"valid_issuers":["i"]`},
	} {
		out, problems := compiledOpenID(t, fields+`, discovery: "https://id.test", bearer_only: true, client_id: a, client_secret: b, required_scopes: [a]`)
		var delivered []byte
		for _, p := range out.Parts {
			if strings.HasPrefix(p.Name, SecretPrefix) {
				delivered = p.Config
			}
		}
		for _, text := range want {
			if !bytes.Contains(delivered, []byte(text)) {
				t.Errorf("%s: no %s in %s; %v", fields, text, delivered, problems)
			}
		}
	}
}

func TestOpenID_Keys(t *testing.T) {
	for _, c := range []struct {
		fields   string
		verified bool
		seconds  int64
	}{
		{``, true, 60},
		{`ssl_verify: false, jwk_expires_in: 86400`, false, 60},
		{`jwk_expires_in: 5`, true, 5},
	} {
		out, problems := compiledOpenID(t, c.fields+strings.Repeat(",", min(len(c.fields), 1))+`discovery: "https://id.test", bearer_only: true, use_jwks: true, client_id: a, required_scopes: [a]`)
		filter, delivered := &jwtv3.JwtAuthentication{}, []byte(nil)
		for _, p := range out.Parts {
			if p.Name == "openid-connect" {
				if err := (proto.UnmarshalOptions{Merge: true}).Unmarshal(p.Config, filter); err != nil {
					t.Fatal(err)
				}
			} else if strings.HasPrefix(p.Name, SecretPrefix) {
				delivered = p.Config
			}
		}
		if len(problems) > 0 || len(filter.GetProviders()) != 1 || bytes.Contains(delivered, []byte(`"ssl_verify":true`)) != c.verified {
			t.Fatalf("%+v: %v, %v, %s", c, problems, filter, delivered)
		}
		for _, p := range filter.GetProviders() {
			if keys := p.GetRemoteJwks(); strings.HasSuffix(keys.GetHttpUri().GetCluster(), unverified) == c.verified || keys.GetCacheDuration().GetSeconds() != c.seconds {
				t.Errorf("%+v: %v", c, keys)
			}
		}
	}
}
