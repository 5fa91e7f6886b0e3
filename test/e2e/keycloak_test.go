package e2e

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/sleep"
	"github.com/musterhq/muster/test/e2e/upstream"
	"github.com/musterhq/muster/test/internal/browser"
	"github.com/musterhq/muster/test/internal/keycloak"
)

// tokenLifetime is that of the access and ID tokens of logins at Keycloak.
const tokenLifetime = 3 * time.Second

// keycloakConfig is a format for a certificate, its key, the application's address and the discovery URL.
const keycloakConfig = `
ssls: [{id: shop, snis: [shop.test], cert: %q, key: %q}]
services:
- name: s
  upstream: {nodes: {%q: 1}}
  routes:
  - name: app
    uris: [/app/*]
    plugins:
      openid-connect: &login
        discovery: &discovery %q
        client_id: shop
        client_secret: "a+b %%41/c=:d"
        redirect_uri: /app/back
        logout_path: /app/out
  - {name: leave, uris: [/leave], plugins: {openid-connect: {<<: *login, logout_path: /leave, post_logout_redirect_uri: "https://shop.test/bye"}}}
  - {name: bye, uris: [/bye]}
  - name: limited
    uris: [/limited/*]
    plugins:
      openid-connect: {<<: *login, redirect_uri: /limited/back, session: {absolute_timeout: 8}, authorization_params: {max_age: 8}}
  - name: public
    uris: [/public/*]
    plugins:
      openid-connect:
        discovery: *discovery
        client_id: public
        use_pkce: true
        session: {secret: sixteen-or-more-characters}
        redirect_uri: /public/back
        logout_path: /public/out
  - name: api
    uris: [/api]
    plugins:
      openid-connect: {discovery: *discovery, bearer_only: true, use_jwks: true, client_id: api}
`

// keycloakSite has data planes in front of an application whose users log in at Keycloak.
type keycloakSite struct {
	realm  *keycloak.Realm
	app    *upstream.Backend
	planes []*plane
}

func apiClient() keycloak.Client   { return keycloak.Client{ID: "api", Secret: "secret-of-the-api"} }
func otherClient() keycloak.Client { return keycloak.Client{ID: "other", Secret: "secret-of-another"} }

func newKeycloakSite(t *testing.T) *keycloakSite {
	t.Helper()
	// No client has / as a page for after a logout.
	pages := []string{"https://shop.test/app/*", "https://shop.test/limited/*", "https://shop.test/bye", "http://shop.test/app/*", "http://localhost/app/*"}
	k := &keycloakSite{realm: keycloak.NewRealm(t, apiClient(), otherClient(),
		keycloak.Client{ID: "shop", Secret: "a+b %41/c=:d", RedirectURIs: pages, Lifetime: tokenLifetime},
		keycloak.Client{ID: "public", RedirectURIs: []string{"https://shop.test/public/*"}, Lifetime: tokenLifetime},
	)}
	leaf, err := authority.Leaf("shop.test")
	if err != nil {
		t.Fatal(err)
	}
	k.serve(t, "keycloak", func(app string) string {
		return fmt.Sprintf(keycloakConfig, leaf.CertPEM, leaf.KeyPEM, app, k.realm.Discovery)
	})
	return k
}

