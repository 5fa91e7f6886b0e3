package plugins

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/musterhq/muster/extension"
)

// opaPlane returns a host whose opa asks a URL, and a function that returns the status of a request.
func opaPlane(t *testing.T, url string) (*extension.Host, func() int) {
	h := extension.New(extension.Env{})
	h.Add(Checks(h)...)
	if err := h.Configure("opa", "r", fmt.Appendf(nil, `{"host": %q, "policy": "shop", "timeout": 60000}`, url)); err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	running.Go(func() { h.Run(t.Context()) })
	t.Cleanup(running.Wait)
	return h, func() int {
		if resp := h.Get("opa", "r").(extension.Step).Request(t.Context(), &extension.Request{Path: "/", Header: http.Header{}}); resp != nil {
			return resp.Status
		}
		return http.StatusOK
	}
}

func TestOPA_Responses(t *testing.T) {
	for _, c := range []struct {
		name, body   string
		status, want int
		cause        string
	}{
		{"much data", `{"result": {"users": "` + strings.Repeat("u", 2<<20) + `", "allow": true}}`, 200, 200, ""},
		{"unrelated rules", `{"result": {"allow": true, "headers": [], "reason": 1, "status_code": {}, "ALLOW": false}}`, 200, 200, ""},
		{"another case", `{"result": {"Allow": true, "Status_Code": 200}}`, 200, 403, ""},
		{"null", `{"result": {"allow": null, "status_code": 401}}`, 200, 401, ""},
		{"result in another case", `{"Result": {"allow": true}}`, 200, 503, "not loaded"},
		{"a set", `{"result": {"allow": []}}`, 200, 503, "not a boolean"},
		{"a rule", `{"result": true}`, 200, 503, "not an object"},
		{"an error", `{"code": "internal_error", "message": "conflict"}`, 500, 503, `"internal_error": "conflict"`},
		{"a rate limit", `slow down`, 429, 503, "status 429"},
	} {
		t.Run(c.name, func(t *testing.T) {
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				w.WriteHeader(c.status)
				_, _ = io.WriteString(w, c.body)
			}))
			defer server.Close()
			h, send := opaPlane(t, server.URL)
			if got := send(); got != c.want {
				t.Errorf("status %d, want %d", got, c.want)
			}
			failing := h.FailingDependencies()
			if (len(failing) > 0) != (c.cause != "") || (len(failing) > 0 && !strings.Contains(failing[0].GetCause(), c.cause)) {
				t.Errorf("failing: %v, want %q", failing, c.cause)
			}
		})
	}
}

func TestOPA_SurvivesClosedConnections(t *testing.T) {
	var drop atomic.Bool
	var seen sync.Map
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, reused := seen.LoadOrStore(r.RemoteAddr, true); reused && drop.Swap(false) {
			panic(http.ErrAbortHandler) // closed just as the request arrives
		}
		_, _ = io.WriteString(w, `{"result": {"allow": true}}`)
	}))
	defer server.Close()
	h, send := opaPlane(t, server.URL)
	for i, before := range []func(){func() {}, server.CloseClientConnections, func() { drop.Store(true) }} {
		before()
		if got := send(); got != http.StatusOK {
			t.Errorf("request %d: status %d; failing: %v", i, got, h.FailingDependencies())
		}
	}
	server.Close()
	if got, failing := send(), h.FailingDependencies(); got != http.StatusForbidden || len(failing) != 1 || failing[0].GetAddress() != server.URL {
		t.Errorf("without OPA: status %d; failing: %v", got, failing)
	}
}
