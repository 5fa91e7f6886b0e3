package console

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/oauth2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// fakeAccess accepts the keys key-of-NAME, and any ID token as that of ann.
type fakeAccess struct{ grpc.ClientConnInterface }

func (fakeAccess) Invoke(ctx context.Context, _ string, _, reply any, _ ...grpc.CallOption) error {
	md, _ := metadata.FromOutgoingContext(ctx)
	secret := strings.Join(md.Get("x-api-key"), "")
	name, ok := strings.CutPrefix(secret, "key-of-")
	if strings.Count(secret, ".") == 2 {
		name, ok = "ann", true
	}
	if !ok {
		return status.Error(codes.Unauthenticated, "the API key is not valid")
	}
	switch r := reply.(type) {
	case *musterv1.SignInResponse:
		r.Name = name
	case *musterv1.WhoAmIResponse:
		r.Name = name
	}
	return nil
}

// cluster is the servers a and b. Their API responds with the path and the credentials that it gets.
type cluster struct {
	t        *testing.T
	elapsed  atomic.Int64
	consoles map[string]*Console
	handlers map[string]http.Handler
}

func newCluster(t *testing.T, provider func() *musterv1.GetIdentityProviderResponse) *cluster {
	t.Helper()
	c := &cluster{t: t, consoles: map[string]*Console{}, handlers: map[string]http.Handler{}}
	ask := func(ctx context.Context, server string, req *musterv1.ConsoleSessionRequest) (*musterv1.ConsoleSessionResponse, error) {
		if peer := c.consoles[server]; peer != nil {
			return peer.Session(ctx, req)
		}
		return nil, errors.New("unreachable")
	}
	api := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_ = json.NewEncoder(w).Encode(fields{"path": r.URL.EscapedPath(), "secret": r.Header.Get("X-Api-Key") + r.Header.Get("Authorization")})
	})
	for _, id := range []string{"a", "b"} {
		c.consoles[id] = New(Config{ServerID: id, AskPeer: ask, Provider: provider, Now: c.now})
		c.handlers[id] = c.consoles[id].Handler(fakeAccess{}, api)
	}
	return c
}

func (c *cluster) now() time.Time          { return time.Unix(1e9, c.elapsed.Load()) }
func (c *cluster) advance(d time.Duration) { c.elapsed.Add(int64(d)) }

type response struct {
	*httptest.ResponseRecorder
	json map[string]string
}

// send sends a request such as "POST auth/link", with headers as `Name: value`.
func (c *cluster) send(server, request, body string, headers ...string) response {
	method, path, _ := strings.Cut(request, " ")
	r := httptest.NewRequestWithContext(c.t.Context(), method, "https://muster.test:7443/console/"+path, strings.NewReader(body))
	r.Header.Set("Origin", "https://muster.test:7443")
	for _, h := range headers {
		name, value, _ := strings.Cut(h, ": ")
		r.Header.Set(name, value)
	}
	resp := response{ResponseRecorder: httptest.NewRecorder()}
	c.handlers[server].ServeHTTP(resp, r)
	_ = json.Unmarshal(resp.Body.Bytes(), &resp.json) // only its texts
	return resp
}

// signIn signs in at server a, and returns the session's cookie and token as headers.
func (c *cluster) signIn(body string) []string {
	c.t.Helper()
	resp := c.send("a", "POST auth/sign-in", body)
	if resp.Code != http.StatusOK {
		c.t.Fatalf("sign in: %d %s", resp.Code, resp.Body)
	}
	cookie, _, _ := strings.Cut(resp.Header().Get("Set-Cookie"), ";")
	return []string{"Cookie: " + cookie, tokenHeader + ": " + resp.json["token"]}
}

func (c *cluster) want(code int, server string, session []string) (secret string) {
	c.t.Helper()
	resp := c.send(server, "GET api/v1/whoami", "", session...)
	if resp.Code != code {
		c.t.Errorf("server %s after %s: %d %s, want %d", server, time.Duration(c.elapsed.Load()), resp.Code, resp.Body, code)
	}
	return resp.json["secret"]
}

const annsKey = `{"key": "key-of-ann"}`

