package cli

import (
	"bytes"
	"context"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/testmode"
	"github.com/musterhq/muster/internal/testwait"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/test/e2e/ports"
)

// lines collects output and tells when a pattern has appeared.
type lines struct {
	mu   sync.Mutex
	buf  bytes.Buffer
	wake chan struct{}
}

func newLines() *lines { return &lines{wake: make(chan struct{}, 1)} }

func (l *lines) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	select {
	case l.wake <- struct{}{}:
	default:
	}
	return l.buf.Write(p)
}

func (l *lines) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.String()
}

func (l *lines) await(t *testing.T, pattern string) []string {
	t.Helper()
	re := regexp.MustCompile(pattern)
	timeout := time.NewTimer(2 * time.Minute)
	defer timeout.Stop()
	for {
		if m := re.FindStringSubmatch(l.String()); m != nil {
			return m
		}
		select {
		case <-l.wake:
		case <-timeout.C:
			t.Fatalf("no %q in:\n%s", pattern, l)
		}
	}
}

// background runs a command that ends with its context, and returns its output
// and a function that interrupts it and returns its exit code.
func background(t *testing.T, dir string, vars map[string]string, args ...string) (stdout, stderr *lines, stop func() int) {
	t.Helper()
	testmode.SkipIfShort(t)
	stdout, stderr = newLines(), newLines()
	ctx, cancel := context.WithCancel(t.Context())
	code := make(chan int, 1)
	go func() { code <- Run(ctx, args, testEnv(dir, vars, stdout, stderr)) }()
	stop = sync.OnceValue(func() int {
		cancel()
		return <-code
	})
	t.Cleanup(func() { stop() })
	return stdout, stderr, stop
}

// firstKey returns the API key that a new server has created.
func (l *lines) firstKey(t *testing.T) string {
	t.Helper()
	key, err := os.ReadFile(l.await(t, `The first API key is in (.+)\.\n`)[1])
	if err != nil {
		t.Fatal(err)
	}
	return strings.TrimSpace(string(key))
}

func testEnv(dir string, vars map[string]string, stdout, stderr *lines) Env {
	return Env{
		Stdin: strings.NewReader(""), Stdout: stdout, Stderr: stderr, Dir: dir, Now: time.Now, passphraseWork: 10,
		LookupEnv: func(key string) (string, bool) {
			v, ok := vars[key]
			return v, ok
		},
	}
}

func run(t *testing.T, dir string, vars map[string]string, args ...string) (code int, stdout, stderr string) {
	t.Helper()
	o, e := newLines(), newLines()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	code = Run(ctx, args, testEnv(dir, vars, o, e))
	return code, o.String(), e.String()
}

