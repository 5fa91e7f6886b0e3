package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/musterhq/muster/test/e2e/upstream"
)

// This file checks the platform's headers, logger and limits for TestOwners_ATenantCannotWeakenThem.

// callerLog is the collector of the platform's logger. It counts the entries of each caller.
type callerLog struct {
	mu      sync.Mutex
	entries map[string]int
}

func (l *callerLog) ServeHTTP(_ http.ResponseWriter, r *http.Request) {
	var entry struct{ Caller string }
	_ = json.NewDecoder(r.Body).Decode(&entry) // the entry then counts as missing
	l.mu.Lock()
	defer l.mu.Unlock()
	l.entries[entry.Caller]++
}

func (l *callerLog) count(caller string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.entries[caller]
}

func (w *tenancy) newCaller() string {
	w.callers++
	return "caller-" + strconv.Itoa(w.callers)
}

// checkPolicies sends one request more than the platform's limit admits, and one that is too large, to an owned route and to the
// tenant's. Those may be absent, or refuse requests themselves.
func (w *tenancy) checkPolicies(p *plane) {
	for _, path := range []string{"/pay/card", "/", "/side"} {
		request := probe{from: "127.0.0.9", host: "open.test", path: path, caller: w.newCaller()}
		var statuses []int
		for range 3 {
			resp := w.send(p.gate.HTTP, request)
			statuses = append(statuses, resp.status)
			w.checkHeaders(p, path, resp)
		}
		if statuses[0] != http.StatusOK && path != "/pay/card" {
			continue
		}
		if !slices.Equal(statuses, []int{http.StatusOK, http.StatusOK, http.StatusTooManyRequests}) {
			w.fail("%s: %s responds with %v under a limit of 2", p.name, path, statuses)
		}
		large := probe{from: request.from, host: request.host, path: path, body: strings.Repeat("a", 65)}
		if status := w.send(p.gate.HTTP, large).status; status != http.StatusRequestEntityTooLarge {
			w.fail("%s: %s responds with %d to a body above the limit", p.name, path, status)
		}
		w.must(eventually(w.t.Context(), ackTimeout, func() error {
			if n := w.log.count(request.caller); n != len(statuses) && !w.withoutCode {
				return fmt.Errorf("%s: the platform's logger has %d entries for %d requests to %s", p.name, n, len(statuses), path)
			}
			return nil
		}))
	}
}

// checkHeaders checks what the upstream and the client have got, if the upstream has responded.
func (w *tenancy) checkHeaders(p *plane, path string, resp probeResponse) {
	if resp.header.Get("X-Backend") != "plain" {
		return
	}
	var echo upstream.Echo
	w.must(json.Unmarshal(resp.body, &echo))
	if echo.Headers["x-tenant"] != "acme" || echo.Headers["x_tenant"] != "" || echo.Headers["x-debug"] != "" {
		w.fail("%s: the upstream of %s gets %v", p.name, path, echo.Headers)
	}
	if !slices.Equal(resp.header["X-Frame-Options"], []string{"DENY"}) || resp.header["X-Internal"] != nil {
		w.fail("%s: the client of %s gets %v", p.name, path, resp.header)
	}
}