func TestSession_NeedsItsCookieAndItsToken(t *testing.T) {
	c := newCluster(t, nil)
	ann, bob := c.signIn(annsKey), c.signIn(`{"key": "key-of-bob"}`)
	link := c.send("a", "POST auth/link", "", "X-Api-Key: key-of-ann").json["path"]
	_, linkID, _ := strings.Cut(link, "#link=")
	for _, tc := range []struct {
		name    string
		headers []string
		want    int
	}{
		{"both", ann, 200},
		{"both, and other credentials", append([]string{"X-Api-Key: key-of-bob", "Authorization: Bearer x"}, ann...), 200},
		{"only the cookie", ann[:1], 401},
		{"only the token", ann[1:], 401},
		{"the token of another session", []string{ann[0], bob[1]}, 401},
		{"a key", []string{"X-Api-Key: key-of-ann"}, 401},
		{"a link as the cookie", []string{"Cookie: muster-session-7443=" + linkID}, 401},
		{"a malformed cookie", []string{"Cookie: muster-session-7443=zz.1", ann[1]}, 401},
		{"from another site", append([]string{"Sec-Fetch-Site: cross-site"}, ann...), 403},
		{"from another port", append([]string{"Origin: https://muster.test:9443"}, ann...), 403},
	} {
		for _, server := range []string{"a", "b"} {
			resp := c.send(server, "POST api/v1/groups/a%2Fb/commit", "{}", tc.headers...)
			if resp.Code != tc.want || (tc.want == 200 && (resp.json["secret"] != "key-of-ann" || resp.json["path"] != "/v1/groups/a%2Fb/commit")) {
				t.Errorf("%s, at %s: %d %s, want %d", tc.name, server, resp.Code, resp.Body, tc.want)
			}
		}
	}
}

func TestSignIn_Refusals(t *testing.T) {
	c := newCluster(t, nil)
	session := c.signIn(annsKey)
	_, id, _ := strings.Cut(session[0], "=")
	for body, want := range map[string]int{
		`{"key": "wrong"}`:       401,
		`{}`:                     401,
		`{"link": "` + id + `"}`: 401,
		`{"code": "c"}`:          409,
		`key=key-of-ann`:         400,
		`{"key": "key-of-` + strings.Repeat("a", maxSignIn) + `"}`: 400,
	} {
		if resp := c.send("a", "POST auth/sign-in", body); resp.Code != want || resp.Header().Get("Set-Cookie") != "" {
			t.Errorf("%.40s: %d %s, want %d and no cookie", body, resp.Code, resp.Body, want)
		}
	}
	if resp := c.send("a", "POST auth/sign-in", annsKey, "Sec-Fetch-Site: same-site"); resp.Code != 403 {
		t.Errorf("a sign-in from another origin: %d", resp.Code)
	}
	if resp := c.send("a", "POST auth/link", "", session...); resp.Code != 401 {
		t.Errorf("a session prolongs itself with a link: %d", resp.Code)
	}
}

func TestSession_Ends(t *testing.T) {
	for name, end := range map[string]func(*cluster, []string){
		"at a sign-out":                   func(c *cluster, s []string) { c.send("a", "POST auth/sign-out", "", s...) },
		"at a sign-out on another server": func(c *cluster, s []string) { c.send("b", "POST auth/sign-out", "", s...) },
		"with time":                       func(c *cluster, _ []string) { c.advance(time.Second) },
		"when its key has too many": func(c *cluster, _ []string) {
			bob := c.signIn(`{"key": "key-of-bob"}`)
			for range sessionsPerName {
				c.signIn(annsKey)
			}
			c.want(200, "b", bob)
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, nil)
			session := c.signIn(annsKey)
			c.advance(sessionLifetime - time.Second)
			c.want(200, "b", session)
			end(c, session)
			c.want(401, "b", session)
		})
	}
}

func TestSession_OutlastsAnOutageOfItsServer(t *testing.T) {
	c := newCluster(t, nil)
	session, a := c.signIn(annsKey), c.consoles["a"]
	delete(c.consoles, "a")
	c.want(503, "b", session)
	c.consoles["a"] = a
	c.want(200, "b", session)
}

func TestLink_WorksOnceWithinAnHour(t *testing.T) {
	c := newCluster(t, nil)
	newLink := func() string {
		_, link, _ := strings.Cut(c.send("a", "POST auth/link", "", "X-Api-Key: key-of-ann").json["path"], "#link=")
		return `{"link": "` + link + `"}`
	}
	used, late := newLink(), newLink()
	if secret := c.want(200, "a", c.signIn(used)); secret != "key-of-ann" {
		t.Errorf("the session has the secret %q", secret)
	}
	if resp := c.send("a", "POST auth/sign-in", used); resp.Code != 401 {
		t.Errorf("a used link: %d", resp.Code)
	}
	c.advance(time.Hour)
	if resp := c.send("a", "POST auth/sign-in", late); resp.Code != 401 {
		t.Errorf("an expired link: %d", resp.Code)
	}
}

