package behaviour

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"golang.org/x/oauth2"
)

// Every client of the provider has both secrets, except publicClient, for which any secret is ignored.
const (
	clientSecret, oddSecret = "secret-of-the-shop", "a+b %41/c=:d"
	publicClient            = "public"
)

// The tokens of shortClient, and those with the scope `short`, are good for shortLifetime.
const shortClient, shortLifetime = "short", 2 * time.Second

// The values of grant_type.
const codeGrant, refreshGrant = "authorization_code", "refresh_token"

// grant is what the provider promised a client: by a code or by a refresh token, each good once.
type grant struct {
	kind, client, back, challenge, scope, session string
	withAuthTime                                  bool
	issued                                        time.Time
}

func (g grant) has(scope string) bool { return slices.Contains(strings.Fields(g.scope), scope) }

func (p *idp) promise(g grant) string {
	code := rand.Text()
	g.issued = time.Now()
	p.grants[code] = g
	return code
}

// giveTokens gives tokens for a code or a refresh token.
func (p *idp) giveTokens(w http.ResponseWriter, r *http.Request) {
	client, secret, basic := r.BasicAuth()
	secret, _ = url.QueryUnescape(secret) // RFC 6749, section 2.3.1; an error leaves no secret
	if !basic {
		client, secret = r.PostFormValue("client_id"), r.PostFormValue("client_secret")
	}
	if client != publicClient && secret != clientSecret && secret != oddSecret {
		http.Error(w, `{"error":"unauthorized_client"}`, http.StatusUnauthorized)
		return
	}
	code := r.PostFormValue("code") + r.PostFormValue("refresh_token")
	g := p.grants[code]
	delete(p.grants, code)
	_, loggedIn := p.sessions[g.session]
	sameLogin := g.back == r.PostFormValue("redirect_uri") && g.challenge == oauth2.S256ChallengeFromVerifier(r.PostFormValue("code_verifier"))
	if !loggedIn || g.client != client || g.kind != r.PostFormValue("grant_type") || (g.kind == codeGrant && !sameLogin) {
		http.Error(w, `{"error":"invalid_grant"}`, http.StatusBadRequest)
		return
	}
	tokens, err := p.tokensFor(g)
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(tokens)
}

// tokensFor returns the response to a valid grant. Scopes make it that of other providers than Keycloak:
//
//	once      has no refresh token
//	plain     has no ID token at a refresh after more than shortLifetime
//	lasting   has an access token that outlives the ID token
//	aged      has an ID token that data planes accept for only shortLifetime more, with their 60 seconds for clock skew
//	named     has a name in the ID token that base64 and base64url encode differently
//	timeless  has no auth_time in spite of max_age
func (p *idp) tokensFor(g grant) (map[string]any, error) {
	seconds := 60
	if g.client == shortClient || g.has("short") {
		seconds = int(shortLifetime.Seconds())
	}
	claims := fmt.Sprintf("sub=alice aud=%s sid=%s iat=0 exp=%d", g.client, g.session, seconds)
	if g.has("aged") {
		claims += fmt.Sprintf(" exp=%d", int(shortLifetime.Seconds())-60)
	}
	if g.withAuthTime {
		claims += fmt.Sprintf(" auth_time=%d", p.sessions[g.session]-time.Now().Unix())
	}
	if g.has("named") {
		claims += " name=~~~~~~??????"
	}
	if g.has("lasting") {
		seconds = 60
	}
	id, idErr := p.token(claims)
	access, accessErr := p.token(fmt.Sprintf("sub=alice typ=access exp=%d", seconds))
	tokens := map[string]any{"access_token": access, "id_token": id, "expires_in": seconds, "token_type": "Bearer"}
	if g.has("plain") && g.kind == refreshGrant && time.Since(g.issued) > shortLifetime {
		delete(tokens, "id_token")
	}
	if !g.has("once") {
		g.kind = refreshGrant
		tokens["refresh_token"] = p.promise(g)
	}
	return tokens, errors.Join(idErr, accessErr)
}
