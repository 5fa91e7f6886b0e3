package notify

import (
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/internal/discovery"
)

func TestPost_ErrorsQuoteNeitherTheURLNorTheResponse(t *testing.T) {
	var unwanted atomic.Int32
	unlisted := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { unwanted.Add(1) }))
	defer unlisted.Close()
	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch user, password, _ := r.BasicAuth(); {
		case r.URL.Path == "/hidden/away":
			http.Redirect(w, r, unlisted.URL+"/hidden", http.StatusTemporaryRedirect)
		case r.URL.Path == "/hidden/garbage":
			conn, _, _ := http.NewResponseController(w).Hijack()
			_, _ = io.WriteString(conn, "hidden\r\n\r\n")
			_ = conn.Close()
		case user != "ann" || password != "hidden":
			http.Error(w, "hidden", http.StatusForbidden)
		}
	})
	plain, untrusted, closed := httptest.NewServer(handler), httptest.NewUnstartedServer(handler), httptest.NewServer(handler)
	defer plain.Close()
	untrusted.Config.ErrorLog = log.New(io.Discard, "", 0)
	untrusted.StartTLS()
	defer untrusted.Close()
	closed.Close()
	noTLS := strings.Replace(plain.URL, "http", "https", 1)
	n := New(Config{Hosts: discovery.Hosts{plain.URL, untrusted.URL, closed.URL, noTLS}})
	post := func(url string) error {
		return n.post(t.Context(), &musterv1.Notifications{Url: url, Secret: NewSecret()}, &event{})
	}
	for url, want := range map[string]string{
		plain.URL + "/hidden":         "responded with 403",
		plain.URL + "/hidden/away":    "responded with 307",
		plain.URL + "/hidden/garbage": "valid HTTP response",
		untrusted.URL + "/hidden":     "certificate",
		noTLS + "/hidden":             "TLS",
		closed.URL + "/hidden":        "refused",
		unlisted.URL + "/hidden":      "rollout_webhook_hosts",
	} {
		if err := post(url); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hidden") || strings.Contains(err.Error(), "127.0.0.1") {
			t.Errorf("%s: %v, want %q", url, err, want)
		}
	}
	if err := post(strings.Replace(plain.URL, "//", "//ann:hidden@", 1)); err != nil {
		t.Errorf("with a password in the URL: %v", err)
	}
	if unwanted.Load() != 0 {
		t.Error("a host that is not listed was called")
	}
}

func TestRetryAfter_IsSecondsOrADate(t *testing.T) {
	now := time.Date(2026, time.March, 2, 10, 0, 0, 0, time.UTC)
	for _, c := range []struct {
		value, date string
		want        time.Duration
	}{
		{"", "", 0},
		{"soon", "", 0},
		{"-5", "", 0},
		{"30", "", 30 * time.Second},
		{"99999999999999999999", "", 65535 * time.Second},
		{"Mon, 02 Mar 2026 10:00:30 GMT", "", 30 * time.Second},
		{"Monday, 02-Mar-26 10:00:30 GMT", "", 30 * time.Second},
		{"Mon, 02 Mar 2026 09:00:30 GMT", "Mon, 02 Mar 2026 09:00:00 GMT", 30 * time.Second},
		{"Mon, 02 Mar 2026 09:59:00 GMT", "", -time.Minute},
	} {
		if got := retryAfter(http.Header{"Retry-After": {c.value}, "Date": {c.date}}, now); got != c.want {
			t.Errorf("%q with the date %q: got %s, want %s", c.value, c.date, got, c.want)
		}
	}
}
