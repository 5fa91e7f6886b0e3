//go:build e2e

package e2e

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
	"unicode"

	"github.com/musterhq/muster/test/e2e/control"
	"github.com/musterhq/muster/test/e2e/ports"
)

// supervised is an agent that runs a real Envoy. Its upstream holds requests for /hold until release
// is called.
type supervised struct {
	*control.Process
	t                        *testing.T
	site                     *site
	program                  string
	args                     []string // further ones for Envoy
	stdout                   string   // if set, the file that gets the agent's standard output
	http, stream, ops, admin string
	held                     chan struct{}
	release                  func()
}

// newSupervised configures the group. It starts no agent.
func newSupervised(t *testing.T) *supervised {
	t.Helper()
	base, err := ports.Offset(9080, 9100, 9901, 9902)
	if err != nil {
		t.Fatal(err)
	}
	released := make(chan struct{})
	s := &supervised{
		t: t, site: newSiteHere(t), program: filepath.Join(t.TempDir(), "envoy"),
		http: loopback(base + 9080), stream: loopback(base + 9100), admin: loopback(base + 9901), ops: loopback(base + 9902),
		held: make(chan struct{}, 1), release: sync.OnceFunc(func() { close(released) }),
	}
	upstream := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/hold" {
			s.held <- struct{}{}
			<-released
		}
		fmt.Fprint(w, "upstream")
	}))
	t.Cleanup(upstream.Close)
	t.Cleanup(s.release)
	// The agent runs the filters of response-rewrite, so "served" shows that its plugins work.
	s.apply(fmt.Sprintf(`
routes: [{id: r, uri: /*, plugins: {response-rewrite: {filters: [{regex: upstream, replace: served}]}}, upstream: {nodes: {%[1]q: 1}}}]
listeners: [{id: tcp, protocol: tcp, address: 127.0.0.1, port: %[2]s}]
stream_routes: [{id: s, listener_id: tcp, upstream: {nodes: {%[1]q: 1}}}]`, upstream.Listener.Addr(), portOf(s.stream)))
	s.install(`exec "$envoy" "$@"`)
	return s
}

func portOf(addr string) string { return addr[strings.LastIndex(addr, ":")+1:] }

func (s *supervised) apply(file string) {
	s.t.Helper()
	if _, err := s.site.CLI(s.t.Context(), file, "apply", "-f", "-"); err != nil {
		s.t.Fatal(err)
	}
}

// install replaces the Envoy binary with a script, in which $envoy is the real one.
func (s *supervised) install(script string) {
	s.t.Helper()
	script = fmt.Sprintf("#!/bin/sh\nenvoy=%q\n[ \"$1\" != --hot-restart-version ] || exec \"$envoy\" \"$1\"\n%s\n", envoys[0].Path, script)
	past := time.Now().Add(-time.Minute)
	if err := os.WriteFile(s.program+".new", []byte(script), 0o755); err != nil {
		s.t.Fatal(err)
	}
	if err := os.Chtimes(s.program+".new", past, past); err != nil {
		s.t.Fatal(err)
	}
	if err := os.Rename(s.program+".new", s.program); err != nil {
		s.t.Fatal(err)
	}
}

func (s *supervised) start(flags ...string) {
	s.t.Helper()
	args := append([]string{"agent", "--group", "default", "--node-id", "envoy", "--servers", s.site.XDSAddr(), "--data-dir", s.t.TempDir(),
		"--envoy", s.program, "--http-addr", s.http, "--admin-port", portOf(s.admin), "--ops-addr", s.ops}, flags...)
	program := muster
	if s.stdout != "" {
		program, args = "sh", append([]string{"-c", `exec "$@" >"$0"`, s.stdout, muster}, args...)
	}
	var err error
	if s.Process, err = control.Start(program, slices.Concat(args, []string{"--", "--concurrency", "1", "-l", "warn"}, s.args)...); err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() {
		s.Kill()
		if s.t.Failed() {
			s.t.Log(tailOf(s.Output(), 6000))
		}
	})
}

// ask returns the status and body of a response on a new connection, or the error's text.
func (s *supervised) ask(method, addr, path string) string {
	req, err := http.NewRequestWithContext(s.t.Context(), method, "http://"+addr+path, nil)
	if err != nil {
		return err.Error()
	}
	resp, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		return err.Error()
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return err.Error()
	}
	return strconv.Itoa(resp.StatusCode) + " " + string(body)
}

