package secrets

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

const annRef = "$secret://vault/1/ann/key"

// engineServer is a Vault with an engine of version 1 at kv. other handles all but the question for
// the engine.
func engineServer(t *testing.T, other http.HandlerFunc) *httptest.Server {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, "/v1/sys/") {
			respond(w, 200, `{"data": {"path": "kv/"}}`)
			return
		}
		other(w, r)
	}))
	t.Cleanup(s.Close)
	return s
}

func respond(w http.ResponseWriter, status int, body string) {
	w.WriteHeader(status)
	_, _ = io.WriteString(w, body)
}

// managersAt returns managers with a Vault, and the name of its token file.
func managersAt(t *testing.T, url string) (Managers, string) {
	dir := t.TempDir()
	token := write(t, dir+"/token", "first")
	return Managers{File: write(t, dir+"/secrets.yaml", fmt.Sprintf(`managers: [{name: vault/1, groups: [g], vault: {url: %q, mount: kv, token_file: %s}}]`, url, token))}, token
}

func numberedRefs(n int) (refs []string) {
	for i := range n {
		refs = append(refs, fmt.Sprintf("$secret://vault/1/%d/a", i), fmt.Sprintf("$secret://vault/1/%d/b", i))
	}
	return refs
}

func TestVault_ReadsPathsConcurrentlyAndOnce(t *testing.T) {
	t.Parallel()
	var reads atomic.Int32
	together := make(chan struct{})
	managers, _ := managersAt(t, engineServer(t, func(w http.ResponseWriter, r *http.Request) {
		if reads.Add(1) == 8 {
			close(together)
		}
		select {
		case <-together:
			respond(w, 200, `{"data": {"a": "1", "b": "2"}}`)
		case <-r.Context().Done():
			t.Error("a read waited in vain for others")
		}
	}).URL)
	if found, failed := managers.Lookup(t.Context(), "g", numberedRefs(100)); len(found) != 200 || reads.Load() != 100 {
		t.Errorf("%d reads found %d secrets; failed: %v", reads.Load(), len(found), failed)
	}
}

func TestVault_Responses(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		status, times int // before a success
		body, failure string
		attempts      int32
		deleted       bool
	}{
		"a rate limit":            {status: 429, times: 4, attempts: 5},
		"a failover":              {status: 503, times: 2, attempts: 3},
		"a lagging replica":       {status: 412, times: 1, attempts: 2},
		"sealed":                  {status: 503, times: 9, attempts: 3, failure: "sealed"},
		"forbidden":               {status: 403, times: 9, attempts: 1, failure: "refuses"},
		"a deleted path":          {status: 404, times: 9, attempts: 1, body: `{"errors": []}`, failure: "no secret", deleted: true},
		"a deleted version":       {status: 404, times: 9, attempts: 1, body: `{"data": {"data": null, "metadata": {"version": 1}}}`, failure: "no secret", deleted: true},
		"a deleted key":           {status: 200, times: 9, attempts: 1, body: `{"data": {"other": "x"}}`, failure: "no string", deleted: true},
		"a number":                {status: 200, times: 9, attempts: 1, body: `{"data": {"key": 1}}`, failure: "no string"},
		"a proxy's 404":           {status: 404, times: 9, attempts: 1, body: `404 page not found`, failure: "not from its key-value engine"},
		"a proxy's 200":           {status: 200, times: 9, attempts: 1, body: `{}`, failure: "cannot be read"},
		"an engine that has gone": {status: 404, times: 9, attempts: 1, body: `{"errors": ["no handler for route"]}`, failure: "not from its key-value engine"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var attempts atomic.Int32
			managers, _ := managersAt(t, engineServer(t, func(w http.ResponseWriter, _ *http.Request) {
				if int(attempts.Add(1)) <= c.times {
					respond(w, c.status, c.body)
					return
				}
				respond(w, 200, `{"data": {"key": "k"}}`)
			}).URL)
			found, failed := managers.Lookup(t.Context(), "g", []string{annRef})
			err := failed[annRef]
			if (found[annRef] == "k") != (c.failure == "") || !strings.Contains(fmt.Sprint(err), c.failure) || errors.Is(err, ErrNotFound) != c.deleted || attempts.Load() != c.attempts {
				t.Errorf("after %d attempts: %q, %v", attempts.Load(), found, err)
			}
		})
	}
}

