package gateway

import (
	"context"
	"encoding/json"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	oauth2v3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/oauth2/v3"
	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
)

// loginLab is a login with its provider. The provider's tokens have a length, and each refresh token works once.
type loginLab struct {
	*lab
	filter                        *loginFilter
	tokenBytes, refreshes, passed atomic.Int64
	// onRefresh, if set, runs before the provider responds to a refresh.
	onRefresh func()
}

func newLoginLab(t *testing.T) *loginLab {
	t.Helper()
	l, start := &loginLab{lab: bareLab(t)}, time.Now()
	l.tokenBytes.Store(10)
	l.gw.now = func() time.Time { return start.Add(time.Duration(l.passed.Load())) }
	var used sync.Map
	provider := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if token := r.PostFormValue("refresh_token"); token != "" {
			l.refreshes.Add(1)
			if l.onRefresh != nil {
				l.onRefresh()
			}
			if _, spent := used.LoadOrStore(token, true); spent {
				http.Error(w, `{"error":"invalid_grant"}`, http.StatusBadRequest)
				return
			}
		}
		long := strings.Repeat("x", int(l.tokenBytes.Load()))
		_ = json.NewEncoder(w).Encode(map[string]any{"access_token": "a" + long, "id_token": "i" + long, "refresh_token": newUUID() + long, "expires_in": 60})
	}))
	t.Cleanup(provider.Close)
	l.apply(append(edsCluster("id", provider.Listener.Addr().String()),
		res("secret", fromJSON(&tlsv3.Secret{}, `{"name": "secret", "genericSecret": {"secret": {"inlineString": "sesame"}}}`)))...)
	var err error
	if l.filter, err = newLoginFilter(fromJSON(&oauth2v3.OAuth2Config{}, `{
		"tokenEndpoint": {"uri": "http://id.test/token", "cluster": "id", "timeout": "600s"}, "authorizationEndpoint": "http://id.test/auth",
		"credentials": {"clientId": "shop", "tokenSecret": {"name": "secret"}, "hmacSecret": {"name": "secret"}, "cookieNames": {"bearerToken": "access",
			"oauthHmac": "session", "oauthExpires": "expires", "idToken": "id", "refreshToken": "refresh", "oauthNonce": "state", "codeVerifier": "verifier"}},
		"redirectUri": "https://shop.test/back", "redirectPathMatcher": {"path": {"exact": "/back"}}, "signoutPath": {"path": {"exact": "/out"}},
		"useRefreshToken": true}`)); err != nil {
		t.Fatal(err)
	}
	return l
}

// cookieJar has the cookies of a browser.
type cookieJar map[string]string

func (j cookieJar) request(target string) *http.Request {
	r := httptest.NewRequest(http.MethodGet, target, nil)
	for name, value := range j {
		r.Header.Add("Cookie", name+"="+value)
	}
	return r
}

// send passes a request through the filter, and returns the reply, or nil if the request goes on. Like Chromium, the jar drops
// cookies above 4,096 bytes.
func (l *loginLab) send(jar cookieJar, r *http.Request) *reply {
	x := &exchange{
		vhost: &virtualHost{},
		in:    r, gw: l.gw, table: l.gw.table.Load(), on: &listenerServer{upgrades: l.Context()},
		scheme: "https", host: "shop.test", path: r.URL.Path, query: r.URL.RawQuery,
	}
	filter, header := l.filter.begin(nil), http.Header{}
	reply := filter.request(x)
	if reply != nil {
		maps.Copy(header, reply.header)
	}
	filter.response(x, header)
	for _, c := range (&http.Response{Header: header}).Cookies() {
		if c.Value == "deleted" {
			delete(jar, c.Name)
		} else if len(c.Name)+len(c.Value) <= 4096 {
			jar[c.Name] = c.Value
		}
	}
	return reply
}

// logIn returns the reply to the callback.
func (l *loginLab) logIn(jar cookieJar) *reply {
	l.Helper()
	to, err := url.Parse(l.send(jar, jar.request("/page")).header.Get("Location"))
	if err != nil {
		l.Fatal(err)
	}
	return l.send(jar, jar.request("/back?code=c&state="+to.Query().Get("state")))
}

