package server

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/cookiejar"
	"strings"
	"testing"
)

// consoleSession returns a function that sends requests below /console/ as a browser that has signed in at w.
// Like a browser, it follows redirects.
func consoleSession(w *web, key string) func(method, path, body string) (int, string) {
	w.t.Helper()
	w.client.Jar, _ = cookiejar.New(nil) // cannot fail without options
	var session struct{ Token string }
	send := func(method, path, body string) (int, string) {
		w.t.Helper()
		req, err := http.NewRequestWithContext(w.t.Context(), method, w.base+"/console/"+path, strings.NewReader(body))
		if err != nil {
			w.t.Fatal(err)
		}
		req.Header.Set("X-Console-Token", session.Token)
		resp, err := w.client.Do(req)
		if err != nil {
			w.t.Fatal(err)
		}
		defer resp.Body.Close()
		text, _ := io.ReadAll(resp.Body) // the callers check it
		return resp.StatusCode, string(text)
	}
	if code, body := send(http.MethodPost, "auth/sign-in", `{"key":"`+key+`"}`); code != http.StatusOK || json.Unmarshal([]byte(body), &session) != nil {
		w.t.Fatalf("sign in: %d %s", code, body)
	}
	return send
}

func TestConsole_OddPathsDeleteNothingElse(t *testing.T) {
	t.Parallel()
	w := newWeb(start(t, testConfig(t)))
	w.group("data-planes")
	send := consoleSession(w, testKey)
	for path, want := range map[string]int{
		"api/v1/groups/data-planes/data-planes/..": http.StatusNotFound,
		"api/v1/groups//data-planes":               http.StatusBadRequest,
	} {
		code, body := send(http.MethodDelete, path, "")
		if _, found := w.srv.State().Group("data-planes"); !found || code != want {
			t.Fatalf("%s: %d %s; the group exists: %t", path, code, body, found)
		}
	}
}

func TestConsole_TheRootOfTheAdminPortLeadsToIt(t *testing.T) {
	t.Parallel()
	w := newWeb(start(t, testConfig(t)))
	for path, want := range map[string]string{"/": "200 /console/", "/other": "404 /other"} {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, w.base+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		resp, err := w.client.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		_ = resp.Body.Close()
		if got := resp.Status[:4] + resp.Request.URL.Path; got != want {
			t.Errorf("GET %s ends with %s, want %s", path, got, want)
		}
	}
}
