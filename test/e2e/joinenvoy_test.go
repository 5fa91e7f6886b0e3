//go:build e2e

package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/test/e2e/control"
	"github.com/musterhq/muster/test/e2e/envoy"
	"github.com/musterhq/muster/test/e2e/ports"
)

// TestJoin_BootstrapEnvoy lets Envoys without an agent join, at a server and through a relay. They
// reload renewed certificates, and are refused once those are revoked.
func TestJoin_BootstrapEnvoy(t *testing.T) {
	if len(envoys) == 0 {
		t.Skip("there is no Envoy")
	}
	t.Parallel()
	dir := t.TempDir()
	base, err := ports.Offset(7443, 7943, 7960, 9080, 9081, 9901, 9902)
	if err != nil {
		t.Fatal(err)
	}
	// await returns the match of a pattern in what read returns, once there is one.
	await := func(pattern string, read func() string) (match string) {
		t.Helper()
		if err := eventually(t.Context(), time.Minute, func() error {
			text := read()
			if match = regexp.MustCompile(pattern).FindString(text); match == "" {
				time.Sleep(500 * time.Millisecond) // read may start a process
				return fmt.Errorf("no %q in:\n%s", pattern, text)
			}
			return nil
		}); err != nil {
			t.Fatal(err)
		}
		return match
	}
	start := func(args ...string) func() string {
		p, err := control.Start(muster, append(args, "--data-dir", filepath.Join(dir, args[0]))...)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(p.Kill)
		return p.Output
	}
	admin, server, relay := loopback(base+7443), loopback(base+7943), loopback(base+7960)
	await(`admin on`, start("server", "--server-id", "a", "--bootstrap", "--admin-addr", admin, "--xds-addr", server, "--certificate-lifetime", "30s"))
	key := await(`mst-\S+`, func() string {
		text, _ := os.ReadFile(filepath.Join(dir, "server", "first-api-key")) // await reports a missing key
		return string(text)
	})
	cli := func(key string, args ...string) func() string {
		return func() string {
			var said strings.Builder
			cmd := exec.CommandContext(t.Context(), muster, args...)
			cmd.Dir, cmd.Stderr, cmd.Stdin = dir, &said, strings.NewReader("consumers: [{username: ann}]")
			cmd.Env = append(os.Environ(), "HOME="+dir, "MUSTER_ADDR=https://"+admin, "MUSTER_CA_FILE=server/tls/ca.pem", "MUSTER_API_KEY="+key)
			out, err := cmd.Output()
			if err != nil {
				t.Logf("muster %s: %v: %s", args[0], err, &said)
			}
			return string(out)
		}
	}
	cli(key, "group", "create", "shop")()
	cli(key, "apply", "-g", "shop", "-f", "-")()
	token := func(role string) string {
		return await(`mjt-\S+`, cli(key, "join-token", "create", "-g", "shop", "--uses", "1", "--for", role))
	}
	await("control stream open", start("relay", "--relay-id", "r", "--xds-addr", relay, "--join-token", token("relay")))

	var later []func()
	for i, via := range [][]string{nil, {"--servers", relay}} {
		id := "envoy-" + strconv.Itoa(i)
		bootstrap := cli("", append([]string{"bootstrap", "envoy", "--join-token", token("data-plane"), "--node-id", id,
			"--http-addr", loopback(base + 9080 + i), "--admin-port", strconv.Itoa(base + 9901 + i)}, via...)...)
		p, err := envoy.Start(t.Context(), envoy.Config{Binary: envoys[i*(len(envoys)-1)], Bootstrap: []byte(bootstrap()), Admin: loopback(base + 9901 + i), Dir: t.TempDir()})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(p.Stop)
		await(id+` +SYNCED`, cli(key, "dp", "status", "-g", "shop"))
		serials := func() string {
			body, err := p.Get(t.Context(), "/certs")
			if err != nil {
				t.Fatal(err)
			}
			return strings.Join(regexp.MustCompile(`"serial_number": "\w+"`).FindAllString(string(body), -1), " ")
		}
		first := serials()
		later = append(later, func() {
			await("renewed: true", func() string {
				bootstrap()
				return fmt.Sprint("renewed: ", serials() != first)
			})
			cli(key, "certificate", "revoke", "data-plane/"+id, "-g", "shop")()
			await(id+" was revoked", func() string { return p.LogTail(10_000) })
		})
	}
	for _, step := range later {
		step()
	}
}