func TestProvider_RenewsTheIDToken(t *testing.T) {
	var (
		c         *cluster
		issuer    string
		challenge atomic.Value
		issued    atomic.Int64
		read      atomic.Int64 // discovery documents
		failure   atomic.Int64 // an HTTP status
	)
	provider := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		valid := r.FormValue("refresh_token") == fmt.Sprint("refresh-", issued.Load()) ||
			(r.FormValue("code") == "the-code" && oauth2.S256ChallengeFromVerifier(r.FormValue("code_verifier")) == challenge.Load())
		switch {
		case r.URL.Path != "/token":
			read.Add(1)
			_ = json.NewEncoder(w).Encode(fields{"issuer": issuer, "authorization_endpoint": issuer + "/auth", "token_endpoint": issuer + "/token"})
		case failure.Load() != 0 || !valid:
			w.WriteHeader(max(400, int(failure.Load())))
			_ = json.NewEncoder(w).Encode(fields{"error": "invalid_grant"})
		default:
			n, claims := issued.Add(1), fmt.Appendf(nil, `{"exp": %d}`, c.now().Add(5*time.Minute).Unix())
			_ = json.NewEncoder(w).Encode(fields{
				"access_token": "unused", "refresh_token": fmt.Sprint("refresh-", n), "id_token": fmt.Sprint(n, ".", base64.RawURLEncoding.EncodeToString(claims), ".s"),
			})
		}
	}))
	defer provider.Close()
	issuer = provider.URL
	c = newCluster(t, func() *musterv1.GetIdentityProviderResponse {
		return &musterv1.GetIdentityProviderResponse{Issuer: issuer, ClientId: "muster"}
	})
	begun := c.send("b", "POST auth/provider", "").json
	page, err := url.Parse(begun["url"])
	if err != nil || page.Query().Get("redirect_uri") != "https://muster.test:7443/console/callback" || page.Query().Get("state") != begun["state"] {
		t.Fatalf("%v, %v", begun, err)
	}
	challenge.Store(page.Query().Get("code_challenge"))
	if resp := c.send("a", "POST auth/sign-in", `{"code": "the-code", "verifier": "another"}`); resp.Code != 401 {
		t.Errorf("a wrong verifier: %d %s", resp.Code, resp.Body)
	}
	session := c.signIn(`{"code": "the-code", "verifier": "` + begun["verifier"] + `"}`)
	wantToken := func(number string) {
		t.Helper()
		if token := c.want(200, "a", session); !strings.HasPrefix(token, number+".") {
			t.Errorf("the API gets token %s, want number %s", token, number)
		}
	}
	wantToken("1")
	if read.Load() != 2 {
		t.Errorf("two servers read the discovery document %d times", read.Load())
	}

	c.advance(time.Hour)
	var tabs sync.WaitGroup
	for range 8 { // the refresh token works only once
		tabs.Go(func() { wantToken("2") })
	}
	tabs.Wait()

	failure.Store(503)
	c.advance(5*time.Minute - 10*time.Second)
	wantToken("2")
	c.advance(time.Minute)
	c.want(503, "a", session)
	failure.Store(0)
	c.advance(renewInterval)
	wantToken("3")

	failure.Store(400)
	c.advance(5*time.Minute - 10*time.Second)
	c.want(401, "a", session)
}

func TestFiles(t *testing.T) {
	c := newCluster(t, nil)
	for _, tc := range []struct {
		path        string
		code        int
		contentType string
		has         string
	}{
		{"", 200, "text/html", "assets/app.js"},
		{"groups/edge/history", 200, "text/html", "assets/app.js"},
		{"assets/app.js", 200, "text/javascript", "licenses.txt"},
		{"assets/licenses.txt", 200, "text/plain", "@codemirror/view"},
		{"assets/missing.js", 404, "text/plain", ""},
	} {
		resp := c.send("a", "GET "+tc.path, "")
		if resp.Code != tc.code || !strings.HasPrefix(resp.Header().Get("Content-Type"), tc.contentType) || !strings.Contains(resp.Body.String(), tc.has) {
			t.Errorf("%s: %d %v", tc.path, resp.Code, resp.Header())
		}
		if csp := resp.Header().Get("Content-Security-Policy"); !strings.Contains(csp, "default-src 'none'") || strings.Contains(csp, "unsafe") {
			t.Errorf("%s has the policy %q", tc.path, csp)
		}
		if again := c.send("a", "GET "+tc.path, "", "If-None-Match: "+resp.Header().Get("ETag")); tc.code == 200 && again.Code != 304 {
			t.Errorf("%s with its ETag: %d", tc.path, again.Code)
		}
	}
}