// serve starts the application, and data planes of a group with the configuration for its address.
func (k *keycloakSite) serve(t *testing.T, group string, config func(app string) string) {
	t.Helper()
	var err error
	if k.app, err = upstream.Start(upstream.Config{Name: "app"}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(k.app.Close)
	s := newSiteHere(t)
	s.group(t, group)
	revision, err := s.sync(t.Context(), group, config(k.app.Addr()))
	if err != nil {
		t.Fatal(err)
	}
	k.planes = s.planes(t, group)
	if err := s.wait(t.Context(), group, revision, len(k.planes)); err != nil {
		t.Fatal(err)
	}
	for _, p := range k.planes {
		if err := p.settled(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
}

// keycloakUser uses the site through one data plane.
type keycloakUser struct {
	*browser.Browser
	t   *testing.T
	app *upstream.Backend
}

// onEachPlane runs a user's visit once for each data plane.
func onEachPlane(t *testing.T, visit func(keycloakUser)) {
	k := newKeycloakSite(t)
	for _, p := range k.planes {
		t.Run(p.name, func(t *testing.T) {
			hosts := map[string]string{"shop.test:443": p.gate.HTTPS, "shop.test:80": p.gate.HTTP, "localhost:80": p.gate.HTTP}
			visit(keycloakUser{browser.Start(t, hosts), t, k.app})
		})
	}
}

// enterPassword opens a page, which must lead to a password prompt, and returns the page after the prompt.
func (u keycloakUser) enterPassword(url string) browser.Page {
	u.t.Helper()
	if page := u.Open(url); !page.AsksPassword {
		u.t.Fatalf("%s asks for no password: %+v", url, page)
	}
	return u.Submit(map[string]string{"username": keycloak.User, "password": keycloak.Password})
}

// wantApp checks that the application gave a page, and returns the access token that it got.
func (u keycloakUser) wantApp(page browser.Page, url string) string {
	u.t.Helper()
	seen := u.app.Newest()
	if page.URL != url || page.Status != http.StatusOK || !strings.HasSuffix(url, seen.Path) {
		u.t.Fatalf("want %s from the application, which last saw %s: %+v", url, seen.Path, page)
	}
	return seen.Headers["x-access-token"]
}

// pause lets the tokens expire.
func (u keycloakUser) pause() { sleep.For(u.t.Context(), tokenLifetime+time.Second) }

// checkSession logs in below a URL, has the session refreshed, and logs out after a pause.
func (u keycloakUser) checkSession(base string) {
	first := u.wantApp(u.enterPassword(base+"/page?a=1"), base+"/page?a=1")
	u.pause()
	page := u.Open(base + "/later")
	if token := u.wantApp(page, base+"/later"); first == "" || token == "" || token == first || len(page.Requests) > 1 {
		u.t.Errorf("the session was not refreshed in place: %q", page.Requests)
	}
	u.pause()
	if page := u.Open(base + "/out"); !strings.Contains(page.Text, "You are logged out") {
		u.t.Errorf("the logout gives %+v", page)
	}
	if page := u.Open(base + "/page"); !page.AsksPassword {
		u.t.Errorf("the next visit asks for no password: %+v", page)
	}
}

func TestKeycloak_LogoutAfterAPause(t *testing.T) {
	onEachPlane(t, func(u keycloakUser) {
		u.checkSession("https://shop.test/app")

		u.wantApp(u.enterPassword("https://shop.test/app/again"), "https://shop.test/app/again")
		u.pause()
		u.wantApp(u.Open("https://shop.test/leave"), "https://shop.test/bye")
		if page := u.Open("https://shop.test/app/page"); !page.AsksPassword {
			u.t.Errorf("the visit after a logout with a page asks for no password: %+v", page)
		}
	})
}

func TestKeycloak_PublicClient(t *testing.T) {
	onEachPlane(t, func(u keycloakUser) { u.checkSession("https://shop.test/public") })
}

// Some of the visits fall into the session's first second after its end, in which Keycloak must already ask for the password.
func TestKeycloak_SessionTimeout(t *testing.T) {
	onEachPlane(t, func(u keycloakUser) {
		const url = "https://shop.test/limited/page"
		page := u.enterPassword(url)
		for deadline := time.Now().Add(time.Minute); !page.AsksPassword && time.Now().Before(deadline); page = u.Open(url) {
			u.wantApp(page, url)
			sleep.For(u.t.Context(), 200*time.Millisecond)
		}
		if !page.AsksPassword || slices.ContainsFunc(page.Requests, func(at string) bool { return strings.Contains(at, "/limited/back?") }) {
			u.t.Errorf("the end of the session does not lead straight to the password: %+v", page)
		}
	})
}

func TestKeycloak_PlainHTTP(t *testing.T) {
	onEachPlane(t, func(u keycloakUser) {
		if page := u.enterPassword("http://shop.test/app/page"); page.Status != http.StatusUnauthorized || !strings.Contains(page.Text, "HTTPS") {
			u.t.Errorf("the login does not end on a page that names HTTPS: %+v", page)
		}
		u.wantApp(u.Open("http://localhost/app/page"), "http://localhost/app/page")
	})
}

func TestKeycloak_BearerTokens(t *testing.T) {
	k := newKeycloakSite(t)
	for token, want := range map[string]int{
		k.realm.Token(t, apiClient()):                           http.StatusOK,
		k.realm.Token(t, otherClient()):                         http.StatusForbidden,
		keycloak.NewRealm(t, apiClient()).Token(t, apiClient()): http.StatusUnauthorized,
	} {
		for _, p := range k.planes {
			if status, body, err := p.get(t.Context(), "shop.test/api", "Authorization", "Bearer "+token); status != want {
				t.Errorf("%s: got %d %q (%v), want %d", p.name, status, body, err, want)
			}
		}
	}
}

func TestKeycloak_Permissions(t *testing.T) {
	client := keycloak.Client{ID: "shop", Secret: "secret-of-the-shop", Resources: []keycloak.Resource{
		{Name: "orders", Path: "/by-path/orders/*", Granted: []string{"view", "GET"}, Denied: []string{"delete"}},
		{Name: "invoices", Path: "/by-path/invoices", Granted: []string{"view", "print"}, Denied: []string{"GET"}},
		{Name: "payroll", Path: "/by-path/payroll", Denied: []string{"view", "GET"}},
		{Name: "news", Path: "/news"},
	}}
	const byPath = "lazy_load_paths: true, http_method_as_scope: true"
	cases := []struct {
		path, fields string
		want         int
	}{
		{"/scope", `permissions: ["orders#view"]`, http.StatusOK},
		{"/scopes", `permissions: ["invoices#view, print"]`, http.StatusOK},
		{"/scopes-apart", `permissions: ["invoices#view", "invoices#print"]`, http.StatusOK},
		{"/resources", `permissions: ["orders#view", "invoices#print", news]`, http.StatusOK},
		{"/any-scope", `permissions: [orders]`, http.StatusOK},
		{"/any-resource", `permissions: ["#print"]`, http.StatusOK},
		{"/any-permission", `policy_enforcement_mode: PERMISSIVE`, http.StatusOK},
		{"/denied-scope", `permissions: ["orders#delete"]`, http.StatusForbidden},
		{"/denied-resource", `permissions: [payroll]`, http.StatusForbidden},
		{"/one-scope-of-two", `permissions: ["orders#view,delete"]`, http.StatusForbidden},
		{"/one-resource-of-two", `permissions: ["orders#view", "payroll#view"]`, http.StatusForbidden},
		{"/by-path/orders/7", byPath, http.StatusOK},
		{"/by-path/invoices", byPath, http.StatusForbidden},
		{"/by-path/payroll", byPath, http.StatusForbidden},
		{"/by-path/unknown", byPath, http.StatusForbidden},
	}
	k := &keycloakSite{realm: keycloak.NewRealm(t, client)}
	k.serve(t, withAgents+"keycloak", func(app string) string {
		var config strings.Builder
		fmt.Fprintf(&config, "services:\n- name: s\n  upstream: {nodes: {%q: 1}}\n  routes:\n", app)
		for _, c := range cases {
			fmt.Fprintf(&config, "  - {name: %q, uris: [%[1]q], plugins: {authz-keycloak: {discovery: %q, client_id: %s, client_secret: %s, timeout: 30000, %s}}}\n",
				c.path, k.realm.Issuer+"/.well-known/uma2-configuration", client.ID, client.Secret, c.fields)
		}
		return config.String()
	})
	token := k.realm.Token(t, client)
	for _, p := range k.planes {
		for _, c := range cases {
			if status, body, err := p.get(t.Context(), "shop.test"+c.path, "Authorization", "Bearer "+token); status != c.want {
				t.Errorf("%s, %s: got %d %q (%v), want %d", p.name, c.path, status, body, err, c.want)
			}
		}
	}
}
