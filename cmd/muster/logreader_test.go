package main

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/musterhq/muster/internal/testwait"
	"github.com/musterhq/muster/test/e2e/ports"
)

// pipedDaemon is a process whose stdout and stderr lead to one pipe, which nothing reads at first.
type pipedDaemon struct {
	cmd    *exec.Cmd
	reader *os.File
}

// logLab is a development server for daemons with piped logs.
type logLab struct {
	t      *testing.T
	offset int
}

func newLogLab(t *testing.T) logLab {
	t.Helper()
	offset, err := ports.Offset(7443, 7943, 7100, 7180, 9080, 7085, 7960)
	if err != nil {
		t.Fatal(err)
	}
	startDev(t, t.TempDir(), offset).output.await(t, 1, "muster dev is running")
	return logLab{t, offset}
}

func (l logLab) addr(port int) string { return fmt.Sprintf("127.0.0.1:%d", port+l.offset) }

func (l logLab) command(args ...string) *exec.Cmd {
	cmd := exec.CommandContext(l.t.Context(), os.Args[0], args...)
	cmd.Env = append(os.Environ(), runMain+"=1", "MUSTER_ADDR="+l.addr(7443), "MUSTER_API_KEY="+crashKey, "XDG_CONFIG_HOME="+l.t.TempDir())
	return cmd
}

func (l logLab) start(args ...string) pipedDaemon {
	l.t.Helper()
	reader, writer, err := os.Pipe()
	if err != nil {
		l.t.Fatal(err)
	}
	defer writer.Close()
	cmd := l.command(append(args, "--servers", l.addr(7943), "--ops-addr", l.addr(7085), "--log-format", "json")...)
	cmd.Stdout, cmd.Stderr = writer, writer
	if err := cmd.Start(); err != nil {
		l.t.Fatal(err)
	}
	l.t.Cleanup(func() {
		_ = cmd.Wait() // the test's context has killed it
		_ = reader.Close()
	})
	testwait.Until(l.t, "the daemon is ready", func() bool { return l.get(7085, "/readyz", "") != "" })
	return pipedDaemon{cmd, reader}
}

func (l logLab) startGateway(flags ...string) pipedDaemon {
	l.t.Helper()
	return l.start(append([]string{"gateway", "--node-id", "gw", "--http-addr", l.addr(9080), "--https-addr", ""}, flags...)...)
}

// get returns the status line and the body of a response with the status 200, and otherwise nothing.
func (l logLab) get(port int, path, userAgent string) string {
	req, err := http.NewRequestWithContext(l.t.Context(), http.MethodGet, "http://"+l.addr(port)+path, nil)
	if err != nil {
		l.t.Fatal(err)
	}
	req.Header.Set("User-Agent", userAgent)
	resp, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		return ""
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK {
		return ""
	}
	return resp.Status + string(body)
}

// send sends requests whose lines in the access log have 20 KB.
func (l logLab) send(requests int) {
	l.t.Helper()
	for n := range requests {
		if l.get(9080, "/echo/", strings.Repeat("x", 20_000)) == "" {
			l.t.Fatalf("request %d has failed", n)
		}
	}
}

// awaitLosses waits until `dp status` and the daemon's metrics count the dropped lines of a stream.
func (l logLab) awaitLosses(stream, daemon, cause string) {
	l.t.Helper()
	status := regexp.MustCompile(`log ` + stream + ` is failing for ` + daemon + ` .*` + cause + `; dropped lines: [1-9]`)
	testwait.Until(l.t, "dp status matches "+status.String(), func() bool {
		out, _ := l.command("dp", "status").CombinedOutput() // an error does not match
		return status.Match(out)
	})
	metrics := l.get(7085, "/metrics", "")
	if !regexp.MustCompile(`muster_log_dropped_lines_total{destination="` + stream + `"} [1-9]`).MatchString(metrics) {
		l.t.Errorf("the metrics count no lines:\n%s", metrics)
	}
}

func (d pipedDaemon) terminate(t *testing.T) {
	t.Helper()
	if err := d.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if err := d.cmd.Wait(); err != nil {
		t.Errorf("after SIGTERM: %v", err)
	}
}

func TestGateway_ServesAndStopsWhileItsLogReaderStalls(t *testing.T) {
	t.Parallel()
	l := newLogLab(t)
	gateway := l.startGateway()
	l.send(500)
	l.awaitLosses("stdout", "gw", "does not keep up")
	gateway.terminate(t)
}

func TestGateway_ServesAfterItsLogReaderHasEnded(t *testing.T) {
	t.Parallel()
	l := newLogLab(t)
	gateway := l.startGateway()
	_ = gateway.reader.Close()
	l.send(1)
	l.awaitLosses("stdout", "gw", "broken pipe")
	l.send(1)
	gateway.terminate(t)
}

func TestRelay_ServesAfterItsLogReaderHasEnded(t *testing.T) {
	t.Parallel()
	l := newLogLab(t)
	relay := l.start("relay", "--relay-id", "north", "--groups", "default", "--insecure", "--xds-addr", l.addr(7960), "--data-dir", t.TempDir())
	_ = relay.reader.Close()
	if err := relay.cmd.Process.Signal(syscall.SIGHUP); err != nil { // which it logs
		t.Fatal(err)
	}
	l.awaitLosses("stderr", "relay north", "broken pipe")
	relay.terminate(t)
}

func TestGateway_LogsItsVersionEveryRequestAndItsStop(t *testing.T) {
	t.Parallel()
	const requests = 100
	l := newLogLab(t)
	gateway := l.startGateway("--log-level", "error")
	log := make(chan []byte, 1)
	go func() {
		text, _ := io.ReadAll(gateway.reader) // missing lines fail the test
		log <- text
	}()
	l.send(requests)
	gateway.terminate(t)

	var logged int
	var version, reason string
	for line := range strings.Lines(string(<-log)) {
		var entry struct{ Msg, Version, Reason, Path string }
		if err := json.Unmarshal([]byte(line), &entry); err != nil {
			t.Fatalf("%.100q: %v", line, err)
		}
		switch {
		case entry.Path != "":
			logged++
		case entry.Msg == "starting":
			version = entry.Version
		case entry.Msg == "stopping":
			reason = entry.Reason
		}
	}
	printed, err := l.command("version").Output()
	if err != nil || !strings.HasPrefix(string(printed), "muster "+version+" ") {
		t.Errorf("the log has the version %q, and the command says %q: %v", version, printed, err)
	}
	if logged != requests || !strings.Contains(reason, "terminated") {
		t.Errorf("the log has %d of %d requests, and the reason %q for the stop", logged, requests, reason)
	}
}