func TestServer_RunsWithAGatewayAndStops(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	err := os.WriteFile(filepath.Join(dir, "server.yaml"), []byte("server_id: a\ndata_dir: data\nadmin_addr: 127.0.0.1:0\nxds_addr: 127.0.0.1:0\ninsecure: true\nbootstrap: true\nlog_level: error\n"), 0o600)
	if err != nil {
		t.Fatal(err)
	}
	_, said, stopServer := background(t, dir, nil, "server", "--config", "server.yaml")
	key := said.firstKey(t)
	addrs := said.await(t, `admin on (\S+), xDS on (\S+)\.`)
	vars := map[string]string{"MUSTER_ADDR": addrs[1], "MUSTER_API_KEY": key}

	if code, _, stderr := run(t, dir, vars, "group", "create", "default"); code != 0 {
		t.Fatalf("group create: %d\n%s", code, stderr)
	}
	for format, want := range map[string]string{"table": "Group default:\nThe health", "json": `"group": "default"`} {
		if code, out, stderr := run(t, dir, vars, "upstream", "status", "-A", "-o", format); code != 0 || !strings.Contains(out, want) {
			t.Errorf("upstream status -A: %d\n%s%s", code, out, stderr)
		}
	}
	file := filepath.Join(dir, "a.yaml")
	err = os.WriteFile(file, []byte("services:\n- id: a\n  name: a\n  upstream: {nodes: [{host: 127.0.0.1, port: 1, weight: 1}]}\n  routes: [{id: a, name: a, uris: [/a]}]\n"), 0o600)
	if err != nil {
		t.Fatal(err)
	}
	status, err := ports.Free()
	if err != nil {
		t.Fatal(err)
	}
	statusAddr := net.JoinHostPort("127.0.0.1", strconv.Itoa(status))
	_, gateway, stopGateway := background(t, dir, vars, "gateway", "--servers", addrs[2], "--node-id", "g1",
		"--http-addr", "127.0.0.1:0", "--https-addr", "", "--ops-addr", statusAddr, "--require-revision")
	gateway.await(t, "xDS stream opened")
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: time.Minute}
	readiness := func(want string) {
		testwait.Until(t, "/readyz says "+want, func() bool {
			resp, err := client.Get("http://" + statusAddr + "/readyz")
			if err != nil {
				t.Fatal(err)
			}
			defer resp.Body.Close()
			body, _ := io.ReadAll(resp.Body)
			return strings.Contains(string(body), want)
		})
	}
	readiness("nothing has been written")
	if code, _, stderr := run(t, dir, vars, "apply", "-f", "a.yaml", "--wait"); code != 0 || !strings.Contains(stderr, "1 data plane acknowledged r1") {
		t.Fatalf("apply: %d\n%s", code, stderr)
	}
	readiness(`"ok"`)
	resp, err := client.Get("http://" + statusAddr + "/status")
	if err != nil {
		t.Fatal(err)
	}
	if resp.Body.Close(); resp.StatusCode != http.StatusOK {
		t.Errorf("the gateway's status is %d", resp.StatusCode)
	}
	if code := stopGateway(); code != 0 {
		t.Errorf("the gateway's exit code is %d", code)
	}
	code, stdout := 0, ""
	for deadline := time.Now().Add(time.Minute); code == 0 && !strings.Contains(stdout, "OFFLINE") && time.Now().Before(deadline); {
		code, stdout, _ = run(t, dir, vars, "dp", "status") // the server may not have seen the end of the stream
	}
	if code != 0 || !strings.Contains(stdout, "OFFLINE") {
		t.Errorf("dp status after the gateway stopped: %d\n%s", code, stdout)
	}
	if code := stopServer(); code != 0 {
		t.Errorf("the server's exit code is %d\n%s", code, said)
	}
	if kept, err := os.ReadFile(filepath.Join(dir, "data", "api-keys.json")); err != nil || bytes.Contains(kept, []byte(key)) {
		t.Errorf("the key file holds the key itself, or is not there: %v", err)
	}
}

func TestDev_BannerHasWorkingCommands(t *testing.T) {
	t.Parallel()
	offset, err := ports.Offset(7443, 7943, 7180, 9080, 9443, 7085)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	stdout, stderr, stop := background(t, dir, nil, "dev", "--data-dir", "data dir", "--listen-offset", strconv.Itoa(offset))
	url := stdout.await(t, `(?m)^  curl (http\S+)$`)[1]
	export := stdout.await(t, `(?m)^  export MUSTER_ADDR=(\S+) MUSTER_API_KEY="\$\(cat '(.*)'\)"$`)
	stdout.await(t, `bootstrap envoy`)

	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: time.Minute}
	resp, err := client.Get(url)
	if err != nil {
		t.Fatal(err)
	}
	if resp.Body.Close(); resp.StatusCode != http.StatusOK {
		t.Errorf("curl %s: %d", url, resp.StatusCode)
	}
	key, err := os.ReadFile(export[2])
	if err != nil {
		t.Fatal(err)
	}
	vars := map[string]string{"MUSTER_ADDR": export[1], "MUSTER_API_KEY": strings.TrimSpace(string(key))}
	if code, out, said := run(t, dir, vars, "dp", "status", "-o", "json"); code != 0 || !strings.Contains(out, `"state": "SYNCED"`) {
		t.Errorf("dp status: %d\n%s%s", code, out, said)
	}
	// The same ports once more: it says which number to try.
	if code, _, said := run(t, dir, nil, "dev", "--data-dir", "other", "--listen-offset", strconv.Itoa(offset)); code != cmdline.ExitConflict || !strings.Contains(said, "Try: muster dev --listen-offset") {
		t.Errorf("a second dev on the same ports: %d\n%s", code, said)
	}
	if code := stop(); code != 0 {
		t.Errorf("exit code %d\n%s", code, stderr)
	}
	if !strings.Contains(stderr.String(), "Stopped.") {
		t.Errorf("stderr: %s", stderr)
	}
}

