package behaviour

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"time"

	"golang.org/x/oauth2"
)

// Where Keycloak has browsers log in and gives tokens.
const (
	loginPath = "/realms/test/protocol/openid-connect/auth"
	tokenPath = "/realms/test/protocol/openid-connect/token"
)

// Every client of the provider has both secrets.
const clientSecret, oddSecret = "secret-of-the-shop", "a+b %41/c=:d"

// grant is what the provider promised a client: by a code or by a refresh token, each good once.
type grant struct {
	client, back, challenge, scope string
	// authenticated is the time of the login if the client has asked for it with max_age, else 0.
	authenticated int64
}

// visit has a browser ask the provider. Everybody is alice, and logged in. It returns where the provider
// sends the browser.
func (p *idp) visit(u *url.URL) (*url.URL, error) {
	answer := httptest.NewRecorder()
	p.ServeHTTP(answer, httptest.NewRequest(http.MethodGet, u.String(), nil))
	if answer.Code != http.StatusFound {
		return nil, fmt.Errorf("the provider answers %s: %d %s", u.Path, answer.Code, answer.Body)
	}
	return url.Parse(answer.Header().Get("Location"))
}

// logIn sends a browser back with a code. With the scope `refused` it says that alice may not, and with
// `timeless` it ignores max_age.
func (p *idp) logIn(w http.ResponseWriter, r *http.Request) {
	q := r.URL.Query()
	g := grant{q.Get("client_id"), q.Get("redirect_uri"), q.Get("code_challenge"), q.Get("scope"), 0}
	if q.Has("max_age") && !slices.Contains(strings.Fields(g.scope), "timeless") {
		g.authenticated = time.Now().Unix()
	}
	back, err := url.Parse(g.back)
	if err != nil || back.Host == "" || q.Get("response_type") != "code" || q.Get("code_challenge_method") != "S256" {
		http.Error(w, "bad request: "+r.URL.RawQuery, http.StatusBadRequest)
		return
	}
	to := url.Values{"state": {q.Get("state")}}
	if slices.Contains(strings.Fields(g.scope), "refused") {
		to.Set("error", "access_denied")
	} else {
		to.Set("code", p.promise(g))
	}
	back.RawQuery = to.Encode()
	http.Redirect(w, r, back.String(), http.StatusFound)
}

func (p *idp) promise(g grant) string {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.grants = append(p.grants, &g)
	return fmt.Sprintf("grant-%d", len(p.grants))
}

// redeem returns what was promised by a code, nil if it was used.
func (p *idp) redeem(code string) *grant {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i, g := range p.grants {
		if g != nil && code == fmt.Sprintf("grant-%d", i+1) {
			p.grants[i] = nil
			return g
		}
	}
	return nil
}

// giveTokens gives tokens for a code or a refresh token. With the scope `short` they are good for two
// seconds, with `once` there is no refresh token, and with `plain` a refresh gives no ID token. With `named` the ID
// token has a name that base64 and base64url encode differently.
func (p *idp) giveTokens(w http.ResponseWriter, r *http.Request) {
	client, secret, basic := r.BasicAuth()
	secret, _ = url.QueryUnescape(secret) // RFC 6749, section 2.3.1; an error leaves no secret
	if !basic {
		client, secret = r.PostFormValue("client_id"), r.PostFormValue("client_secret")
	}
	code := r.PostFormValue("code") + r.PostFormValue("refresh_token")
	g := p.redeem(code)
	switch {
	case g == nil || g.client != client || secret != clientSecret && secret != oddSecret:
		http.Error(w, `{"error":"invalid_client"}`, http.StatusUnauthorized)
		return
	case r.PostFormValue("grant_type") == "authorization_code" &&
		(g.back != r.PostFormValue("redirect_uri") || g.challenge != oauth2.S256ChallengeFromVerifier(r.PostFormValue("code_verifier"))):
		http.Error(w, `{"error":"invalid_grant"}`, http.StatusBadRequest)
		return
	}
	scopes := strings.Fields(g.scope)
	seconds := 60
	if slices.Contains(scopes, "short") {
		seconds = 2
	}
	access, err := p.token(fmt.Sprintf("sub=alice typ=access exp=%d", seconds))
	claims := fmt.Sprintf("sub=alice aud=%s iat=0 exp=%d", client, seconds)
	if g.authenticated != 0 {
		claims += fmt.Sprintf(" auth_time=%d", g.authenticated-time.Now().Unix())
	}
	if slices.Contains(scopes, "named") {
		claims += " name=~~~~~~??????"
	}
	id, err2 := p.token(claims)
	if err != nil || err2 != nil {
		http.Error(w, "no token", http.StatusInternalServerError)
		return
	}
	tokens := map[string]any{"access_token": access, "id_token": id, "expires_in": seconds, "token_type": "Bearer"}
	if !slices.Contains(scopes, "once") {
		tokens["refresh_token"] = p.promise(*g)
	}
	if slices.Contains(scopes, "plain") && r.PostFormValue("grant_type") == "refresh_token" {
		delete(tokens, "id_token")
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(tokens)
}
