package plugins

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"github.com/go-jose/go-jose/v4/json" // matches names exactly, unlike encoding/json

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/internal/openid"
)

// provider is part of the configurations that ask an OAuth server.
type provider struct {
	service
	Discovery    string
	DiscoveryTTL float64 `json:"cache_ttl_seconds"`
	ClientID     string  `json:"client_id"`
	ClientSecret string  `json:"client_secret"`
}

// key is where an answer is kept. Configurations share it only if they would have got the same.
func (p *provider) key(parts ...string) storeKey {
	return keyOf(append(parts, p.ClientID, p.ClientSecret, strconv.FormatBool(p.Verify), p.CA)...)
}

// endpoint returns the given URL, or else the one of a name in the discovery document.
func (p *provider) endpoint(ctx context.Context, plugin, given, name string) (string, error) {
	if given != "" {
		return given, nil
	}
	key := p.key("endpoint", p.Discovery, name)
	if found, ok := p.answers.get(key); ok {
		return found, nil
	}
	document, err := decoded[map[string]any](p.ask(ctx, p.Discovery, http.Header{}, ""))
	found, _ := document[name].(string)
	if err != nil {
		err = fmt.Errorf("discovery document: %w", err)
	} else if found == "" {
		err = fmt.Errorf("the discovery document has no %s", name)
	}
	p.report(plugin, p.Discovery, err)
	if err != nil {
		return "", err
	}
	p.answers.put(key, found, len(found), p.DiscoveryTTL)
	return found, nil
}

// post sends a form. Without an Authorization among the headers, the form gets the client's credentials.
func (p *provider) post(ctx context.Context, to string, header http.Header, form url.Values) (*extension.Response, error) {
	if header["Authorization"] == nil {
		form.Set("client_id", p.ClientID)
		form.Set("client_secret", p.ClientSecret)
	}
	header.Set("Content-Type", formType)
	return p.ask(ctx, to, header, form.Encode())
}

// decoded returns the JSON of an answer with the status 200.
func decoded[T any](resp *extension.Response, err error) (value T, _ error) {
	if err != nil {
		return value, err
	}
	if resp.Status != http.StatusOK {
		return value, openid.NewStatusError(resp.Status, resp.Body)
	}
	err = json.Unmarshal(resp.Body, &value)
	return value, err
}

// bearerToken returns the header Authorization without "Bearer ", and reports whether it had that. Several
// headers make one bad token, so that the upstream gets none that was not checked.
func bearerToken(r *extension.Request) (string, bool) {
	header := strings.Join(r.Header["Authorization"], ",")
	if scheme, token, _ := strings.Cut(header, " "); strings.EqualFold(scheme, "bearer") {
		return token, true
	}
	return header, false
}
