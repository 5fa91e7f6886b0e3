package plugins

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/internal/openid"
)

const keycloakPlugin = "authz-keycloak"

type keycloak struct {
	provider
	bodyLimit
	decoding
	Permissions   []string
	Tokens        string  `json:"token_endpoint"`
	Resources     string  `json:"resource_registration_endpoint"`
	ByPath        bool    `json:"lazy_load_paths"`
	MethodAsScope bool    `json:"http_method_as_scope"`
	Mode          string  `json:"policy_enforcement_mode"`
	DeniedURI     string  `json:"access_denied_redirect_uri"`
	PasswordURI   string  `json:"password_grant_token_generation_incoming_uri"`
	Lifetime      float64 `json:"access_token_expires_in"`
	Leeway        float64 `json:"access_token_expires_leeway"`
}

func (p *keycloak) Request(ctx context.Context, r *extension.Request) *extension.Response {
	if p.ByPath {
		return inEveryReading(ctx, r, p.judge)
	}
	return p.judge(ctx, r)
}

func (p *keycloak) judge(ctx context.Context, r *extension.Request) *extension.Response {
	ask := p.decide
	if r.URI() == p.PasswordURI && r.Method == http.MethodPost && strings.HasPrefix(r.Header.Get("Content-Type"), formType) {
		ask = p.logIn
	} else if r.Header.Get("Authorization") == "" {
		return extension.JSON(http.StatusUnauthorized, "message", "Missing JWT token in request")
	}
	var answer *extension.Response
	tokens, err := p.endpoint(ctx, keycloakPlugin, p.Tokens, "token_endpoint")
	if err == nil {
		answer, err = ask(ctx, r, tokens)
	}
	switch {
	case err != nil:
		return extension.Text(http.StatusServiceUnavailable, "")
	case answer != nil && answer.Status == http.StatusForbidden && p.DeniedURI != "":
		return &extension.Response{Status: http.StatusTemporaryRedirect, Header: http.Header{"Location": {p.DeniedURI}}}
	}
	return answer
}

// decide returns the refusal, nil if the request may pass.
func (p *keycloak) decide(ctx context.Context, r *extension.Request, tokens string) (_ *extension.Response, err error) {
	permissions := p.Permissions
	if p.ByPath {
		if permissions, err = p.resourcesAt(ctx, r.Var("uri"), tokens); err != nil {
			return nil, err
		}
	}
	denied := extension.Text(http.StatusForbidden, `{"error":"access_denied","error_description":"not_authorized"}`)
	if len(permissions) == 0 && p.Mode == "ENFORCING" {
		return denied, nil
	}
	// With the mode decision, Keycloak would answer true if it grants any one of them.
	form := url.Values{"grant_type": {"urn:ietf:params:oauth:grant-type:uma-ticket"}, "audience": {p.ClientID}, "response_mode": {"permissions"}}
	needed := make([]permission, len(permissions))
	for i, text := range permissions {
		needed[i] = parsePermission(text)
		if p.MethodAsScope {
			needed[i].Scopes = append(needed[i].Scopes, r.Method)
		}
		form.Add("permission", needed[i].String())
	}
	token, _ := bearerToken(r)
	resp, err := p.post(ctx, tokens, http.Header{"Authorization": {"Bearer " + token}}, form)
	if err != nil || resp.Status >= 400 && resp.Status < 600 {
		return p.relay(tokens, resp, err)
	}
	// A redirect, or the page of a wrong URL, is no permission.
	granted, err := decoded[[]permission](resp, nil)
	p.report(keycloakPlugin, tokens, err)
	missing := func(p permission) bool { return !slices.ContainsFunc(granted, p.coveredBy) }
	if err != nil || granted == nil || slices.ContainsFunc(needed, missing) {
		return denied, err
	}
	return nil, nil
}