func TestLogin_SplitsLargeCookies(t *testing.T) {
	l, jar := newLoginLab(t), cookieJar{"theme": "dark"}
	wantSession := func(tokenBytes int, cookies string) {
		t.Helper()
		r, long := jar.request("/page"), strings.Repeat("x", tokenBytes)
		if reply := l.send(jar, r); reply != nil {
			t.Fatalf("tokens of %d bytes get %d", tokenBytes, reply.status)
		}
		if got := r.Header.Get("Cookie"); got != "theme=dark; access=a"+long+"; id=i"+long {
			t.Errorf("the application gets %s", strings.ReplaceAll(got, long, "..."))
		}
		if got := strings.Join(slices.Sorted(maps.Keys(jar)), " "); got != cookies {
			t.Errorf("with tokens of %d bytes the browser has %s, want %s", tokenBytes, got, cookies)
		}
	}
	refreshed := func(tokenBytes int, cookies string) {
		t.Helper()
		l.tokenBytes.Store(int64(tokenBytes))
		l.passed.Add(int64(time.Minute))
		wantSession(tokenBytes, cookies)
		wantSession(tokenBytes, cookies)
	}
	const three = "access access.2 access.3 expires id id.2 id.3 refresh refresh.2 refresh.3 session theme"
	l.tokenBytes.Store(8000)
	l.logIn(jar)
	wantSession(8000, three)
	refreshed(4000, "access access.2 expires id id.2 refresh refresh.2 session theme")
	refreshed(3000, "access expires id refresh session theme") // Envoy can read these
	jar["id.2"], jar["id.7"] = "stale", "stale"                // Envoy does not delete pieces
	wantSession(3000, "access expires id id.2 id.7 refresh session theme")
	refreshed(8000, three)
	l.send(jar, jar.request("/out"))
	if len(jar) != 1 {
		t.Errorf("after the logout the browser has %q", slices.Sorted(maps.Keys(jar)))
	}

	l.tokenBytes.Store(maxSessionBytes / 3)
	if reply := l.logIn(jar); reply.status != http.StatusUnauthorized || jar["access"] != "" {
		t.Errorf("too large tokens get %d", reply.status)
	}
	if failing := l.gw.plugins.FailingDependencies(); len(failing) != 1 || !strings.Contains(failing[0].GetCause(), "fewer claims") {
		t.Errorf("failing dependencies: %v", failing)
	}
}

func TestCookieList_JoinsTheLargestValue(t *testing.T) {
	value := sessionKey("k").encrypt(strings.Repeat("x", maxSessionBytes))
	cookies := splitCookie("id", value)
	cookies.join("id")
	if len(cookies) != 1 || cookies.get("id") != value {
		t.Errorf("%d cookies remain, and the value has %d of %d bytes", len(cookies), len(cookies.get("id")), len(value))
	}
}

func TestLogin_RequestsShareARefreshThatOutlivesTheFirst(t *testing.T) {
	l, jar := newLoginLab(t), cookieJar{}
	l.logIn(jar)
	l.passed.Add(int64(time.Minute))
	first, leave := context.WithCancel(t.Context())
	var others sync.WaitGroup
	l.onRefresh = sync.OnceFunc(func() {
		leave()
		for range 5 {
			others.Go(func() {
				own := maps.Clone(jar)
				if reply := l.send(own, own.request("/page")); reply != nil || own["refresh"] == jar["refresh"] {
					t.Errorf("a parallel request got %v, or no new cookies", reply)
				}
			})
		}
	})
	l.send(maps.Clone(jar), jar.request("/page").WithContext(first))
	others.Wait()
	if l.refreshes.Load() != 1 {
		t.Errorf("the token was redeemed %d times", l.refreshes.Load())
	}
	l.passed.Add(int64(refreshReuse))
	if l.send(jar, jar.request("/page")) == nil {
		t.Error("the old token still works")
	}
}

func TestLogin_JoinsALogoutURLWithAQuery(t *testing.T) {
	l := newLoginLab(t)
	l.filter.EndSessionEndpoint = "https://id.test/out?p=a"
	if got := l.send(cookieJar{}, cookieJar{}.request("/out")).header.Get("Location"); !strings.HasPrefix(got, "https://id.test/out?p=a&id_token_hint=") {
		t.Errorf("the logout leads to %s", got)
	}
}
