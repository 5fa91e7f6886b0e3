package e2e

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"
)

func signedToken(secret string, expires time.Time) string {
	encoded := base64.RawURLEncoding.EncodeToString
	input := encoded([]byte(`{"alg":"HS256"}`)) + "." + encoded(fmt.Appendf(nil, `{"key":"k","exp":%d}`, expires.Unix()))
	mac := hmac.New(sha256.New, []byte(secret))
	mac.Write([]byte(input))
	return input + "." + encoded(mac.Sum(nil))
}

// Envoy keeps its memory of tokens while only consumers change.
func TestBehaviour_RememberedTokensEnd(t *testing.T) {
	t.Parallel()
	const group, secret = "tokens", "sesame-sesame-sesame-sesame-sesame"
	s := newSiteHere(t)
	s.group(t, group)
	g := &testGroup{site: s, id: group, planes: s.planes(t, group)}
	// bob keeps the scripts in place when ann is deleted.
	apply := func(ann string) {
		t.Helper()
		if err := g.apply(t.Context(), `routes: [{id: r, uri: /r, plugins: {jwt-auth: {}, mocking: {response_example: passed}}}]
consumers: [{username: bob, plugins: {jwt-auth: {key: b, secret: `+secret+`}}}, {username: ann, plugins: {`+ann+`}}]`); err != nil {
			t.Fatal(err)
		}
	}
	expect := func(when, token string, want int) {
		t.Helper()
		for _, p := range g.planes {
			for range 8 { // new connections, which reach each worker
				if got, _, err := p.get(t.Context(), "any.test/r", "Authorization", "Bearer "+token); err != nil || got != want {
					t.Fatalf("%s, %s: status %d, %v; want %d", p.name, when, got, err, want)
				}
			}
		}
	}
	const valid = "key: k, secret: " + secret
	lasting := signedToken(secret, time.Now().Add(time.Hour))
	for _, changed := range []string{"jwt-auth: {" + valid + "x}", "jwt-auth: {key: other, secret: " + secret + "}", ""} {
		apply("jwt-auth: {" + valid + "}")
		expect("before "+changed, lasting, http.StatusOK)
		apply(changed)
		expect("after "+changed, lasting, http.StatusUnauthorized)
	}
	expired := signedToken(secret, time.Now().Add(-time.Minute))
	apply("jwt-auth: {lifetime_grace_period: 3600, " + valid + "}")
	expect("in the grace period", expired, http.StatusOK)
	apply("jwt-auth: {" + valid + "}")
	expect("without the grace period", expired, http.StatusUnauthorized)

	ends := time.Now().Add(5 * time.Second).Truncate(time.Second)
	expect("before its expiry", signedToken(secret, ends), http.StatusOK)
	time.Sleep(time.Until(ends) + 50*time.Millisecond) // the clock that Lua reads may lag by a tick
	expect("at its expiry", signedToken(secret, ends), http.StatusUnauthorized)

	for _, p := range g.planes {
		if p.envoy == nil {
			continue
		}
		dump, err := p.envoy.Get(t.Context(), "/config_dump?resource=dynamic_route_configs")
		if n := strings.Count(string(dump), "local function recall"); err != nil || n != 2 {
			t.Errorf("%s has %d scripts with a memory, want 2; %v", p.name, n, err)
		}
		if n, err := p.envoy.Sum(t.Context(), `lua\..*errors$`); err != nil || n != 0 {
			t.Errorf("%s counts %d errors of scripts; %v", p.name, n, err)
		}
	}
}
