package cli

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
)

// What reads logs in JSON reads nothing else, and SIGHUP, which `systemctl reload` sends, ends
// nothing.
func TestServer_ReloadsOnHangupAndLogsJSONOnly(t *testing.T) {
	dir := t.TempDir()
	settings := "server_id: a\ndata_dir: data\nadmin_addr: 127.0.0.1:0\nxds_addr: 127.0.0.1:0\ninsecure: true\nbootstrap: true\nlog_format: json\n"
	write := func(more string) {
		t.Helper()
		if err := os.WriteFile(filepath.Join(dir, "server.yaml"), []byte(settings+more), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("log_level: warn\n")
	_, said, stop := background(t, dir, nil, "server", "--config", "server.yaml")
	said.await(t, `admin on`)
	for _, c := range []struct{ settings, says string }{
		{"log_level: wrong\n", `"level":"ERROR","msg":"cannot reload the settings; the old ones remain in effect"`},
		{"log_level: debug\n", `"msg":"settings reloaded","log_level":"DEBUG"`},
		{"log_level: info\nshutdown_grace: 7s\n", `"msg":"changed settings need a restart","settings":\["shutdown_grace"\]`},
	} {
		write(c.settings)
		if err := syscall.Kill(os.Getpid(), syscall.SIGHUP); err != nil {
			t.Fatal(err)
		}
		said.await(t, c.says)
	}
	if code := stop(); code != 0 {
		t.Errorf("exit code %d", code)
	}
	for line := range strings.Lines(said.String()) {
		if !json.Valid([]byte(line)) {
			t.Errorf("not JSON: %s", line)
		}
	}
}

func TestServer_FailedStartLeavesNoFiles(t *testing.T) {
	dir := t.TempDir()
	for _, args := range [][]string{
		{"--insecure"}, // nobody said bootstrap: the directory is a mistake
		nil,            // neither a certificate nor a way to get one
	} {
		args = append([]string{"server", "--server-id", "a", "--data-dir", "wrong", "--log-format", "json", "--admin-addr", "127.0.0.1:0", "--xds-addr", "127.0.0.1:0"}, args...)
		code, _, said := run(t, dir, nil, args...)
		start, failure, _ := strings.Cut(said, "\n")
		onlyJSON := json.Valid([]byte(start)) && json.Valid([]byte(failure))
		if _, err := os.Stat(filepath.Join(dir, "wrong")); code != cmdline.ExitInvalid || !onlyJSON || !os.IsNotExist(err) {
			t.Errorf("%v: %d, %v\n%s", args, code, err, said)
		}
	}
}
