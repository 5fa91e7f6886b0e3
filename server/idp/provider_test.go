package idp

import (
	"crypto/ed25519"
	"encoding/json"
	"encoding/pem"
	"errors"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
	"go.uber.org/goleak"

	"github.com/musterhq/muster/server/auth"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const roles = `
roles:
  - {members_of: [staff], role: viewer, all_groups: true}
  - {members_of: [shop], people: [bob@example.org], role: viewer, labels: {team: a}, allow: ["write:routes"]}
blocked: [eve@example.org]
`

type claims = map[string]any

// harness is a Provider and an issuer that publishes one key.
type harness struct {
	*Provider
	t       *testing.T
	issuer  *httptest.Server
	key     atomic.Value // ed25519.PrivateKey
	fetches atomic.Int64
	ahead   atomic.Int64
	head    string // of the file, without the roles
}

func newHarness(t *testing.T) *harness {
	h, dir := &harness{t: t}, t.TempDir()
	h.newKey()
	h.issuer = httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		answer := claims{"issuer": "https://" + r.Host, "jwks_uri": "https://" + r.Host + "/keys"}
		if r.URL.Path == "/keys" {
			h.fetches.Add(1)
			answer = claims{"keys": []any{claims{"kty": "unheard-of"}, jose.JSONWebKey{Key: h.key.Load().(ed25519.PrivateKey).Public()}}}
		}
		_ = json.NewEncoder(w).Encode(answer)
	}))
	t.Cleanup(h.issuer.Close)
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: h.issuer.Certificate().Raw})
	key := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: []byte("secret")})
	h.head = "client_id: muster\nissuer: " + h.issuer.URL + "\nca_file: " + write(t, filepath.Join(dir, "ca.pem"), string(key)+string(ca))
	now := func() time.Time { return time.Now().Add(time.Duration(h.ahead.Load())) }
	var err error
	if h.Provider, err = New(write(t, filepath.Join(dir, "oidc.yaml"), h.head+roles), now, slog.New(slog.DiscardHandler)); err != nil {
		t.Fatal(err)
	}
	return h
}

func write(t *testing.T, path, text string) string {
	if err := errors.Join(os.WriteFile(path+".new", []byte(text), 0o600), os.Rename(path+".new", path)); err != nil {
		t.Fatal(err)
	}
	return path
}

func (h *harness) newKey() {
	_, key, _ := ed25519.GenerateKey(nil)
	h.key.Store(key)
}

func (h *harness) token(changed claims) string {
	all := claims{"iss": h.issuer.URL, "aud": "muster", "exp": h.now().Add(time.Hour).Unix(), "email": "ann@example.org", "groups": []string{"staff"}}
	maps.Copy(all, changed)
	signer, _ := jose.NewSigner(jose.SigningKey{Algorithm: jose.EdDSA, Key: h.key.Load()}, nil)
	token, err := jwt.Signed(signer).Claims(all).Serialize()
	if err != nil {
		h.t.Fatal(err)
	}
	return token
}

func (h *harness) who(token string) string {
	id, err := h.Identify(h.t.Context(), token)
	if err != nil {
		return err.Error()
	}
	return id.Name + " (" + auth.Describe(id.Grants()...) + ")"
}

const ann = "oidc:ann@example.org (viewer of all groups)"

func TestIdentify(t *testing.T) {
	h := newHarness(t)
	parts, other := strings.Split(h.token(nil), "."), strings.Split(h.token(claims{"groups": "shop"}), ".")
	for _, c := range []struct{ what, token, want string }{
		{"a member", h.token(nil), ann},
		{"two groups", h.token(claims{"groups": []any{"shop", claims{}, "staff"}}), "(viewer of all groups; viewer+write:route of team=a)"},
		{"one group as a text", h.token(claims{"groups": "staff"}), ann},
		{"by name", h.token(claims{"email": "bob@example.org", "email_verified": true, "groups": nil}), "(viewer+write:route of team=a)"},
		{"no role", h.token(claims{"groups": []string{"Staff"}}), "()"},
		{"blocked", h.token(claims{"email": "eve@example.org"}), "()"},
		{"unverified", h.token(claims{"email_verified": false}), "not verified"},
		{"no name", h.token(claims{"email": nil}), "name is missing"},
		{"two lines as a name", h.token(claims{"email": "a\nb"}), "control character"},
		{"expired", h.token(claims{"exp": h.now().Unix() - 1}), "has expired"},
		{"no end", h.token(claims{"exp": 0}), "has expired"},
		{"another client", h.token(claims{"aud": "wiki"}), "not valid"},
		{"another issuer", h.token(claims{"iss": h.issuer.URL + "/other"}), "not valid"},
		{"changed claims", parts[0] + "." + other[1] + "." + parts[2], "not valid"},
		{"alg none", "eyJhbGciOiJub25lIn0." + parts[1] + ".", "not valid"},
		{"too long", h.token(claims{"x": strings.Repeat("x", maxToken)}), "longer than"},
	} {
		if got := h.who(c.token); !strings.Contains(got, c.want) {
			t.Errorf("%s: %s, want %s", c.what, got, c.want)
		}
	}
	if ca := h.Client().GetCa(); strings.Contains(ca, "PRIVATE") {
		t.Errorf("anybody gets %s", ca)
	}
}

