package debugsocket

import (
	"bytes"
	"context"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.uber.org/goleak"

	"github.com/musterhq/muster/internal/testwait"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// shortDir returns a directory that does not exist yet, and whose path leaves room for a socket.
func shortDir(t *testing.T) string {
	t.Helper()
	parent, err := os.MkdirTemp("", "debug")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(parent) })
	return filepath.Join(parent, "data")
}

// get returns the status of a request, or 0.
func get(dir, path string) int {
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(context.Context, string, string) (net.Conn, error) {
		return net.Dial("unix", filepath.Join(dir, Name))
	}}}
	resp, err := client.Get("http://localhost" + path)
	if err != nil {
		return 0
	}
	defer resp.Body.Close()
	return resp.StatusCode
}

func start(t *testing.T, dir string) (stop func()) {
	t.Helper()
	stop = Start(Config{Dir: dir, Logger: slog.New(slog.DiscardHandler)})
	testwait.Until(t, "the socket has a heap profile", func() bool { return get(dir, "/debug/pprof/heap") == http.StatusOK })
	return stop
}

func TestStart_ServesProfilesToItsUserAlone(t *testing.T) {
	dir := shortDir(t)
	stop := start(t, dir)
	if info, err := os.Stat(filepath.Join(dir, Name)); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the socket is %v: %v", info, err)
	}
	if got := get(dir, "/debug/pprof/cmdline"); got != http.StatusNotFound {
		t.Errorf("the command line, which may have a join token, has the status %d", got)
	}
	stop()
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("left behind: %v, %v", left, err)
	}
}

func TestStart_ReplacesTheSocketOfAKilledProcess(t *testing.T) {
	dir := shortDir(t)
	listener, _, err := listen(filepath.Join(dir, Name), false)
	if err != nil {
		t.Fatal(err)
	}
	_ = listener.Close()
	start(t, dir)()
}

func TestStart_LogsAFailure(t *testing.T) {
	taken := shortDir(t)
	defer start(t, taken)()
	for dir, want := range map[string]string{
		taken:                               "another process has the socket",
		filepath.Join(taken, Name, "below"): "not a directory",
		filepath.Join(taken, strings.Repeat("x", 110)): "too long",
	} {
		var log bytes.Buffer
		Start(Config{Dir: dir, Logger: slog.New(slog.NewTextHandler(&log, nil))})()
		if !strings.Contains(log.String(), want) {
			t.Errorf("the log says %q, want %q", &log, want)
		}
	}
	if got := get(taken, "/debug/pprof/heap"); got != http.StatusOK {
		t.Errorf("after a second process has ended, the first one's socket has the status %d", got)
	}
}

func TestStart_PassesTheSocketToASuccessor(t *testing.T) {
	dir, log := shortDir(t), slog.New(slog.DiscardHandler)
	stopOld := start(t, dir)
	old, err := os.Stat(filepath.Join(dir, Name))
	if err != nil {
		t.Fatal(err)
	}
	replaced := func() bool {
		now, err := os.Stat(filepath.Join(dir, Name))
		if err != nil {
			t.Fatal(err)
		}
		return !os.SameFile(old, now)
	}
	tookOver := make(chan struct{})
	Start(Config{Dir: dir, Logger: log, TookOver: tookOver})()
	if replaced() {
		t.Error("a successor that has failed has replaced the socket")
	}
	close(tookOver)
	defer Start(Config{Dir: dir, Logger: log, TookOver: tookOver})()
	testwait.Until(t, "the successor has the socket", replaced)
	stopOld()
	if got := get(dir, "/debug/pprof/heap"); got != http.StatusOK {
		t.Errorf("after the old process has ended, the status is %d", got)
	}
}
