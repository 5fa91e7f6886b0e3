package otlp

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"
)

func serve(t *testing.T, handler http.HandlerFunc) Target {
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	return Target{Transport: server.Client().Transport, URL: server.URL, Timeout: time.Minute}
}

func TestPost_TellsFinalFromTemporaryErrors(t *testing.T) {
	for status, final := range map[int]bool{307: false, 400: true, 401: false, 403: false, 404: false, 408: false, 413: true, 422: true, 429: false, 500: false, 503: false} {
		to := serve(t, func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "the\ncause", status) })
		_, err := to.Post(t.Context(), "text/plain", nil)
		if e, is := errors.AsType[*Error](err); !is || e.Final() != final || !strings.HasSuffix(e.Error(), fmt.Sprintf("%d: the cause", status)) {
			t.Errorf("%d: %v, want the cause and Final() = %t", status, err, final)
		}
	}
}

func TestPost_KeepsCredentialsAndDataOutOfErrors(t *testing.T) {
	to := serve(t, func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		_, password, _ := r.BasicAuth()
		http.Error(w, fmt.Sprintln("expired", password, r.Header.Get("Authorization"), r.Header.Get("X-Key"), r.URL, r.URL.Query(), string(body)), http.StatusUnauthorized)
	})
	to.URL = strings.Replace(to.URL, "//", "//ann:CANARY1@", 1) + "/CANARY2?key=%43ANARY3"
	to.Header = http.Header{"X-Key": {"a-CANARY4"}}
	_, err := to.Post(t.Context(), "text/plain", []byte(`{"cookie":"CANARY5"}`))
	if text := fmt.Sprint(err); !strings.Contains(text, "401: expired") || strings.Contains(text, "ANARY") || strings.Contains(text, "YW5u") {
		t.Error(text)
	}
}

func TestPost_RetriesOnAConnectionThatTheStoreCloses(t *testing.T) {
	var seen sync.Map
	to := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if _, sent := r.Header["Idempotency-Key"]; sent {
			t.Error("Idempotency-Key was sent")
		}
		_, _ = io.Copy(io.Discard, r.Body)
		if _, reused := seen.LoadOrStore(r.RemoteAddr, true); reused {
			panic(http.ErrAbortHandler)
		}
		_, _ = io.WriteString(w, "stored")
	})
	for range 2 {
		if got, err := to.Post(t.Context(), "text/plain", []byte("entry")); err != nil || string(got) != "stored" {
			t.Fatalf("%q, %v", got, err)
		}
	}
}

func TestRetryAfter(t *testing.T) {
	for value, want := range map[string]time.Duration{
		"": 0, "soon": 0, "-1": 0, "7": 7 * time.Second, "99999999999999999999": maxRetryAfter,
		"Sun, 06 Nov 1994 08:50:07 GMT": 30 * time.Second, "Sun, 06 Nov 1994 08:00:00 GMT": 0,
	} {
		if got := retryAfter(http.Header{"Retry-After": {value}, "Date": {"Sun, 06 Nov 1994 08:49:37 GMT"}}); got != want {
			t.Errorf("%q: %v, want %v", value, got, want)
		}
	}
}