// resultHas reports whether a result of ask contains want. A status code counts only at the start,
// because the port in an error's text can have the same digits.
func resultHas(got, want string) bool {
	if unicode.IsDigit(rune(want[0])) {
		return strings.HasPrefix(got, want)
	}
	return strings.Contains(got, want)
}

func (s *supervised) expect(got, want string) {
	s.t.Helper()
	if !resultHas(got, want) {
		s.t.Fatalf("got %q, want %q", tailOf(got, 500), want)
	}
}

func (s *supervised) await(addr, path, want string) {
	s.t.Helper()
	if err := eventually(s.t.Context(), 2*time.Minute, func() error {
		if got := s.ask(http.MethodGet, addr, path); !resultHas(got, want) {
			return fmt.Errorf("%s: got %q, want %q", path, tailOf(got, 500), want)
		}
		return nil
	}); err != nil {
		s.t.Fatal(err)
	}
}

// hold begins a request that ends after release.
func (s *supervised) hold(addr string) <-chan string {
	s.t.Helper()
	result := make(chan string, 1)
	go func() { result <- s.ask(http.MethodGet, addr, "/hold") }()
	select {
	case <-s.held:
	case got := <-result:
		s.t.Fatalf("the request was not held: %s", got)
	}
	return result
}

func (s *supervised) terminate() {
	s.t.Helper()
	if err := syscall.Kill(s.Pid(), syscall.SIGTERM); err != nil {
		s.t.Fatal(err)
	}
}

func (s *supervised) awaitExit() {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), 2*time.Minute)
	defer cancel()
	select {
	case <-s.Exited():
	case <-ctx.Done():
		s.t.Fatal("the agent does not exit")
	}
	if err := s.Stop(); err != nil {
		s.t.Fatal(err)
	}
}

func TestAgentEnvoy_AcceptsDuringTheShutdownDelay(t *testing.T) {
	t.Parallel()
	s := newSupervised(t)
	s.start("--shutdown-delay", "1h")
	s.await(s.ops, "/readyz", "200")
	s.expect(s.ask(http.MethodGet, s.http, "/"), "200 served")
	s.terminate()
	s.await(s.ops, "/readyz", "shutting down")
	s.expect(s.ask(http.MethodGet, s.admin, "/ready"), "503 DRAINING")
	s.expect(s.ask(http.MethodGet, s.http, "/"), "200 served")
}

func TestAgentEnvoy_Drains(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"request", "stream"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			s := newSupervised(t)
			s.start("--shutdown-delay", "0", "--drain-time", "1h")
			s.await(s.ops, "/readyz", "200")
			idle, err := net.Dial("tcp", s.http) // must not delay the exit
			if err != nil {
				t.Fatal(err)
			}
			defer idle.Close()
			fmt.Fprint(idle, "GET / HTTP/1.1\r\nHost: a\r\n\r\n")
			line, _ := bufio.NewReader(idle).ReadString('\n')
			s.expect(line, "HTTP/1.1 200")

			addr, want := s.http, "200 served"
			if kind == "stream" {
				addr, want = s.stream, "200 upstream"
			}
			result := s.hold(addr)
			s.terminate()
			s.await(s.http, "/", "connection refused")
			select {
			case got := <-result:
				t.Fatalf("the open %s was cut: %s", kind, got)
			case <-time.After(2 * time.Second): // longer than an idle Envoy is kept
			}
			s.release()
			s.expect(<-result, want)
			s.awaitExit()
		})
	}
}

func TestAgentEnvoy_StopsAfterTheDrainTime(t *testing.T) {
	t.Parallel()
	s := newSupervised(t)
	s.start("--shutdown-delay", "0", "--drain-time", "1s")
	s.await(s.ops, "/readyz", "200")
	result := s.hold(s.http)
	s.terminate()
	s.awaitExit()
	if got := <-result; strings.HasPrefix(got, "200") {
		t.Errorf("the held request got %q", got)
	}
}

func TestAgentEnvoy_IsNotReadyWithoutItsHTTPListener(t *testing.T) {
	t.Parallel()
	s := newSupervised(t)
	taken, err := net.Listen("tcp", s.http)
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	s.start()
	s.await(s.ops, "/readyz", `listener \"http\" was rejected`)
}

