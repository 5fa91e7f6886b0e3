package discovery

import (
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/musterhq/muster/internal/names"
	"github.com/musterhq/muster/internal/openid"
)

func TestHosts_Allows(t *testing.T) {
	hosts := Hosts{"ID.example.com", "*.okta.test", "http://keycloak:8080", "[::1]:8443"}
	if err := hosts.Check(); err != nil {
		t.Fatal(err)
	}
	for at, want := range map[string]bool{
		"https://id.example.com/x":            true,
		"https://Id.Example.com:443/x":        true,
		"https://a.b.okta.test/":              true,
		"http://keycloak:8080/realms/r":       true,
		"https://[::1]:8443/":                 true,
		"http://id.example.com/":              false,
		"https://id.example.com:8443/":        false,
		"https://id.example.com.other.test/":  false,
		"https://id.example.com@other.test/":  false,
		"https://okta.test/":                  false,
		"https://notokta.test/":               false,
		"https://[::1%25a.okta.test]/":        false,
		"https://other.test/?id.example.com/": false,
		"http://keycloak/":                    false,
		"":                                    false,
	} {
		if got := hosts.Allows(at); got != want {
			t.Errorf("%q: %v, want %v", at, got, want)
		}
	}
	for _, entry := range []string{"", "*", "a.*.test", "https://id.test/realms", "ftp://id.test", "user@id.test"} {
		if (Hosts{entry}).Check() == nil {
			t.Errorf("%q is accepted", entry)
		}
	}
}

func TestRead(t *testing.T) {
	const document = `{"issuer":"https://id.test","jwks_uri":"https://id.test/keys"}`
	var unlistedCalls atomic.Int64
	unlisted := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { unlistedCalls.Add(1) }))
	defer unlisted.Close()
	untrusted := httptest.NewUnstartedServer(http.NotFoundHandler())
	untrusted.Config.ErrorLog = log.New(io.Discard, "", 0)
	untrusted.StartTLS()
	defer untrusted.Close()
	mux := http.NewServeMux()
	for path, body := range map[string]string{
		"/good":      `{"scopes_supported": ["openid"], ` + document[1:],
		"/large":     strings.Repeat(" ", maxDocument) + document,
		"/page":      "<html>private</html>",
		"/no-keys":   `{"issuer": "https://id.test"}`,
		"/reference": `{"token_endpoint": "$env://private", ` + document[1:],
	} {
		mux.HandleFunc(path, func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, body) })
	}
	mux.HandleFunc("/down", func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "private", http.StatusServiceUnavailable) })
	for path, to := range map[string]string{"/moved": "/good", "/loop": "/loop", "/away": unlisted.URL} {
		mux.Handle(path, http.RedirectHandler(to, http.StatusFound))
	}
	listed := httptest.NewServer(mux)
	defer listed.Close()
	want := map[string]string{
		listed.URL + "/good":        document,
		listed.URL + "/moved":       document,
		listed.URL + "/large":       "larger than",
		listed.URL + "/page":        "not a JSON object",
		listed.URL + "/no-keys":     "no valid URL in jwks_uri",
		listed.URL + "/reference":   "no valid URL in token_endpoint",
		listed.URL + "/down":        "temporarily unavailable: status 503",
		listed.URL + "/missing":     "refused with status 404",
		listed.URL + "/loop":        "redirects",
		listed.URL + "/away":        "discovery_hosts",
		unlisted.URL:                "discovery_hosts",
		untrusted.URL + "/?private": "certificate",
	}
	var urls []string
	for at := range want {
		urls = append(urls, at)
	}
	results := Hosts{listed.URL, untrusted.URL}.Read(t.Context(), new(names.Resolver), urls)
	for at, part := range want {
		got := results[at].Summary
		if err := results[at].Err; err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, part) || strings.Contains(got, "private") {
			t.Errorf("%s: %s, want %s", at, got, part)
		}
	}
	if n := unlistedCalls.Load(); n > 0 {
		t.Errorf("a host that is not listed got %d requests", n)
	}
}

func TestHint_SaysWhatIsWrongWithAListedHost(t *testing.T) {
	hosts := Hosts{"chat.example.com", "127.0.0.1:8000", "http://plain.example.com"}
	for address, want := range map[string]string{
		"http://chat.example.com/hidden":       "list it as http://",
		"http://127.0.0.1:8000/hidden":         "list it as http://",
		"https://chat.example.com:8443/hidden": "this port",
		"https://plain.example.com/hidden":     "this scheme",
		"https://other.example.com/hidden":     "",
	} {
		if got := hosts.Hint(address); !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Errorf("%s: %q, want %q", address, got, want)
		}
	}
}

func TestHostEntry_AllowsOnlyTheOrigin(t *testing.T) {
	for address, want := range map[string]string{
		"https://id.example.com/realms/r?x=1": "id.example.com",
		"https://ann:pw@id.example.com:8443/": "id.example.com:8443",
		"http://keycloak:8080/realms/r":       "http://keycloak:8080",
		"https://*.example.com/":              "HOST",
		"https://a$(b).example.com/":          "HOST",
	} {
		got := openid.HostEntry(address)
		if got != want || (got != "HOST" && !(Hosts{got}).Allows(address)) {
			t.Errorf("HostEntry(%q) = %q, want %q", address, got, want)
		}
	}
}
