package supervisor

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// withAdmin returns a supervisor whose admin socket is served by handler.
func withAdmin(t *testing.T, cfg Config, handler http.HandlerFunc) *Supervisor {
	t.Helper()
	dir, err := os.MkdirTemp("", "admin") // the path of t.TempDir may be too long for a socket
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	cfg.AdminSocket, cfg.Logger = filepath.Join(dir, "admin.sock"), slog.New(slog.DiscardHandler)
	ln, err := net.Listen("unix", cfg.AdminSocket)
	if err != nil {
		t.Fatal(err)
	}
	srv := &httptest.Server{Listener: ln, Config: &http.Server{Handler: handler}}
	srv.Start()
	t.Cleanup(srv.Close)
	return New(cfg)
}

func TestReady(t *testing.T) {
	for _, c := range []struct {
		name, listeners, rejected, want string
		status                          int
	}{
		{"serving", `{"name": "http"}`, "", "", http.StatusOK},
		{"initializing", `{"name": "http"}`, "", "no listener", http.StatusServiceUnavailable},
		{"live without a configuration", ``, "", "no listener", http.StatusOK},
		{"a default listener is missing", `{"name": "https"}`, "http", `"http" was rejected`, http.StatusOK},
		{"an update was rejected", `{"name": "http"}`, "http", "", http.StatusOK},
		{"another listener is missing", `{"name": "http"}`, "stream/9100", "", http.StatusOK},
	} {
		s := withAdmin(t, Config{Rejected: func(name string) bool { return name == c.rejected }}, func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/ready" {
				w.WriteHeader(c.status)
			}
			fmt.Fprintf(w, `{"listener_statuses": [%s]}`, c.listeners)
		})
		if err := s.Ready(); (err == nil) != (c.want == "") || !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%s: got %v, want %q", c.name, err, c.want)
		}
	}
	if New(Config{AdminSocket: filepath.Join(t.TempDir(), "missing")}).Ready() == nil {
		t.Error("ready without an Envoy")
	}
}

// An Envoy whose health check an operator has failed still has open requests.
func TestReady_WaitsOnceForTheConfiguration(t *testing.T) {
	configured := false
	s := withAdmin(t, Config{Configured: func() bool { return configured }}, func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, `{"listener_statuses": [{"name": "http"}]}`)
	})
	for i, c := range []struct{ configured, ready bool }{{false, false}, {true, true}, {false, true}} {
		configured = c.configured
		if err := s.Ready(); (err == nil) != c.ready {
			t.Errorf("step %d: got %v, want ready = %t", i, err, c.ready)
		}
	}
}

func TestAlive(t *testing.T) {
	initializing := withAdmin(t, Config{}, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) })
	if err := initializing.Alive(t.Context()); err != nil {
		t.Errorf("an Envoy without a configuration: %v", err)
	}
	if err := New(Config{AdminSocket: "missing.sock"}).Alive(t.Context()); err != nil {
		t.Errorf("between two Envoys: %v", err)
	}
	ctx, giveUp := context.WithCancel(t.Context())
	defer giveUp()
	hung := withAdmin(t, Config{}, func(_ http.ResponseWriter, r *http.Request) {
		giveUp()
		<-r.Context().Done()
	})
	if hung.Alive(ctx) == nil {
		t.Error("an Envoy that does not respond is alive")
	}
}

func TestDrain_AfterFailedHealthCheck(t *testing.T) {
	serving, stop := context.WithCancel(t.Context())
	defer stop()
	posts := make(chan string, 2)
	s := withAdmin(t, Config{}, func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Method == http.MethodPost:
			posts <- r.URL.Path
		case r.URL.Path == "/ready":
			http.Error(w, "DRAINING", http.StatusServiceUnavailable)
		default:
			stop() // it waits for the requests
		}
	})
	w := httptest.NewRecorder()
	s.ReadOnlyAdmin().ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/ready", nil))
	if w.Code != http.StatusServiceUnavailable || w.Body.String() != "DRAINING\n" {
		t.Errorf("/ready: got %d %q", w.Code, w.Body)
	}
	accepting, cancel := context.WithCancel(t.Context())
	cancel()
	s.current = &process{done: make(chan struct{})}
	s.drain(accepting, serving)
	var got []string
	for len(posts) > 0 {
		got = append(got, <-posts)
	}
	if !slices.Contains(got, "/drain_listeners") {
		t.Errorf("Envoy was not drained: got %q", got)
	}
}

func TestReadOnlyAdmin(t *testing.T) {
	handler := withAdmin(t, Config{}, func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, "envoy ", r.Method, " ", r.RequestURI)
	}).ReadOnlyAdmin()
	for request, forwarded := range map[string]bool{
		"GET /stats?filter=a": true, "GET /stats/prometheus": true, "GET /clusters?format=json": true, "GET /listeners": true,
		"POST /stats": false, "POST /logging": false, "GET /quitquitquit": false, "GET /config_dump": false, "GET /server_info": false,
		"GET /": false, "GET /stats/recentlookups": false, "GET /stats/../config_dump": false, "GET /stats%2f..%2fconfig_dump": false,
	} {
		method, target, _ := strings.Cut(request, " ")
		w := httptest.NewRecorder()
		handler.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), method, target, nil))
		if got := w.Body.String(); (forwarded && got != "envoy "+request) || (!forwarded && strings.HasPrefix(got, "envoy ")) {
			t.Errorf("%s: got %d %q", request, w.Code, got)
		}
	}
}

func TestHasWork(t *testing.T) {
	const idle = `http.admin.downstream_cx_active: 1
http.admin.downstream_rq_active: 1
http.http.downstream_cx_active: 2
http.http.downstream_rq_active: 0
listener.[__]_9080.downstream_cx_active: 2
listener.[__]_9080.worker_0.downstream_cx_active: 2
listener.admin.downstream_cx_active: 1
listener.admin.main_thread.downstream_cx_active: 1
`
	if hasWork(idle) {
		t.Error("idle HTTP connections count as work")
	}
	// Of two TLS connections, the connection manager has closed one, and its client has not.
	if hasWork(idle + `cluster._t.upstream_cx_active: 2
http.http.downstream_cx_active: 1
listener.[__]_9443.downstream_cx_active: 2
listener.muster_tls.downstream_cx_active: 1
`) {
		t.Error("idle connections through the internal listener count as work")
	}
	for _, gauge := range []string{
		"tcp._t.downstream_cx_tx_bytes_buffered",
		"http.other.downstream_rq_active", "http.http.downstream_cx_tx_bytes_buffered", "http2.pending_send_bytes", "listener.[__]_9100.downstream_cx_active",
	} {
		if !hasWork(idle + gauge + ": 1\n") {
			t.Errorf("%s does not count as work", gauge)
		}
	}
}

func TestOverloaded(t *testing.T) {
	responses := make(chan string, 1)
	s := withAdmin(t, Config{}, func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, <-responses) })
	for _, c := range []struct {
		gauges string
		want   bool
	}{
		{"", false},
		{sheddingGauge + ": 1\n", true},
		{sheddingGauge + ": 0\n", false},
		{sheddingGauge + ": 1\n" + connectionsGauge + ": 1\n", true},
		{sheddingGauge + ": 0\n" + connectionsGauge + ": 100\n", true},
		{connectionsGauge + ": 99\n", true},
		{connectionsGauge + ": 10\n", false},
	} {
		responses <- c.gauges
		s.checkOverload(t.Context())
		if _, got := s.Overloaded(); got != c.want {
			t.Errorf("%q: overloaded = %t", c.gauges, got)
		}
	}
}
