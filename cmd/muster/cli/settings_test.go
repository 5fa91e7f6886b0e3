package cli

import (
	"encoding/json"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/cmd/muster/internal/daemon"
	"github.com/musterhq/muster/internal/testwait"
	"github.com/musterhq/muster/test/e2e/ports"
)

// What `config print` writes, with its comment signs taken away, is a
// configuration file that says the same as the defaults.
func TestSettings_AllWorkInTheFile(t *testing.T) {
	dir := t.TempDir()
	code, template, said := run(t, dir, nil, "config", "print")
	if code != 0 {
		t.Fatalf("config print: %d\n%s", code, said)
	}
	text := regexp.MustCompile(`(?m)^#([a-z_]+: )`).ReplaceAllString(template, "$1")
	if err := os.WriteFile(filepath.Join(dir, "all.yaml"), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	type resolved struct{ Key, Value, Source string }
	resolve := func(args ...string) map[string]resolved {
		t.Helper()
		code, out, said := run(t, dir, nil, append([]string{"config", "print", "--resolved", "-o", "json"}, args...)...)
		var list []resolved
		if code != 0 || json.Unmarshal([]byte(out), &list) != nil {
			t.Fatalf("config print --resolved %v: %d\n%s%s", args, code, out, said)
		}
		byKey := map[string]resolved{}
		for _, r := range list {
			byKey[r.Key] = r
		}
		return byKey
	}
	fromDefaults, fromFile := resolve(), resolve("--config", "all.yaml")
	want := len(daemon.ServerSettings())
	if len(fromFile) != want {
		t.Fatalf("%d of %d settings", len(fromFile), want)
	}
	for key, r := range fromFile {
		if r.Source != "all.yaml" || r.Value != fromDefaults[key].Value {
			t.Errorf("%s is %q from %s, by default %q", key, r.Value, r.Source, fromDefaults[key].Value)
		}
	}
}

func writeSettings(t *testing.T, dir, name, text string) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestSettings_RemovedNamesAreRefused(t *testing.T) {
	t.Parallel()
	for _, c := range [][3]string{
		{"server", "join", "servers"},
		{"server", "raft_tls_ca_file", "servers_ca_file"},
		{"server", "raft_tls_cert_file", "servers_cert_file"},
		{"server", "raft_tls_key_file", "servers_key_file"},
		{"relay", "upstream", "servers"},
		{"relay", "upstream_ca_file", "servers_ca_file"},
		{"relay", "upstream_cert_file", "servers_cert_file"},
		{"relay", "upstream_key_file", "servers_key_file"},
		{"relay", "second_home", "fallback_store"},
		{"relay", "second_home_key_file", "fallback_store_key_file"},
		{"relay", "disperse_after", "rebalance_after"},
		{"agent", "http_port", "http_addr"},
		{"agent", "https_port", "https_addr"},
		{"agent", "listen_address", "http_addr"},
		{"agent", "shared_ssls", "separate_ssls"},
		{"agent", "addr", "xds_addr"},
		{"agent", "xds_ca_file", "servers_ca_file"},
		{"agent", "xds_cert_file", "servers_cert_file"},
		{"agent", "xds_key_file", "servers_key_file"},
		{"gateway", "cache_dir", "data_dir"},
		{"gateway", "status_addr", "ops_addr"},
		{"gateway", "xds_ca_file", "servers_ca_file"},
		{"gateway", "xds_cert_file", "servers_cert_file"},
		{"gateway", "xds_key_file", "servers_key_file"},
	} {
		name, old, key, dir := c[0], c[1], c[2], t.TempDir()
		flag := func(key string) string { return "--" + strings.ReplaceAll(key, "_", "-") }
		variable := func(key string) string { return "MUSTER_" + strings.ToUpper(key) }
		refused := func(text string, vars map[string]string, args ...string) {
			t.Helper()
			code, _, said := run(t, dir, vars, append([]string{"config", "print", name, "--resolved"}, args...)...)
			if code != 2 || !strings.Contains(said, text) || !strings.Contains(said, "CHANGELOG.md") {
				t.Errorf("%s %v %v: exit code %d, want 2, %q and the changelog\n%s", name, vars, args, code, text, said)
			}
		}
		refused(flag(old), nil, flag(old), "1")
		for _, value := range []string{"1", ""} {
			writeSettings(t, dir, "f.yaml", old+": "+value+"\n")
			refused("f.yaml:1: unknown setting", nil, "--config", "f.yaml")
			if name == "server" || name == "relay" {
				refused(variable(old)+" was removed: unset it, and use "+variable(key)+";", map[string]string{variable(old): value})
			}
		}
	}
}

func TestSettings_EachDaemonStartsFromAFile(t *testing.T) {
	t.Parallel()
	dir, ops := t.TempDir(), ports.Addr(t)
	// Meant for a server in the same shell, or set by Kubernetes.
	foreign := map[string]string{"MUSTER_CONFIG": "missing.yaml", "MUSTER_ADMIN_PORT": "tcp://10.0.0.1:7443", "MUSTER_LOG_LEVEL": "loud"}
	var stops []func() int
	start := func(name, text, started string, vars map[string]string) []string {
		// The template's defaults are valid too.
		_, template, _ := run(t, dir, nil, "config", "print", name)
		for _, line := range regexp.MustCompile(`(?m)^#(([a-z_]+: ).*)`).FindAllStringSubmatch(template, -1) {
			if !strings.Contains("\n"+text, "\n"+line[2]) {
				text += line[1] + "\n"
			}
		}
		writeSettings(t, dir, name+".yaml", text)
		_, said, stop := background(t, dir, vars, name, "--config", name+".yaml")
		stops = append(stops, stop)
		return said.await(t, started)
	}
	server := start("server", "server_id: a\ndata_dir: s\nadmin_addr: 127.0.0.1:0\nxds_addr: 127.0.0.1:0\ninsecure: true\nbootstrap: true\n", `xDS on (\S+:\d+)`, nil)
	relay := start("relay", "relay_id: r\ndata_dir: r\nxds_addr: 127.0.0.1:0\ninsecure: true\nservers: ["+server[1]+"]\n", `Relay r on (\S+),`, nil)
	start("agent", "node_id: e\ndata_dir: a\nxds_addr: 127.0.0.1:0\ngroup: edge\nservers: ["+relay[1]+", 127.0.0.1:1]\n", `Agent e on \S+, upstream `+relay[1]+", 127.0.0.1:1", foreign)
	start("gateway", "node_id: g\ngroup: edge\nlabels: [site=a, rack=b]\nhttp_addr: ''\nhttps_addr: ''\nops_addr: "+ops+"\nservers: "+relay[1]+"\n", `Gateway g of group edge`, foreign)
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	for path, want := range map[string]int{"/livez": 200, "/healthz": 200, "/status": 200, "/readyz": 503, "/status/ready": 503} {
		testwait.Until(t, path, func() bool {
			resp, err := client.Get("http://" + ops + path)
			return err == nil && resp.Body.Close() == nil && resp.StatusCode == want
		})
	}
	for _, stop := range slices.Backward(stops) {
		if code := stop(); code != 0 {
			t.Errorf("exit code %d", code)
		}
	}
}
