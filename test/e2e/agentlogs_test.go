//go:build e2e

package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

// logUserAgents makes the group log to a file, and to stdout unless the access log is off.
func (s *supervised) logUserAgents(accessLog bool) {
	s.t.Helper()
	s.apply(fmt.Sprintf(`
settings: {access_log: {enabled: %t}}
global_rules: {file-logger: {path: logs/a.log, log_format: {user_agent: $http_user_agent}}}`, accessLog))
}

// sendAs sends a request, and returns an error unless it is served.
func (s *supervised) sendAs(userAgent string) error {
	req, err := http.NewRequestWithContext(s.t.Context(), http.MethodGet, "http://"+s.http, nil)
	if err != nil {
		return err
	}
	req.Header.Set("User-Agent", userAgent)
	_, err = bodyOfOK((&http.Transport{DisableKeepAlives: true}).RoundTrip(req))
	return err
}

// stalledFile creates a named pipe whose reader never reads.
func stalledFile(t *testing.T, path string) {
	t.Helper()
	if err := syscall.Mkfifo(path, 0o600); err != nil {
		t.Fatal(err)
	}
	reader, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = reader.Close() })
}

func (s *supervised) awaitStatus(pattern string) {
	s.t.Helper()
	if err := eventually(s.t.Context(), 2*time.Minute, func() error {
		status, err := s.site.CLI(s.t.Context(), "", "dp", "status")
		if err == nil && !regexp.MustCompile(pattern).MatchString(status) {
			return fmt.Errorf("dp status does not match %s:\n%s", pattern, status)
		}
		return err
	}); err != nil {
		s.t.Fatal(err)
	}
}

func TestAgentEnvoy_LosesNoLineInAHotRestartOrShutdown(t *testing.T) {
	t.Parallel()
	s, logs := newSupervised(t), t.TempDir()
	printed := filepath.Join(t.TempDir(), "stdout")
	s.logUserAgents(true)
	s.stdout = printed
	s.start("--log-dir", logs, "--shutdown-delay", "0", "--drain-time", "2s")
	s.await(s.ops, "/readyz", "200")

	// Such lines span the writes of Envoy, and try to name another file.
	userAgent := `","muster.file":"b.log` + strings.Repeat("x", 3000)
	var mu sync.Mutex
	sent := 0
	stop := repeatedly(t, "requests", 2, func() error {
		mu.Lock()
		sent++
		mu.Unlock()
		return s.sendAs(userAgent)
	})
	s.install(`exec "$envoy" "$@"`)
	s.await(s.admin, "/stats?filter=hot_restart_epoch|workers_started", "workers_started: 1\nserver.hot_restart_epoch: 1")
	stop()
	s.terminate()
	s.awaitExit()

	for _, file := range []string{printed, filepath.Join(logs, "a.log")} {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		logged := 0
		for line := range strings.Lines(string(text)) {
			var entry map[string]any
			if json.Unmarshal([]byte(line), &entry) == nil && entry["user_agent"] == userAgent && entry["muster.file"] == nil {
				logged++
			}
		}
		if logged != sent {
			t.Errorf("%s has whole lines for %d of %d requests", file, logged, sent)
		}
	}
	if files, err := os.ReadDir(logs); err != nil || len(files) != 1 {
		t.Errorf("the directory has %v: %v", files, err)
	}
}

func TestAgentEnvoy_ServesWhileALogFileStalls(t *testing.T) {
	t.Parallel()
	s, logs := newSupervised(t), t.TempDir()
	stalledFile(t, filepath.Join(logs, "a.log"))
	s.logUserAgents(false)
	s.start("--log-dir", logs, "--max-heap", "64", "--shutdown-delay", "0")
	s.await(s.ops, "/readyz", "200")
	for n := range 2000 { // 80 MB
		if err := s.sendAs(strings.Repeat("x", 40_000)); err != nil {
			t.Fatalf("request %d: %v", n, err)
		}
	}
	s.awaitStatus(`log ` + regexp.QuoteMeta(logs) + ` is failing for envoy .*; dropped lines: [1-9]`)
	s.expect(s.ask(http.MethodGet, s.ops, "/metrics"), `muster_log_dropped_lines_total{destination="`+logs+`"} 1`)
	s.terminate()
	s.awaitExit()
}

// Envoy writes all its files under one lock, so one that the operator has named holds up the access log too.
func TestAgentEnvoy_NamesTheBufferThatItsOwnFileFills(t *testing.T) {
	t.Parallel()
	s, file := newSupervised(t), filepath.Join(t.TempDir(), "admin.log")
	stalledFile(t, file)
	s.args = []string{"--config-yaml", fmt.Sprintf(`admin: {access_log: [{name: file, typed_config: {
		"@type": type.googleapis.com/envoy.extensions.access_loggers.file.v3.FileAccessLog, path: %q, log_format: {text_format_source: {inline_string: %q}}}}]}`,
		file, strings.Repeat("x", 70_000))}
	s.start("--max-heap", "64")
	s.await(s.ops, "/readyz", "200")
	for range 2000 {
		_ = s.sendAs(strings.Repeat("x", 40_000)) // the last ones are refused
	}
	s.awaitStatus(`envoy reached the limit on memory .*filesystem\.write_total_buffered`)
}
