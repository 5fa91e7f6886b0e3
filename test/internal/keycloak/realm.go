package keycloak

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// URLVariable is the environment variable in which tests get Server.URL.
const URLVariable = "MUSTER_E2E_KEYCLOAK"

// User and Password are those of the only user of each realm.
const User, Password = "alice", "password-of-alice"

// Client is a client of a realm. It must use PKCE, and its access tokens have its ID as an audience.
type Client struct {
	ID string
	// Secret is empty for a public client.
	Secret string
	// RedirectURIs are the registered URLs, which may end in *. LogoutPages are those for after a logout; by default they are the same.
	RedirectURIs, LogoutPages []string
	// Lifetime is that of its access and ID tokens, in whole seconds; 0 means five minutes.
	Lifetime time.Duration
	// Resources, if any, make it a resource server of Keycloak's authorization services.
	Resources []Resource
}

// Resource is one that a client protects.
type Resource struct {
	Name, Path string
	// User has the Granted scopes, and not the Denied ones. A resource without scopes is granted as a whole.
	Granted, Denied []string
}

// Realm is a realm of one test. It rotates refresh tokens, and refuses their reuse.
type Realm struct {
	// Issuer is its URL, and Discovery that of its discovery document.
	Issuer, Discovery string
}

// NewRealm creates a realm with the clients in the suite's Keycloak. Without one it skips the test.
func NewRealm(t testing.TB, clients ...Client) *Realm {
	t.Helper()
	server := os.Getenv(URLVariable)
	if server == "" {
		t.Skip("it needs Keycloak: run make keycloak")
	}
	token, err := passwordGrant(t.Context(), server+"/realms/master", Client{ID: "admin-cli"}, administrator, administrator)
	if err != nil {
		t.Fatal(err)
	}
	name := "test-" + strings.ToLower(rand.Text())
	body, err := json.Marshal(realmRepresentation(name, clients))
	if err != nil {
		t.Fatal(err)
	}
	header := http.Header{"Authorization": {"Bearer " + token}, "Content-Type": {"application/json"}}
	if _, err := call(t.Context(), http.MethodPost, server+"/admin/realms", header, string(body)); err != nil {
		t.Fatal(err)
	}
	issuer := server + "/realms/" + name
	return &Realm{Issuer: issuer, Discovery: issuer + "/.well-known/openid-configuration"}
}

// Token returns an access token of User for a client.
func (r *Realm) Token(t testing.TB, client Client) string {
	t.Helper()
	token, err := passwordGrant(t.Context(), r.Issuer, client, User, Password)
	if err != nil {
		t.Fatal(err)
	}
	return token
}

type object = map[string]any

func realmRepresentation(name string, clients []Client) object {
	var registered, users []object
	roles := object{}
	for _, c := range clients {
		attributes := object{"pkce.code.challenge.method": "S256"}
		if len(c.LogoutPages) > 0 {
			attributes["post.logout.redirect.uris"] = strings.Join(c.LogoutPages, "##")
		}
		if c.Lifetime > 0 {
			attributes["access.token.lifespan"] = strconv.Itoa(int(c.Lifetime.Seconds()))
		}
		client := object{
			"clientId": c.ID, "secret": c.Secret, "publicClient": c.Secret == "", "redirectUris": c.RedirectURIs,
			"directAccessGrantsEnabled": true, "attributes": attributes,
			"protocolMappers": []object{{
				"name": "audience", "protocol": "openid-connect", "protocolMapper": "oidc-audience-mapper",
				"config": object{"included.client.audience": c.ID, "access.token.claim": "true"},
			}},
		}
		if len(c.Resources) > 0 {
			client["serviceAccountsEnabled"], client["authorizationServicesEnabled"] = true, true
			client["authorizationSettings"] = authorizationSettings(c.Resources)
			const role = "uma_protection" // lets the client look its resources up
			roles[c.ID] = []object{{"name": role}}
			users = append(users, object{"username": "service-account-" + c.ID, "enabled": true, "serviceAccountClientId": c.ID, "clientRoles": object{c.ID: []string{role}}})
		}
		registered = append(registered, client)
	}
	// Without a name and an address, Keycloak would ask the user for them.
	user := object{
		"username": User, "enabled": true, "firstName": User, "lastName": "test", "email": User + "@example.org",
		"credentials": []object{{"type": "password", "value": Password}},
	}
	return object{"realm": name, "enabled": true, "revokeRefreshToken": true, "clients": registered, "users": append(users, user), "roles": object{"client": roles}}
}

func authorizationSettings(resources []Resource) object {
	list := func(names ...string) string { return `["` + strings.Join(names, `","`) + `"]` }
	var registered []object
	policies := []object{{"name": User, "type": "user", "config": object{"users": list(User)}}}
	for _, r := range resources {
		var scopes []object
		for _, name := range slices.Concat(r.Granted, r.Denied) {
			scopes = append(scopes, object{"name": name})
		}
		registered = append(registered, object{"name": r.Name, "uris": []string{r.Path}, "scopes": scopes})
		config := object{"resources": list(r.Name), "applyPolicies": list(User)}
		if len(scopes) == 0 {
			policies = append(policies, object{"name": r.Name, "type": "resource", "config": config})
		} else if len(r.Granted) > 0 {
			config["scopes"] = list(r.Granted...)
			policies = append(policies, object{"name": r.Name, "type": "scope", "config": config})
		}
	}
	return object{"policyEnforcementMode": "ENFORCING", "allowRemoteResourceManagement": true, "resources": registered, "policies": policies}
}

func passwordGrant(ctx context.Context, issuer string, client Client, user, password string) (string, error) {
	form := url.Values{"grant_type": {"password"}, "client_id": {client.ID}, "username": {user}, "password": {password}}
	if client.Secret != "" {
		form.Set("client_secret", client.Secret)
	}
	header := http.Header{"Content-Type": {"application/x-www-form-urlencoded"}}
	body, err := call(ctx, http.MethodPost, issuer+"/protocol/openid-connect/token", header, form.Encode())
	if err != nil {
		return "", err
	}
	var tokens struct {
		Access string `json:"access_token"`
	}
	err = json.Unmarshal(body, &tokens)
	return tokens.Access, err
}

// call returns the body of a successful response.
func call(ctx context.Context, method, target string, header http.Header, body string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, method, target, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Header, req.Close = header, true
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode >= http.StatusMultipleChoices {
		err = fmt.Errorf("%s %s: %s: %s", method, target, resp.Status, text)
	}
	return text, err
}
