package console

import (
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strings"
	"testing"
)

func TestMount_IgnoresHeadersOfProxies(t *testing.T) {
	script := regexp.MustCompile(`src="(.*)"`)
	for _, tc := range []struct{ prefix, path, want string }{
		{"", "/", "302 Found console/"},
		{"", "/console", "302 Found console/"},
		{"", "/console/", "200 OK assets/app.js"},
		{"", "/console/groups/g/objects/credential/a%2Fb", "200 OK ../../../../assets/app.js"},
		{"", "/m/console/", "404 Not Found "},
		{"/m/", "/", "302 Found /m/console/"},
		{"/m", "/m", "302 Found /m/console/"},
		{"/m", "/m/console", "302 Found /m/console/"},
		{"/m", "/m/console/groups/g", "200 OK ../assets/app.js"},
		{"/m", "/console/audit", "200 OK assets/app.js"},
		{"/m", "/m/v1/groups", "404 Not Found "},
	} {
		r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, tc.path, nil)
		for _, name := range []string{"X-Forwarded-Prefix", "X-Forwarded-Host", "X-Original-Uri"} {
			r.Header.Set(name, "//other.test")
		}
		w := httptest.NewRecorder()
		Mount(tc.prefix, newCluster(t, nil).handlers["a"], http.NotFoundHandler()).ServeHTTP(w, r)
		got := w.Result().Status + " " + w.Header().Get("Location")
		if m := script.FindStringSubmatch(w.Body.String()); m != nil {
			got += m[1]
		}
		if got != tc.want {
			t.Errorf("%s with the prefix %q: %s, want %s", tc.path, tc.prefix, got, tc.want)
		}
	}
}

func TestCheckPrefix(t *testing.T) {
	for prefix, valid := range map[string]bool{
		"": true, "/": true, "/muster": true, "/tools/muster-1.2/": true,
		"muster": false, "//other.test": false, "/a/../b": false, `/a\b`: false, "/a%2Fb": false, "/a b": false, "/v1": false, "/console/a": false,
	} {
		if err := CheckPrefix(prefix); (err == nil) != valid {
			t.Errorf("%q: %v", prefix, err)
		}
	}
}

func TestSignIn_SetsTheCookieForAPlainRoot(t *testing.T) {
	c := newCluster(t, nil)
	for at, valid := range map[string]bool{
		"/m/console/": true, "/": true,
		"/m": false, "//other.test/": false, "@other.test/": false, "/m;Domain=test/": false, "/../": false, "/m?/": false, "/m\n/": false,
	} {
		resp := c.send("a", "POST auth/sign-in?root="+url.QueryEscape(at), annsKey)
		if cookie := resp.Header().Get("Set-Cookie"); (valid && !strings.Contains(cookie, "; Path="+at+";")) || (!valid && (resp.Code != 400 || cookie != "")) {
			t.Errorf("%q: %d with the cookie %q", at, resp.Code, cookie)
		}
	}
}

func TestSession_IsMarkedAsLostWhileItsServerIsAway(t *testing.T) {
	c := newCluster(t, nil)
	session := c.signIn(annsKey)
	for _, want := range []string{"", "true"} {
		if got := c.send("b", "GET api/v1/whoami", "", session...).Header().Get(lostHeader); got != want {
			t.Errorf("%s is %q, want %q", lostHeader, got, want)
		}
		delete(c.consoles, "a")
	}
}
