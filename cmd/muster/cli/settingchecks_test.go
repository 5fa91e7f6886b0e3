package cli

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/cmd/muster/internal/daemon"
	"github.com/musterhq/muster/internal/testmode"
	"github.com/musterhq/muster/raftstore"
	"github.com/musterhq/muster/test/e2e/ports"
)

// workingSettings returns a file with which a daemon starts on loopback, apart from one setting.
func workingSettings(name, upstream, key, value string) string {
	const free = "127.0.0.1:0"
	values := map[string]map[string]string{
		"server":  {"server_id": "a", "data_dir": "d", "admin_addr": free, "xds_addr": free, "insecure": "true", "bootstrap": "true"},
		"relay":   {"servers": upstream, "data_dir": "d", "xds_addr": free, "insecure": "true"},
		"agent":   {"servers": upstream, "data_dir": "d", "xds_addr": free},
		"gateway": {"servers": upstream, "http_addr": free, "https_addr": free, "ops_addr": free},
	}[name]
	delete(values, key)
	text := key + ": " + value + "\n"
	for _, k := range slices.Sorted(maps.Keys(values)) {
		text += k + ": " + values[k] + "\n"
	}
	return text
}

// startOnce runs a daemon with f.yaml until it has started, or has refused to.
func startOnce(t *testing.T, dir, name string) (refused bool, said string) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	stderr, ended := newLines(), make(chan int, 1)
	env := testEnv(dir, nil, newLines(), stderr)
	env.serverFatal = func(err error) {
		// A server accepts a disk_timeout that its first writes may exceed. That is no refusal to start.
		if stalled := new(raftstore.DiskStalledError); !errors.As(err, &stalled) {
			t.Errorf("the server cannot continue: %v", err)
		}
	}
	go func() { ended <- Run(ctx, []string{name, "--config", "f.yaml"}, env) }()
	for {
		select {
		case code := <-ended:
			return code != 0, stderr.String()
		case <-stderr.wake:
			if strings.Contains(stderr.String(), "Ctrl-C stops") {
				cancel()
			}
		}
	}
}

// Each setting gets values that few accept, so a check that only the daemon makes shows here, also for a new setting.
func TestConfigPrint_RefusesWhatTheDaemonRefuses(t *testing.T) {
	testmode.SkipIfShort(t)
	t.Parallel()
	upstream := ports.Addr(t)
	// These name something that only the daemon opens or runs, or allow it to start without a certificate.
	opened := regexp.MustCompile(`_file$|socket$|^(servers|join_token|envoy|insecure|bootstrap)$`)
	for _, name := range daemon.Names() {
		_, settings := daemon.Command(testEnv("", nil, newLines(), newLines()).newApp(), name)
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for _, s := range settings {
				if opened.MatchString(s.Key) || (name == "gateway" && s.Key == "log_dir") {
					continue
				}
				for _, value := range []string{"512Mi", `"=/ *"`, "-1", "1", "1us", "true"} {
					dir := t.TempDir()
					writeSettings(t, dir, "f.yaml", workingSettings(name, upstream, s.Key, value))
					code, _, printSaid := run(t, dir, nil, "config", "print", name, "--resolved", "--config", "f.yaml")
					if refused, said := startOnce(t, dir, name); refused != (code != 0) {
						t.Errorf("%s: %s: the daemon refuses it: %t, and config print exits with %d\n%s%s", s.Key, value, refused, code, said, printSaid)
					}
				}
			}
		})
	}
}

func TestConfigPrint_SaysWhyItRefuses(t *testing.T) {
	t.Parallel()
	const recipient = "backup_recipient: age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p\n"
	for _, c := range [][3]string{
		{"gateway", "max_heap: 512Mi", "f.yaml:1: max_heap: want auto, or an integer"},
		{"agent", "max_heap: 512Mi", "f.yaml:1: max_heap: want auto, or an integer"},
		{"agent", "max_connections: 0", "must be greater than 0"},
		{"gateway", "labels: {zone: north}", "[zone=north"},
		{"relay", "join_token: t\nspiffe_socket: s", "use only one"},
		{"relay", "fallback_store: s3://bucket/p\nfallback_store_endpoint: ftp://127.0.0.1", "neither https nor http"},
		{"server", recipient + "backup_store: s3://bucket/p\nbackup_interval: 1s", "at least 10s"},
		{"server", "admin_addr: 127.0.0.1:74430", "admin_addr: \"127.0.0.1:74430\" is not valid"},
		{"server", "ops_addr: 0.0.0.0:7444", "loopback"},
		{"server", "leader_lease: 1h", "leader_lease (1h0m0s) <= heartbeat_timeout"},
	} {
		dir := t.TempDir()
		writeSettings(t, dir, "f.yaml", c[1]+"\n")
		if code, _, said := run(t, dir, nil, "config", "print", c[0], "--resolved", "--config", "f.yaml"); code != 2 || !strings.Contains(said, c[2]) {
			t.Errorf("%s with %q: exit code %d, want 2 and %q\n%s", c[0], c[1], code, c[2], said)
		}
	}
}

func TestSettings_WithoutAValueWarnAndNameTheDefault(t *testing.T) {
	t.Parallel()
	const group = `that of a join token or SPIFFE certificate, else the context's, else "default"`
	for _, c := range []struct{ name, text, flag, place, key, fallback string }{
		{"gateway", "http_addr:", "", "f.yaml:1", "http_addr", ":9080"},
		{"gateway", "node_id: g\nops_addr: ~", "", "f.yaml:2", "ops_addr", "127.0.0.1:7085"},
		{"gateway", "group:", "", "f.yaml:1", "group", group},
		{"agent", `group: ""`, "", "f.yaml:1", "group", group},
		{"agent", "group: edge", "--group=", "--group", "group", group},
		{"agent", "shutdown_delay:", "", "f.yaml:1", "shutdown_delay", "5s with --ops-addr, otherwise 0s"},
		{"relay", "groups: []", "", "f.yaml:1", "groups", "all that match selector"},
		{"relay", "manifest_key_file:", "", "f.yaml:1", "manifest_key_file", "none"},
		{"server", `admin_addr: ""`, "", "f.yaml:1", "admin_addr", "127.0.0.1:7443"},
		{name: "gateway", text: `http_addr: ""`},
		{name: "gateway", text: `https_addr: ""`},
		{name: "gateway", text: `ops_addr: ""`},
		{name: "gateway", text: "http_addr:", flag: "--http-addr=:80"},
		{name: "server", text: `raft_addr: ""`},
	} {
		dir := t.TempDir()
		writeSettings(t, dir, "f.yaml", c.text+"\n")
		want := ""
		if c.key != "" {
			want = fmt.Sprintf("Warning: %s: %s has no value, so its default is used: %s\n", c.place, c.key, c.fallback)
		}
		if code, _, said := run(t, dir, nil, strings.Fields("config print "+c.name+" --resolved --config f.yaml "+c.flag)...); code != 0 || said != want {
			t.Errorf("%s with %q %s: exit code %d and %q, want %q", c.name, c.text, c.flag, code, said, want)
		}
	}
	for _, name := range daemon.Names() {
		dir := t.TempDir()
		writeSettings(t, dir, "f.yaml", workingSettings(name, ports.Addr(t), "log_level", ""))
		if refused, said := startOnce(t, dir, name); refused || !regexp.MustCompile(`WARN .*no value.* setting=log_level at=f.yaml:1 default=info\n`).MatchString(said) {
			t.Errorf("%s does not start with a warning:\n%s", name, said)
		}
	}
}
