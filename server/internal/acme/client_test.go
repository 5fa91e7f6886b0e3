package acme

import (
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testcert"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// serveCA returns the issuer of a CA that sends nonces, and leaves all else to a handler.
func serveCA(t *testing.T, handler http.HandlerFunc) *Issuer {
	t.Helper()
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Replay-Nonce", "n")
		w.Header().Set("Content-Type", "application/json")
		handler(w, r)
	}))
	t.Cleanup(server.Close)
	caFile := filepath.Join(t.TempDir(), "ca.pem")
	if err := os.WriteFile(caFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), 0o600); err != nil {
		t.Fatal(err)
	}
	return &Issuer{URL: server.URL + "/dir", CAFile: caFile}
}

// writeDirectory responds with a directory whose newOrder has a path.
func writeDirectory(w http.ResponseWriter, r *http.Request, newOrder string) {
	fmt.Fprintf(w, `{"newNonce": "https://%s/nonce", "newOrder": "https://%[1]s%s", "renewalInfo": "https://%[1]s/ari", %[3]q: "random"}`, r.Host, newOrder, rand.Text())
}

func connectAt(t *testing.T, i *Issuer, now func() time.Time) *caClient {
	t.Helper()
	ca, err := New(Config{Now: now}).connect(t.Context(), i, &musterv1.AcmeRecord{Key: newKey(), AccountUrl: "a"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(ca.close)
	return ca.(*caClient)
}

// connectTo returns a client of a CA whose newOrder is a handler, which gets the request's payload.
func connectTo(t *testing.T, newOrder func(w http.ResponseWriter, payload string)) authority {
	t.Helper()
	return connectAt(t, serveCA(t, func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/dir":
			writeDirectory(w, r, "/order")
		case "/order":
			var signed struct{ Payload string }
			_ = json.NewDecoder(r.Body).Decode(&signed)
			payload, _ := base64.RawURLEncoding.DecodeString(signed.Payload)
			newOrder(w, string(payload))
		}
	}), time.Now)
}

func TestConnect_ReadsACorrectedDirectory(t *testing.T) {
	var reads atomic.Int32
	paths := []string{"/wrong", "/right", "/right"}
	issuer := serveCA(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/dir" {
			writeDirectory(w, r, paths[reads.Add(1)-1])
		} else {
			w.Header().Set("Location", r.URL.Path)
			fmt.Fprint(w, "{}")
		}
	})
	cacheKeys := map[string]bool{}
	for _, want := range paths {
		ca := connectAt(t, issuer, time.Now)
		if got, err := ca.newOrder(t.Context(), "x.test", nil); got != want || err != nil {
			t.Errorf("the order went to %s (%v), want %s", got, err, want)
		}
		cacheKeys[ca.client.Directory] = true
	}
	if len(cacheKeys) != 2 { // acmez never deletes one
		t.Errorf("acmez has cached %v", cacheKeys)
	}
}

// The states are those of RFC 8555, 8.2.
func TestAuthorize_UnfinishedChallenges(t *testing.T) {
	const (
		failed     = `, "error": {"type": "urn:ietf:params:acme:error:connection", "detail": "port 80 is closed"}`
		pending    = `"pending"`
		processing = `"processing"`
		valid      = `"valid"`
	)
	for name, c := range map[string]struct {
		states     []string // of the challenge at each request for the authorization; the last one lasts
		retryAfter string
		want       string // the error, and the number of those requests
	}{
		"pending with an error":          {[]string{pending, pending + failed}, "", "connection: port 80 is closed 2"},
		"pending without one":            {[]string{pending, pending, valid}, "", "<nil> 3"},
		"an earlier attempt's error":     {[]string{pending + failed, valid}, "", "<nil> 2"},
		"processing until the timeout":   {[]string{pending, processing + failed, processing}, "", "connection: port 80 is closed 4"},
		"processing, and then valid":     {[]string{pending, processing + failed, valid}, "", "<nil> 3"},
		"processing without an error":    {[]string{processing}, "", "the CA did not finish the validation in time 4"},
		"Retry-After beyond the timeout": {[]string{pending, processing + failed}, "3600", "connection: port 80 is closed 2"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var polls atomic.Int64
			issuer := serveCA(t, func(w http.ResponseWriter, r *http.Request) {
				switch r.URL.Path {
				case "/dir":
					writeDirectory(w, r, "/order")
				case "/challenge":
					fmt.Fprint(w, "{}")
				case "/authorization":
					state, status := c.states[min(int(polls.Add(1)), len(c.states))-1], pending
					if state == valid {
						status = valid
					}
					w.Header().Set("Retry-After", c.retryAfter)
					fmt.Fprintf(w, `{"status": %s, "challenges": [{"type": "http-01", "url": "https://%s/challenge", "status": %s}]}`, status, r.Host, state)
				}
			})
			ca := connectAt(t, issuer, func() time.Time { return time.Unix(0, 0).Add(time.Duration(polls.Load()) * pollTimeout / 3) })
			err := ca.explain(ca.authorize(t.Context(), strings.TrimSuffix(issuer.URL, "dir")+"authorization"))
			if got := fmt.Sprint(err, " ", polls.Load()); got != c.want {
				t.Errorf("got  %s\nwant %s", got, c.want)
			}
		})
	}
}

