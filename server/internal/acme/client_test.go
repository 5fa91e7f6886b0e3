package acme

import (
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
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testcert"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// connectTo returns a client of a CA whose newOrder is a handler, which gets the request's payload.
func connectTo(t *testing.T, newOrder func(w http.ResponseWriter, payload string)) authority {
	t.Helper()
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Replay-Nonce", "n")
		w.Header().Set("Content-Type", "application/json")
		switch r.URL.Path {
		case "/" + t.Name():
			fmt.Fprintf(w, `{"newNonce": "https://%s/nonce", "newOrder": "https://%[1]s/order", "renewalInfo": "https://%[1]s/ari"}`, r.Host)
		case "/order":
			var signed struct{ Payload string }
			_ = json.NewDecoder(r.Body).Decode(&signed)
			payload, _ := base64.RawURLEncoding.DecodeString(signed.Payload)
			newOrder(w, string(payload))
		}
	}))
	t.Cleanup(server.Close)
	caFile := filepath.Join(t.TempDir(), "ca.pem")
	if err := os.WriteFile(caFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), 0o600); err != nil {
		t.Fatal(err)
	}
	ca, err := New(Config{Now: time.Now}).connect(t.Context(), &Issuer{URL: server.URL + "/" + t.Name(), CAFile: caFile}, &musterv1.AcmeRecord{Key: newKey(), AccountUrl: "a"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(ca.close)
	return ca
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