func TestAgentEnvoy_KeepsTheAdminInterfacePrivate(t *testing.T) {
	t.Parallel()
	s := newSupervised(t)
	xds, err := ports.Free()
	if err != nil {
		t.Fatal(err)
	}
	s.start("--shutdown-delay", "0", "--xds-addr", loopback(xds), "--data-dir", filepath.Join(t.TempDir(), strings.Repeat("too-long-for-a-socket", 5)))
	s.await(s.admin, "/ready", "200 LIVE")
	s.expect(s.ask(http.MethodGet, loopback(xds), "/"), "connection refused")
	s.expect(s.ask(http.MethodGet, s.admin, "/listeners"), "http::"+s.http)
	s.expect(s.ask(http.MethodGet, s.admin, "/config_dump"), "403")
	s.expect(s.ask(http.MethodPost, s.admin, "/quitquitquit"), "403")
	s.expect(s.ask(http.MethodGet, s.ops, "/stats/prometheus?filter=server.live"), "envoy_server_live{} 1")
	s.expect(s.ask(http.MethodGet, s.ops, "/metrics"), "muster_relay_served_revision")
	for _, path := range []string{"/clusters", "/config_dump", "/debug/pprof/"} {
		s.expect(s.ask(http.MethodGet, s.ops, path), "404")
	}
	s.expect(s.ask(http.MethodGet, s.http, "/"), "200 served")
	s.terminate()
	s.awaitExit()
}

func TestAgentEnvoy_SurvivesAFailedUpgrade(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		script string
		epoch  string // of the Envoy that serves afterwards
	}{
		"before it takes anything over": {`exec "$envoy" "$@" --config-yaml '{no_such_field: 1}'`, "0"},
		"after it took the admin interface": {
			`exec "$envoy" "$@" --config-yaml '{static_resources: {clusters: [{name: a, cluster_type: {name: missing}}]}}'`, "1"},
		"after it took the listeners": {`echo $$ >"$0.pid"; exec "$envoy" "$@"`, "1"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSupervised(t)
			s.start("--drain-time", "1h")
			s.await(s.ops, "/readyz", "200")
			result := s.hold(s.http)
			epoch := func(n string) { // waits until the process of that restart epoch serves
				s.await(s.admin, "/stats?filter=hot_restart_epoch|workers_started", "workers_started: 1\nserver.hot_restart_epoch: "+n)
			}

			s.install(c.script)
			if strings.Contains(c.script, ".pid") {
				epoch("1")
				text, _ := os.ReadFile(s.program + ".pid")
				pid, err := strconv.Atoi(strings.TrimSpace(string(text)))
				if err != nil {
					t.Fatal(err)
				}
				if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
					t.Fatal(err)
				}
			}
			s.await(s.ops, "/metrics", "\nmuster_agent_envoy_upgrade_failed 1")
			epoch(c.epoch)
			s.await(s.ops, "/readyz", "200")
			s.await(s.http, "/", "200 served")
			s.release()
			s.expect(<-result, "200 served")
			s.expect(s.ask(http.MethodGet, s.ops, "/metrics"), "muster_agent_envoy_exits_total 1\n")

			if c.epoch == "0" { // otherwise the next upgrade waits for the drain time
				s.install(`exec "$envoy" "$@"`)
				epoch("1")
				s.await(s.ops, "/metrics", "\nmuster_agent_envoy_upgrade_failed 0")
			}
		})
	}
}

func TestAgentEnvoy_LogsItsLastRequests(t *testing.T) {
	t.Parallel()
	s, store := newSupervised(t), startLogStore(t)
	s.apply(fmt.Sprintf(`global_rules: {http-logger: {uri: "http://%s/", inactive_timeout: 600, buffer_duration: 600, timeout: 60, log_format: {id: $arg_id}}}`, store.Addr()))
	s.start("--shutdown-delay", "0", "--drain-time", "1h")
	s.await(s.ops, "/readyz", "200")
	const requests = 20
	for n := range requests {
		s.expect(s.ask(http.MethodGet, s.http, "/?id=envoy-"+strconv.Itoa(n)), "200 served")
	}
	s.terminate()
	s.awaitExit()
	if got := len(store.from(&plane{id: "envoy"})); got != requests {
		t.Errorf("%d of %d requests are logged", got, requests)
	}
}