func TestIdentify_WrongTokensDoNotLoadTheProvider(t *testing.T) {
	h, began := newHarness(t), time.Now()
	var callers sync.WaitGroup
	for range 10 {
		callers.Go(func() {
			for range 10 {
				h.who("a.b.c")
			}
		})
	}
	callers.Wait()
	if n := h.fetches.Load(); n > 1+int64(time.Since(began)/keysMinAge) {
		t.Errorf("the keys were fetched %d times", n)
	}
}

func TestRun_FollowsKeysAndRoles(t *testing.T) {
	h := newHarness(t)
	var running sync.WaitGroup
	running.Go(func() { _ = h.Run(t.Context(), time.Millisecond) })
	t.Cleanup(running.Wait)
	await := func(what, token, want string) {
		t.Helper()
		for end := time.Now().Add(30 * time.Second); !strings.Contains(h.who(token), want); time.Sleep(time.Millisecond) {
			if time.Now().After(end) {
				t.Fatalf("%s: %s, want %s", what, h.who(token), want)
			}
		}
	}
	old := h.token(nil)
	await("the first key", old, ann)
	h.newKey()
	h.ahead.Add(int64(keysMaxAge))
	await("a withdrawn key", old, "not valid")
	h.newKey()
	h.ahead.Add(int64(keysMinAge))
	await("a new key", h.token(nil), ann)

	h.issuer.Close()
	h.ahead.Add(int64(keysMaxAge))
	write(t, h.path, "roles: [")
	h.who(old) // asks for the keys
	await("the provider is down and the file broken", h.token(nil), ann)
	write(t, h.path, h.head)
	await("the role is taken away", h.token(nil), "()")
}

func TestNew_RefusesWrongFiles(t *testing.T) {
	const head = "issuer: https://id.example.org\nclient_id: muster\n"
	for text, want := range map[string]string{
		"issuer: http://id.example.org":                          "not an https URL",
		"issuer: https://id.example.org":                         "client_id is missing",
		head + "role: admin":                                     "line 3: field role not found",
		head + "roles: [{role: admin, all_groups: true}]":        "roles[0]: needs members_of or people",
		head + "roles: [{people: [a], role: admin}]":             "exactly one of groups",
		head + "roles: [{people: [a], role: root, groups: [a]}]": `unknown role "root"`,
	} {
		if _, err := New(write(t, filepath.Join(t.TempDir(), "oidc.yaml"), text), time.Now, nil); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %s", text, err, want)
		}
	}
}

func TestRun_ASlowProviderDoesNotDelayTheFile(t *testing.T) {
	h, asked := newHarness(t), make(chan struct{})
	tell := sync.OnceFunc(func() { close(asked) })
	slow := httptest.NewTLSServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		tell()
		<-t.Context().Done()
	}))
	t.Cleanup(slow.Close)
	head := strings.Replace(h.head, h.issuer.URL, slow.URL, 1)
	write(t, h.path, head)
	var running sync.WaitGroup
	running.Go(func() { _ = h.Run(t.Context(), time.Millisecond) })
	t.Cleanup(running.Wait)
	<-asked
	write(t, h.path, head+roles)
	for end := time.Now().Add(requestTimeout / 2); len(h.file.Load().Blocked) == 0; time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("the file is not read while the provider is asked")
		}
	}
}

func TestRefresh_ReportsTheProvider(t *testing.T) {
	h := newHarness(t)
	var outcomes []error
	h.Report = func(_ string, err error) { outcomes = append(outcomes, err) }
	h.refresh(t.Context(), h.file.Load(), keysMaxAge)
	h.issuer.Close()
	for _, pause := range []time.Duration{keysMaxAge, 0, keysRetry} {
		h.ahead.Add(int64(pause))
		h.refresh(t.Context(), h.file.Load(), keysMaxAge)
	}
	if len(outcomes) != 3 || outcomes[0] != nil || outcomes[1] == nil || outcomes[2] == nil {
		t.Errorf("got %v, want a success and two failures", outcomes)
	}
}