// permission is a resource with some of its scopes, as Keycloak lists it. A requested one has the resource's name or id as its Name, or
// "" for any resource.
type permission struct {
	Name   string   `json:"rsname"`
	ID     string   `json:"rsid"`
	Scopes []string `json:"scopes"`
}

// parsePermission reads RESOURCE#SCOPE,SCOPE. It trims each part, because Keycloak ignores a scope with a space.
func parsePermission(text string) permission {
	name, scopes, _ := strings.Cut(text, "#")
	p := permission{Name: strings.TrimSpace(name)}
	for scope := range strings.SplitSeq(scopes, ",") {
		if scope = strings.TrimSpace(scope); scope != "" {
			p.Scopes = append(p.Scopes, scope)
		}
	}
	return p
}

func (p permission) String() string {
	return strings.TrimSuffix(p.Name+"#"+strings.Join(p.Scopes, ","), "#")
}

func (p permission) coveredBy(granted permission) bool {
	lacks := func(scope string) bool { return !slices.Contains(granted.Scopes, scope) }
	return (p.Name == "" || p.Name == granted.Name || p.Name == granted.ID) && !slices.ContainsFunc(p.Scopes, lacks)
}

// relay returns a response of the token endpoint for the client. A refusal of the client's token or
// password is not a failure of Keycloak.
func (p *keycloak) relay(tokens string, resp *extension.Response, err error) (*extension.Response, error) {
	failure := err
	if err == nil && resp.Status >= 400 {
		if status := openid.NewStatusError(resp.Status, resp.Body); !openid.Final(status) || resp.Status == http.StatusNotFound || status.Code == "unauthorized_client" {
			failure = status
		}
	}
	p.report(keycloakPlugin, tokens, failure)
	return resp, err
}

// resourcesAt returns the ids of the resources with a path.
func (p *keycloak) resourcesAt(ctx context.Context, path, tokens string) ([]string, error) {
	resources, err := p.endpoint(ctx, keycloakPlugin, p.Resources, "resource_registration_endpoint")
	if err != nil {
		return nil, err
	}
	key := p.key("own token", tokens)
	token, ok := p.answers.get(key)
	if !ok {
		granted, err := decoded[struct {
			Token    string  `json:"access_token"`
			Lifetime float64 `json:"expires_in"`
		}](p.post(ctx, tokens, http.Header{}, url.Values{"grant_type": {"client_credentials"}}))
		if err != nil {
			p.report(keycloakPlugin, tokens, fmt.Errorf("the client's token: %w", err))
			return nil, err
		}
		token = granted.Token
		p.answers.put(key, token, len(token), cmp.Or(granted.Lifetime, p.Lifetime)-1-p.Leeway)
	}
	resp, err := p.ask(ctx, resources+"?matchingUri=true&uri="+url.QueryEscape(path), http.Header{"Authorization": {"Bearer " + token}}, "")
	if err == nil && resp.Status != http.StatusOK {
		p.answers.remove(key) // Keycloak may have revoked it
	}
	ids, err := decoded[[]string](resp, err)
	if err != nil {
		err = fmt.Errorf("resources of a path: %w", err)
	}
	p.report(keycloakPlugin, resources, openid.Fault(err))
	return ids, err
}

// logIn exchanges a password for tokens.
func (p *keycloak) logIn(ctx context.Context, r *extension.Request, tokens string) (*extension.Response, error) {
	body, refusal := p.body(r)
	if refusal != nil {
		return refusal, nil
	}
	var given map[string]any
	if err := p.inTurn(ctx, r, body, func() error { given = argumentsOf(string(body)); return nil }); err != nil {
		return extension.Unreadable(err), nil
	}
	form := url.Values{"grant_type": {"password"}}
	for _, name := range []string{"username", "password"} {
		value, ok := given[name].(string)
		if !ok {
			return extension.JSON(http.StatusUnprocessableEntity, "message", name+" is missing."), nil
		}
		form.Set(name, value)
	}
	resp, err := p.post(ctx, tokens, http.Header{}, form)
	return p.relay(tokens, resp, err)
}
