package behaviour

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
)

// keysPath is where Keycloak has the keys of a realm.
const keysPath = "/realms/test/protocol/openid-connect/certs"

// idp is an identity provider: it signs tokens, publishes its key, and logs browsers in and out. It must not be kinder than
// Keycloak: checkContract runs against both.
type idp struct {
	key *ecdsa.PrivateKey
	rsa func() (*rsa.PrivateKey, error) // made when it is first used

	mu       sync.Mutex       // held during a request
	grants   map[string]grant // by code or refresh token
	sessions map[string]int64 // the time of the password in Unix seconds, by ID
}

func newIDP() (*idp, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	return &idp{
		key: key, rsa: sync.OnceValues(func() (*rsa.PrivateKey, error) { return rsa.GenerateKey(rand.Reader, 2048) }),
		grants: map[string]grant{}, sessions: map[string]int64{},
	}, err
}

// ServeHTTP serves the keys, logins, logouts and tokens.
func (p *idp) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if err := r.ParseForm(); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	switch r.URL.Path {
	case keysPath:
		p.serveKeys(w)
	case loginPath:
		p.logIn(w, r)
	case logoutPath:
		p.logOut(w, r)
	case tokenPath:
		p.giveTokens(w, r)
	default:
		http.NotFound(w, r)
	}
}

func (p *idp) serveKeys(w http.ResponseWriter) {
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{Key: &p.key.PublicKey, KeyID: "1", Algorithm: "ES256", Use: "sig"}}})
}

// token signs a token with claims that are written `NAME=VALUE NAME=VALUE`. exp, nbf, iat and auth_time are in
// seconds from now; exp is 60 unless given, and `exp=` leaves it out. `secret` is no claim: the
// token is signed with it by HS256. Nor is `rsa`, which has it signed by RS256.
func (p *idp) token(text string) (string, error) {
	claims := map[string]any{"exp": time.Now().Unix() + 60}
	signing := jose.SigningKey{Algorithm: jose.ES256, Key: jose.JSONWebKey{Key: p.key, KeyID: "1"}}
	for _, word := range strings.Fields(text) {
		name, value, found := strings.Cut(word, "=")
		seconds, err := strconv.ParseInt(value, 10, 64)
		switch {
		case !found:
			return "", fmt.Errorf("claim %q has no value", word)
		case name == "secret":
			signing = jose.SigningKey{Algorithm: jose.HS256, Key: []byte(value)}
		case name == "rsa":
			key, err := p.rsa()
			if err != nil {
				return "", err
			}
			signing = jose.SigningKey{Algorithm: jose.RS256, Key: key}
		case value == "":
			delete(claims, name)
		case name == "exp" || name == "nbf" || name == "iat" || name == "auth_time":
			if err != nil {
				return "", err
			}
			claims[name] = time.Now().Unix() + seconds
		default:
			claims[name] = value
		}
	}
	signer, err := jose.NewSigner(signing, (&jose.SignerOptions{}).WithType("JWT"))
	if err != nil {
		return "", err
	}
	return jwt.Signed(signer).Claims(claims).Serialize()
}

// withTokens replaces the tokens in what a step sends.
func (w *World) withTokens(text string) (string, error) {
	if !strings.Contains(text, "$jwt(") && text != "$run" {
		return text, nil
	}
	return w.Expand(text)
}
