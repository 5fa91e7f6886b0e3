package idp

import (
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
)

func TestCheckURL(t *testing.T) {
	for url, ok := range map[string]bool{
		"https://id.example.org": true, "http://localhost:1": true, "http://127.0.0.1:1": true, "http://[::1]": true,
		"http://id.example.org": false, "http://localhost.example.org": false, "http://192.0.2.1": false,
		"ftp://localhost": false, "https:///path": false, "id.example.org": false, "https://%": false,
	} {
		if err := CheckURL(url); (err == nil) != ok {
			t.Errorf("%s: %v", url, err)
		}
	}
}

type roundTripFunc func(*http.Request) (*http.Response, error)

func (f roundTripFunc) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

func TestCheckedTransport(t *testing.T) {
	client := &http.Client{Transport: checkedTransport{roundTripFunc(func(r *http.Request) (*http.Response, error) {
		w := httptest.NewRecorder()
		switch r.URL.Path {
		case "/downgrade":
			http.Redirect(w, r, "http://id.example.org/", http.StatusFound)
		case "/large":
			_, _ = io.WriteString(w, strings.Repeat("x", maxAnswer+1))
		}
		return w.Result(), nil
	})}}
	for url, ok := range map[string]bool{
		"https://id.example.org/": true, "http://id.example.org/": false,
		"https://id.example.org/downgrade": false, "https://id.example.org/large": false,
	} {
		resp, err := client.Get(url)
		if err == nil {
			_ = resp.Body.Close()
		}
		if (err == nil) != ok {
			t.Errorf("%s: %v", url, err)
		}
	}
}

func TestNew_File(t *testing.T) {
	const head = "issuer: https://id.example.org\nclient_id: muster\n"
	dir := t.TempDir()
	for name, c := range map[string]struct {
		text string
		ok   bool
	}{
		"valid":                       {head + roles, true},
		"empty second document":       {"---\n" + head + "---\n", true},
		"second document":             {head + "---\nblocked: [eve]", false},
		"invalid second document":     {head + "---\nblocked: [eve", false},
		"plaintext issuer":            {"issuer: http://id.example.org\nclient_id: muster", false},
		"invalid rule":                {head + `roles: [{people: [a], role: viewer, all_groups: true, allow: ["write"]}]`, false},
		"missing CA file":             {head + "ca_file: " + filepath.Join(dir, "none"), false},
		"CA file without certificate": {head + "ca_file: " + write(t, filepath.Join(dir, "empty"), ""), false},
	} {
		if _, err := New(write(t, filepath.Join(dir, "oidc.yaml"), c.text), time.Now, nil); (err == nil) != c.ok {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestPerson(t *testing.T) {
	h := newHarness(t)
	for name, c := range map[string]struct {
		file   string
		claims claims
		grants int // -1 for an error
	}{
		"verified":                {"", claims{"email_verified": true}, 1},
		"verified, as a string":   {"", claims{"email_verified": "true"}, 1},
		"unverified as a string":  {"", claims{"email_verified": "false"}, -1},
		"address is not the name": {"name_claim: sub", claims{"sub": "ann", "email_verified": false}, 1},
		"blocked":                 {"blocked: [ann@example.org]", nil, 0},
		"blocked with the prefix": {"blocked: [oidc:ann@example.org]", nil, 0},
		"not valid yet":           {"", claims{"nbf": h.now().Add(time.Hour).Unix()}, -1},
	} {
		f, err := readFile(write(t, h.path, h.head+"\nroles: [{members_of: [staff], role: viewer, all_groups: true}]\n"+c.file))
		if err != nil {
			t.Fatal(err)
		}
		h.file.Store(f)
		got := -1
		if id, err := h.Identify(t.Context(), h.token(c.claims)); err == nil {
			got = len(id.Grants())
		}
		if got != c.grants {
			t.Errorf("%s: %d grants, want %d", name, got, c.grants)
		}
	}
}

// Only public signing keys that the configured issuer publishes verify a token.
func TestIdentify_Keys(t *testing.T) {
	key, secret := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)), make([]byte, 32)
	signer, public := jose.SigningKey{Algorithm: jose.EdDSA, Key: key}, jose.JSONWebKey{Key: key.Public()}
	set := func(keys ...jose.JSONWebKey) any { return jose.JSONWebKeySet{Keys: keys} }
	for name, c := range map[string]struct {
		issuerPath string // in the discovery document
		keys       any
		signer     jose.SigningKey
		want       error
	}{
		"signing key":               {"", set(public), signer, nil},
		"beside a symmetric key":    {"", set(jose.JSONWebKey{Key: secret}, public), signer, nil},
		"encryption key":            {"", set(jose.JSONWebKey{Key: key.Public(), Use: "enc"}), signer, errInvalid},
		"published private key":     {"", set(jose.JSONWebKey{Key: key}), signer, errInvalid},
		"symmetric key":             {"", set(jose.JSONWebKey{Key: secret}), jose.SigningKey{Algorithm: jose.HS256, Key: secret}, errInvalid},
		"key set unavailable":       {"", nil, signer, errNoKeys},
		"no key set":                {"", claims{"error": "down"}, signer, errNoKeys},
		"another issuer's document": {"/other", set(public), signer, errNoKeys},
	} {
		t.Run(name, func(t *testing.T) {
			issuer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				var body any = claims{"issuer": "http://" + r.Host + c.issuerPath, "jwks_uri": "http://" + r.Host + "/keys"}
				if r.URL.Path == "/keys" {
					body = c.keys
				}
				if body == nil {
					panic(http.ErrAbortHandler)
				}
				_ = json.NewEncoder(w).Encode(body)
			}))
			defer issuer.Close()
			p, err := New(write(t, filepath.Join(t.TempDir(), "oidc.yaml"), "client_id: muster\nissuer: "+issuer.URL), time.Now, slog.New(slog.DiscardHandler))
			if err != nil {
				t.Fatal(err)
			}
			signer, err := jose.NewSigner(c.signer, nil)
			if err != nil {
				t.Fatal(err)
			}
			token, err := jwt.Signed(signer).Claims(claims{"iss": issuer.URL, "aud": "muster", "exp": time.Now().Add(time.Hour).Unix(), "email": "ann"}).Serialize()
			if err != nil {
				t.Fatal(err)
			}
			if _, err := p.Identify(t.Context(), token); !errors.Is(err, c.want) {
				t.Errorf("got %v, want %v", err, c.want)
			}
		})
	}
}

func TestIdentify_KeysOfThePreviousIssuer(t *testing.T) {
	h := newHarness(t)
	if _, err := h.Identify(t.Context(), h.token(nil)); err != nil {
		t.Fatal(err)
	}
	moved := *h.file.Load()
	moved.Issuer += "/moved" // its discovery fails
	h.file.Store(&moved)
	if _, err := h.Identify(t.Context(), h.token(claims{"iss": moved.Issuer})); !errors.Is(err, errNoKeys) {
		t.Errorf("got %v, want %v", err, errNoKeys)
	}
}

func TestIdentify_UntrustedProvider(t *testing.T) {
	h := newHarness(t)
	h.file.Load().ca = ""
	if _, err := h.Identify(t.Context(), h.token(nil)); !errors.Is(err, errNoKeys) {
		t.Errorf("got %v, want %v", err, errNoKeys)
	}
}
