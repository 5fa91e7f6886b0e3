package signin

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// Client is muster as a public client of a provider.
type Client struct {
	// Config has no redirect URL.
	Config oauth2.Config
	// Options are the further parameters of an authorization request.
	Options []oauth2.AuthCodeOption
	// RevocationURL is empty if the provider has none.
	RevocationURL string
}

// Discover reads the provider's endpoints, with the HTTP client of [oidc.ClientContext].
func Discover(ctx context.Context, p *musterv1.GetIdentityProviderResponse) (*Client, error) {
	provider, err := oidc.NewProvider(ctx, p.GetIssuer())
	if err != nil {
		return nil, err
	}
	var more struct {
		Revocation string   `json:"revocation_endpoint"`
		Scopes     []string `json:"scopes_supported"`
	}
	if err := provider.Claims(&more); err != nil {
		return nil, err
	}
	c := &Client{RevocationURL: more.Revocation, Config: oauth2.Config{
		ClientID: p.GetClientId(), ClientSecret: p.GetClientSecret(), Endpoint: provider.Endpoint(), Scopes: slices.Clone(p.GetScopes()),
	}}
	c.Config.Endpoint.AuthStyle = oauth2.AuthStyleInParams
	if len(c.Config.Scopes) == 0 {
		// Some providers refuse a request with a scope that they do not know.
		c.Config.Scopes = slices.DeleteFunc([]string{"email", "profile", "groups", oidc.ScopeOfflineAccess},
			func(scope string) bool { return !slices.Contains(more.Scopes, scope) })
	}
	if !slices.Contains(c.Config.Scopes, oidc.ScopeOpenID) {
		c.Config.Scopes = append(c.Config.Scopes, oidc.ScopeOpenID)
	}
	for name, value := range p.GetParameters() {
		c.Options = append(c.Options, oauth2.SetAuthURLParam(name, value))
	}
	return c, nil
}

// IDToken returns the ID token of a provider's response, and when it expires.
func IDToken(t *oauth2.Token) (token string, expires time.Time, err error) {
	token, _ = t.Extra("id_token").(string)
	_, rest, _ := strings.Cut(token, ".")
	payload, _, _ := strings.Cut(rest, ".")
	var claims struct{ Exp float64 }
	if text, err := base64.RawURLEncoding.DecodeString(payload); err != nil || json.Unmarshal(text, &claims) != nil {
		return "", time.Time{}, errors.New("the provider's response contains no ID token")
	}
	return token, time.Unix(int64(claims.Exp), 0), nil
}