func TestSync_ManyPages(t *testing.T) {
	srv, err := startFakeServer()
	if err != nil {
		t.Fatal(err)
	}
	defer srv.stop()
	dir := t.TempDir()
	vars := map[string]string{"MUSTER_ADDR": srv.addr, "MUSTER_API_KEY": "alice-key"}
	const many = 2*listPage + 1
	var all strings.Builder
	all.WriteString("consumers:\n")
	for i := range many {
		all.WriteString("- username: u" + strconv.Itoa(i) + "\n")
	}
	for name, text := range map[string]string{"all.yaml": all.String(), "one.yaml": "consumers:\n- username: u0\n"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if code, _, said := run(t, dir, vars, "group", "create", "default"); code != 0 {
		t.Fatal(said)
	}
	if code, _, said := run(t, dir, vars, "apply", "-f", "all.yaml"); code != 0 {
		t.Fatal(said)
	}
	if code, out, _ := run(t, dir, vars, "get"); code != 0 || strings.Count(out, "consumer/") != many {
		t.Errorf("get: %d with %d of %d consumers", code, strings.Count(out, "consumer/"), many)
	}
	code, out, said := run(t, dir, vars, "sync", "-f", "one.yaml", "--yes")
	if code != 0 || strings.Count(out, " deleted\n") != many-1 || !strings.HasSuffix(out, "group default → r2\n") {
		t.Errorf("sync: %d with %d deletions\n%s", code, strings.Count(out, " deleted\n"), said)
	}
}

func TestEdit_OverwritesNoOtherChange(t *testing.T) {
	t.Run("at a later revision", func(t *testing.T) { editDuringAChange(t, false, "r2") })
	t.Run("at the same revision after a restore", func(t *testing.T) { editDuringAChange(t, true, "r1") })
}

// editDuringAChange edits a consumer while somebody changes it, and expects a conflict that names the revision.
func editDuringAChange(t *testing.T, restore bool, revision string) {
	t.Helper()
	srv, err := startFakeServer()
	if err != nil {
		t.Fatal(err)
	}
	defer srv.stop()
	dir := t.TempDir()
	vars := map[string]string{"MUSTER_ADDR": srv.addr, "MUSTER_API_KEY": "alice-key", "TMPDIR": dir, "EDITOR": "sh editor"}
	for name, text := range map[string]string{
		"a.yaml": "consumers: [{username: a, description: old}]\n", "b.yaml": "consumers: [{username: a, description: new}]\n",
		"editor": "touch open; until [ -e close ]; do sleep 0.02; done; sed -i.bak s/old/mine/ \"$1\"\n",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	var beforeApply *state.State
	for _, args := range [][]string{{"group", "create", "default"}, {"apply", "-f", "a.yaml"}} {
		beforeApply = srv.store.State()
		if code, _, said := run(t, dir, vars, args...); code != 0 {
			t.Fatal(said)
		}
	}
	type outcome struct {
		code int
		said string
	}
	edited := make(chan outcome, 1)
	go func() {
		code, _, said := run(t, dir, vars, "edit", "consumer/a")
		edited <- outcome{code, said}
	}()
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(10 * time.Millisecond) {
		if _, err := os.Stat(filepath.Join(dir, "open")); err == nil {
			break
		} else if time.Now().After(deadline) {
			t.Fatal("the editor did not start")
		}
	}
	if restore {
		srv.store.mu.Lock()
		srv.store.st = beforeApply
		srv.store.mu.Unlock()
	}
	if code, _, said := run(t, dir, vars, "apply", "-f", "b.yaml"); code != 0 {
		t.Error(said)
	}
	if err := os.WriteFile(filepath.Join(dir, "close"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if got := <-edited; got.code != cmdline.ExitConflict || !strings.Contains(got.said, "consumer/a was changed by alice at "+revision+" while you edited it") {
		t.Errorf("edit: %d\n%s", got.code, got.said)
	}
}