func TestNewOrder_Responses(t *testing.T) {
	old := leafOf(testcert.New(t, time.Hour, "", "x.test").Cert)
	for name, c := range map[string]struct {
		status           int
		kind, retryAfter string
		onlyReplaces     bool
		want             string // the error, whether it is an outage, the hours to wait, and the number of requests
	}{
		"replaced":    {409, "alreadyReplaced", "", true, " false 0 2"},
		"rejected":    {400, "rejectedIdentifier", "", false, "rejectedIdentifier: why false 0 2"},
		"limit":       {429, "rateLimited", "7200", false, "rateLimited: why false 2 1"},
		"date":        {429, "rateLimited", time.Now().Add(3 * time.Hour).UTC().Format(http.TimeFormat), false, "rateLimited: why false 3 1"},
		"maintenance": {503, "serverInternal", "3600", false, "the CA is unavailable true 1 1"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			requests := 0
			ca := connectTo(t, func(w http.ResponseWriter, payload string) {
				requests++
				if c.onlyReplaces && !strings.Contains(payload, "replaces") {
					w.Header().Set("Location", "https://ca.test/order/1")
					fmt.Fprint(w, "{}")
					return
				}
				w.Header().Set("Content-Type", "application/problem+json")
				w.Header().Set("Retry-After", c.retryAfter)
				w.WriteHeader(c.status)
				fmt.Fprintf(w, `{"type": "urn:ietf:params:acme:error:%s", "detail": "why"}`, c.kind)
			})
			e := &caError{}
			if _, err := ca.newOrder(t.Context(), "x.test", old); err != nil {
				e = asCAError(err)
			}
			if e.unreachable {
				e.reason, _, _ = strings.Cut(e.reason, ":")
			}
			if got := fmt.Sprintf("%s %v %.0f %d", e.reason, e.unreachable, max(0, time.Until(e.retryAt).Hours()), requests); got != c.want {
				t.Errorf("got  %s\nwant %s", got, c.want)
			}
		})
	}
}

func TestTXTRecord_OutputGoesOnlyToTheLog(t *testing.T) {
	command := filepath.Join(t.TempDir(), "update")
	if err := os.WriteFile(command, []byte("#!/bin/sh\necho \"refused $*\" >&2; exit 3\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	var log strings.Builder
	err := txtRecord{command, "_acme-challenge.x.test.", "-value", slog.New(slog.NewTextHandler(&log, nil))}.present(t.Context(), 0)
	if err == nil || strings.Contains(err.Error(), "refused") || !strings.Contains(log.String(), "refused present _acme-challenge.x.test. -value") {
		t.Errorf("error %v, log %s", err, &log)
	}
}

func TestCheckIssued(t *testing.T) {
	good, other := testcert.New(t, time.Hour, "", "x.test"), testcert.New(t, time.Hour, "", "y.test")
	for want, p := range map[string]testcert.Pair{
		"<nil>": good, "does not cover": other, "does not match": {Cert: good.Cert, Key: other.Key}, "not a PEM": {Cert: "<html>", Key: good.Key},
		"expired at": testcert.New(t, -time.Hour, "", "x.test"), "cannot be served": {Key: good.Key},
	} {
		if _, err := checkIssued("x.test", p.Cert, p.Key, time.Now()); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}
