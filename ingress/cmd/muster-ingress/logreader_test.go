package main

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/musterhq/muster/internal/testwait"
	"github.com/musterhq/muster/test/e2e/ports"
)

// runMain makes the test's binary behave as muster-ingress.
const runMain = "TEST_RUN_INGRESS_MAIN"

func TestMain(m *testing.M) {
	if os.Getenv(runMain) != "" {
		main()
	}
	os.Exit(m.Run())
}

// failingController is a controller whose API server and muster server fail, so that it keeps logging.
type failingController struct {
	cmd    *exec.Cmd
	status string // the URL of --status-addr
}

func startFailingController(t *testing.T, stderr *os.File) failingController {
	t.Helper()
	failing := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "unavailable", http.StatusInternalServerError)
	}))
	t.Cleanup(failing.Close)
	home := t.TempDir()
	kubeconfig := filepath.Join(home, "kubeconfig")
	text := fmt.Sprintf("{current-context: a, contexts: [{name: a, context: {cluster: a}}], clusters: [{name: a, cluster: {server: %q}}]}", failing.URL)
	if err := os.WriteFile(kubeconfig, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	port, err := ports.Free()
	if err != nil {
		t.Fatal(err)
	}
	addr := fmt.Sprintf("127.0.0.1:%d", port)
	cmd := exec.CommandContext(t.Context(), os.Args[0], "--service", "envoy", "--kubeconfig", kubeconfig, "--addr", failing.URL, "--status-addr", addr)
	cmd.Env, cmd.Stderr = []string{runMain + "=1", "HOME=" + home}, stderr
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	_ = stderr.Close()
	t.Cleanup(func() { _ = cmd.Wait() }) // the test's context has killed it
	return failingController{cmd, "http://" + addr}
}

func (c failingController) awaitMetric(t *testing.T, pattern string) {
	t.Helper()
	testwait.Until(t, "the metrics match "+pattern, func() bool {
		resp, err := http.Get(c.status + "/metrics")
		if err != nil {
			return false
		}
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		return err == nil && regexp.MustCompile(pattern).Match(body)
	})
}

func (c failingController) terminate(t *testing.T) {
	t.Helper()
	if err := c.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if err := c.cmd.Wait(); err != nil {
		t.Errorf("after SIGTERM: %v", err)
	}
}

func newPipe(t *testing.T) (reader, writer *os.File) {
	t.Helper()
	reader, writer, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = reader.Close() })
	return reader, writer
}

func TestController_RunsAfterItsLogReaderHasEnded(t *testing.T) {
	t.Parallel()
	reader, writer := newPipe(t)
	_ = reader.Close()
	c := startFailingController(t, writer)
	c.awaitMetric(t, `muster_log_dropped_lines_total{destination="stderr"} [1-9]`)
	c.terminate(t)
}

func TestController_RunsAndStopsWhileItsLogReaderStalls(t *testing.T) {
	t.Parallel()
	_, writer := newPipe(t)
	fd := int(writer.Fd())
	if err := syscall.SetNonblock(fd, true); err != nil {
		t.Fatal(err)
	}
	for err := error(nil); err == nil; { // until the pipe is full
		_, err = syscall.Write(fd, []byte("\n"))
	}
	if err := syscall.SetNonblock(fd, false); err != nil {
		t.Fatal(err)
	}
	c := startFailingController(t, writer)
	c.awaitMetric(t, `muster_log_dropped_lines_total{destination="stderr"} 0`)
	c.terminate(t)
}

func TestController_LogsItsVersionAndItsStop(t *testing.T) {
	t.Parallel()
	reader, writer := newPipe(t)
	c := startFailingController(t, writer)
	log := bufio.NewReader(reader)
	if first, err := log.ReadString('\n'); !regexp.MustCompile(`msg=starting .*version=v?\d+\.\d+`).MatchString(first) {
		t.Errorf("the first line is %q: %v", first, err)
	}
	rest := make(chan []byte, 1)
	go func() {
		text, _ := io.ReadAll(log) // a missing line fails the test
		rest <- text
	}()
	c.terminate(t)
	if text := string(<-rest); !strings.Contains(text, `msg=stopping reason="terminated`) {
		t.Errorf("the log goes on with:\n%s", text)
	}
}
