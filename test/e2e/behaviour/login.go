package behaviour

import (
	"crypto/rand"
	"fmt"
	"html"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
)

// Where Keycloak has browsers log in and out, and gives tokens.
const (
	loginPath  = "/realms/test/protocol/openid-connect/auth"
	logoutPath = "/realms/test/protocol/openid-connect/logout"
	tokenPath  = "/realms/test/protocol/openid-connect/token"
)

// password is that of alice, the only user.
const password = "password-of-alice"

// redirectURIs and logoutPages are registered for every client.
func redirectURIs() []string {
	return []string{"https://shop.test/*", "http://shop.test/*", "https://one.test/*"}
}
func logoutPages() []string { return []string{"https://www.test", "https://www.test/bye"} }

func isRegistered(patterns []string, uri string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		prefix, wildcard := strings.CutSuffix(pattern, "*")
		return uri == pattern || (wildcard && strings.HasPrefix(uri, prefix))
	})
}

// sessionCookie holds the ID of a browser's session at the provider.
const sessionCookie = "provider_session"

// logIn sends a browser back with a code, after its password if it has no session that is recent enough. With the scope
// `refused` it says that alice may not.
func (p *idp) logIn(w http.ResponseWriter, r *http.Request) {
	q := r.URL.Query()
	g := grant{kind: codeGrant, client: q.Get("client_id"), back: q.Get("redirect_uri"), challenge: q.Get("code_challenge"), scope: q.Get("scope")}
	back, err := url.Parse(g.back)
	if err != nil || !isRegistered(redirectURIs(), g.back) {
		http.Error(w, "redirect_uri is not registered", http.StatusBadRequest)
		return
	}
	respond := func(name, value string) {
		back.RawQuery = url.Values{"state": {q.Get("state")}, name: {value}}.Encode()
		http.Redirect(w, r, back.String(), http.StatusFound)
	}
	if q.Get("response_type") != "code" || q.Get("code_challenge_method") != "S256" {
		respond("error", "invalid_request")
		return
	}
	now := time.Now().Unix()
	g.session = sessionOf(r)
	since, loggedIn := p.sessions[g.session]
	maxAge, err := strconv.ParseInt(q.Get("max_age"), 10, 64)
	tooOld := err == nil && now-since > maxAge
	switch {
	case r.PostFormValue("password") == password:
		if !loggedIn {
			g.session = rand.Text()
		}
		p.sessions[g.session] = now
		http.SetCookie(w, &http.Cookie{Name: sessionCookie, Value: g.session, Path: "/"})
	case !loggedIn || tooOld || q.Get("prompt") == "login":
		showForm(w, r, "password")
		return
	}
	if g.has("refused") {
		respond("error", "access_denied")
		return
	}
	g.withAuthTime = q.Has("max_age") && !g.has("timeless")
	respond("code", p.promise(g))
}

// logOut ends a session at once if a hint names it, and otherwise after a confirmation.
func (p *idp) logOut(w http.ResponseWriter, r *http.Request) {
	q := r.URL.Query()
	session, hinted, page := sessionOf(r), q.Get("id_token_hint") != "", q.Get("post_logout_redirect_uri")
	_, loggedIn := p.sessions[session]
	hint, err := p.readHint(q.Get("id_token_hint"))
	switch {
	case hinted && (err != nil || (q.Has("client_id") && q.Get("client_id") != hint.Client)):
		http.Error(w, "id_token_hint is invalid", http.StatusBadRequest)
		return
	case page != "" && !isRegistered(logoutPages(), page):
		http.Error(w, "post_logout_redirect_uri is not registered", http.StatusBadRequest)
		return
	case loggedIn && hint.Session != session && !r.PostForm.Has("confirmLogout"):
		showForm(w, r, "confirmLogout")
		return
	}
	delete(p.sessions, session)
	delete(p.sessions, hint.Session)
	if page != "" {
		http.Redirect(w, r, page, http.StatusFound)
		return
	}
	fmt.Fprint(w, "You are logged out")
}

// idTokenHint has the claims that a logout reads.
type idTokenHint struct {
	Client  string `json:"aud"`
	Session string `json:"sid"`
}

// readHint verifies an ID token, which may have expired.
func (p *idp) readHint(text string) (hint idTokenHint, err error) {
	token, err := jwt.ParseSigned(text, []jose.SignatureAlgorithm{jose.ES256})
	if err == nil {
		err = token.Claims(&p.key.PublicKey, &hint)
	}
	return hint, err
}

func sessionOf(r *http.Request) string {
	if c, err := r.Cookie(sessionCookie); err == nil {
		return c.Value
	}
	return ""
}

// showForm asks for a field, which Keycloak's form has too.
func showForm(w http.ResponseWriter, r *http.Request, field string) {
	fmt.Fprintf(w, `<form method="post" action="%s"><input name="%s"></form>`, html.EscapeString(r.URL.RequestURI()), field)
}
