//go:build e2e

package e2e

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/sleep"
	"github.com/musterhq/muster/test/e2e/control"
	"github.com/musterhq/muster/test/e2e/ports"
)

const (
	// stepTimeout limits one step of an upgrade on a busy machine.
	stepTimeout   = 2 * time.Minute
	writeInterval = 300 * time.Millisecond
	probeInterval = 50 * time.Millisecond
)

// previousRelease returns the binary of the previous release, or skips the test.
func previousRelease(t *testing.T) string {
	t.Helper()
	binary := os.Getenv("MUSTER_E2E_PREVIOUS")
	if binary == "" {
		t.Skip("MUSTER_E2E_PREVIOUS does not name the binary of the previous release: run make e2e-upgrade")
	}
	return binary
}

// deployment runs muster processes that join with tokens.
type deployment struct {
	t   *testing.T
	dir string
	api *control.API
}

// program is a process that can be restarted with the same arguments.
type program struct {
	*control.Process
	name string
	args []string
}

func (d *deployment) check(err error) {
	d.t.Helper()
	if err != nil {
		d.t.Fatal(err)
	}
}

func (d *deployment) path(name ...string) string { return filepath.Join(d.dir, filepath.Join(name...)) }

func (d *deployment) addr() string {
	port, err := ports.Free()
	d.check(err)
	return loopback(port)
}

func (d *deployment) run(stdin string, args ...string) string {
	d.t.Helper()
	out, err := d.api.CLI(d.t.Context(), stdin, args...)
	d.check(err)
	return out
}

// currentCLI runs this release's command line in this process, which is cheap enough to repeat.
func (d *deployment) currentCLI() *control.API {
	api := *d.api
	api.Binary = ""
	return &api
}

func (d *deployment) poll(args ...string) (string, error) {
	return d.currentCLI().CLI(d.t.Context(), "", args...)
}

func (d *deployment) await(what string, try func() error) {
	d.t.Helper()
	if err := eventually(d.t.Context(), stepTimeout, func() error {
		err := try()
		if err != nil {
			sleep.For(d.t.Context(), 2*probeInterval)
		}
		return err
	}); err != nil {
		d.t.Fatalf("waiting until %s: %v", what, err)
	}
}

func (d *deployment) token(role string, more ...string) string {
	return strings.TrimSpace(d.run("", append([]string{"join-token", "create", "--for", role}, more...)...))
}

var accessLog = regexp.MustCompile(`(?m)^.*"user_agent".*\n`)

func (d *deployment) start(binary, name string, args ...string) *program {
	process, err := control.Start(binary, args...)
	d.check(err)
	p := &program{process, name, args}
	d.t.Cleanup(func() {
		if d.t.Failed() {
			d.t.Logf("output of %s:\n%s", name, tailOf(accessLog.ReplaceAllString(p.Output(), ""), 3000))
		}
		p.Kill()
	})
	return p
}

// replace restarts a program with another binary.
func (d *deployment) replace(p *program, binary string) {
	d.t.Helper()
	d.check(p.Stop())
	process, err := control.Start(binary, p.args...)
	d.check(err)
	p.Process = process
}

func (d *deployment) startServers(binary string) (servers []*program) {
	d.api = &control.API{Binary: binary, Home: d.dir, CAFile: d.path("server-a", "tls", "ca.pem")}
	joining := []string{"--bootstrap"}
	for i, id := range []string{"server-a", "server-b", "server-c"} {
		admin, raft := d.addr(), d.addr()
		servers = append(servers, d.start(binary, id, append([]string{
			"server", "--server-id", id, "--data-dir", d.path(id), "--admin-addr", admin, "--xds-addr", d.addr(), "--raft-addr", raft,
			"--promote-after", "1s", "--shutdown-grace", "1s",
		}, joining...)...))
		d.api.AdminAddrs = append(d.api.AdminAddrs, "https://"+admin)
		if i == 0 {
			var err error
			d.api.Key, err = control.FirstKey(d.t.Context(), servers[0].Process)
			d.check(err)
			d.await("the first server is ready", d.serversReady)
			joining = []string{"--servers", raft, "--join-token", d.token("server")}
		}
	}
	d.await("the servers are ready", d.serversReady)
	return servers
}

// serversReady returns nil when every server reports all as ready voters.
func (d *deployment) serversReady() error {
	for _, addr := range d.api.AdminAddrs {
		out, err := d.poll("cluster", "peers", "-o", "json", "--addr", addr)
		if err != nil {
			return err
		}
		var peers []struct{ Voter, Ready bool }
		if err := json.Unmarshal([]byte(out), &peers); err != nil {
			return err
		}
		if !slices.Equal(peers, slices.Repeat([]struct{ Voter, Ready bool }{{true, true}}, len(d.api.AdminAddrs))) {
			return errors.New(out)
		}
	}
	return nil
}

func unless(ok bool, problem string) error {
	if ok {
		return nil
	}
	return errors.New(problem)
}