func TestVault_GivesUpDuringAnOutage(t *testing.T) {
	t.Parallel()
	var attempts atomic.Int32
	managers, _ := managersAt(t, engineServer(t, func(w http.ResponseWriter, _ *http.Request) {
		attempts.Add(1)
		respond(w, 502, "")
	}).URL)
	_, failed := managers.Lookup(t.Context(), "g", numberedRefs(1000))
	if len(failed) != 2000 || attempts.Load() > vaultAttempts*(maxFailures+concurrentReads) {
		t.Errorf("%d failed after %d attempts", len(failed), attempts.Load())
	}
}

func TestVault_Redirects(t *testing.T) {
	t.Parallel()
	active := engineServer(t, func(w http.ResponseWriter, r *http.Request) {
		respond(w, 200, fmt.Sprintf(`{"data": {"key": %q}}`, r.Header.Get("X-Vault-Token")))
	})
	standby := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		http.Redirect(w, r, active.URL+r.URL.Path, http.StatusTemporaryRedirect)
	}))
	defer standby.Close()
	managers, _ := managersAt(t, standby.URL)
	if found, failed := managers.Lookup(t.Context(), "g", []string{annRef}); found[annRef] != "first" {
		t.Errorf("through a standby: %q, %v", found, failed)
	}
	for _, c := range []struct {
		from, to string
		status   int
		followed bool
	}{
		{"https://a.test/v1/kv/x", "https://b.test/v1/kv/x", 307, true},
		{"https://a.test/vault/v1/kv/x", "https://b.test/v1/kv/x", 307, true},
		{"https://a.test/v1/kv/x", "https://b.test/v1/kv/x", 302, false},
		{"https://a.test/v1/kv/x", "https://b.test/login", 307, false},
		{"https://a.test/v1/kv/x", "http://127.0.0.1/v1/kv/x", 307, false},
		{"http://127.0.0.1/v1/kv/x", "http://b.test/v1/kv/x", 307, false},
	} {
		next := httptest.NewRequest(http.MethodGet, c.to, nil)
		next.Response = &http.Response{StatusCode: c.status}
		if err := followStandby(next, []*http.Request{httptest.NewRequest(http.MethodGet, c.from, nil)}); (err == nil) != c.followed {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

func TestVault_KeepsTheCause(t *testing.T) {
	t.Parallel()
	untrusted := httptest.NewUnstartedServer(http.NotFoundHandler())
	untrusted.Config.ErrorLog = log.New(io.Discard, "", 0)
	untrusted.StartTLS()
	defer untrusted.Close()
	managers, _ := managersAt(t, untrusted.URL)
	if _, failed := managers.Lookup(t.Context(), "g", []string{annRef}); !strings.Contains(fmt.Sprint(failed[annRef]), "certificate") {
		t.Errorf("an unknown CA: %v", failed)
	}
}

func TestLookup_AMissingDirectoryIsNoDeletion(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	managers := Managers{File: write(t, dir+"/secrets.yaml", fmt.Sprintf(`managers:
  - {name: files/here, groups: [g], directory: %[1]s}
  - {name: files/gone, groups: [g], directory: %[1]s/gone}
  - {name: env, groups: [g], variables: ["SHOP_*"]}`, dir))}
	for ref, deleted := range map[string]bool{
		"$secret://files/here/x": true, "$secret://files/gone/x": false, "$secret://files/unknown/x": false, "$env://SHOP_UNSET": true, "$env://OTHER": false,
	} {
		if _, failed := managers.Lookup(t.Context(), "g", []string{ref}); failed[ref] == nil || errors.Is(failed[ref], ErrNotFound) != deleted {
			t.Errorf("%s: %v; deleted: %v", ref, failed[ref], deleted)
		}
	}
}

func TestRenewTokens(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex
	var renewed []string
	managers, tokenFile := managersAt(t, engineServer(t, func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		renewed = append(renewed, r.Header.Get("X-Vault-Token"))
		respond(w, 200, `{"auth": {"lease_duration": 30}}`)
	}).URL)
	report := func(manager string, err error) {
		if manager != "vault/1" || err != nil {
			t.Errorf("%s: %v", manager, err)
		}
	}
	var due map[lease]*time.Time
	at := func(second int64, want ...string) {
		t.Helper()
		due = managers.renewDue(t.Context(), due, time.Unix(second, 0), report)
		mu.Lock()
		defer mu.Unlock()
		if !slices.Equal(renewed, want) {
			t.Errorf("at %d s: renewed %q, want %q", second, renewed, want)
		}
		renewed = nil
	}
	at(0, "first")
	at(9)
	at(10, "first")
	write(t, tokenFile, "second")
	at(11, "second")
	at(20)

	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	managers.RenewTokens(ctx, func(string, error) { stop() }) // returns after its first renewal
}
