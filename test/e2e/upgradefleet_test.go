//go:build e2e

package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/level"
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

// guardedShop has a catch-all route, which would serve the path of any guarded route that is missing.
// Envoy runs hmac-auth and request-validation in its agent.
const guardedShop = `
consumers:
- {username: ann, plugins: {key-auth: {key: ann-key}, basic-auth: {username: ann, password: word}}}
services:
- id: shop
  upstream: {nodes: [{host: 127.0.0.1, port: %s}]}
  routes:
  - {id: all, uris: [/*]}
  - {id: key, uris: [/key/*], plugins: {key-auth: {}}}
  - {id: basic, uris: [/basic/*], plugins: {basic-auth: {}}}
  - {id: jwt, uris: [/jwt/*], plugins: {jwt-auth: {}}}
  - {id: hmac, uris: [/hmac/*], plugins: {hmac-auth: {}}}
  - {id: office, uris: [/office/*], plugins: {ip-restriction: {whitelist: [192.0.2.1]}}}
  - {id: tenant, uris: [/tenant/*], plugins: {request-validation: {header_schema: {required: [x-tenant]}}}}
`

// shopProbe is a request to guardedShop and its expected status.
type shopProbe struct {
	path, header, value string
	want                int
}

var shopProbes = []shopProbe{
	{path: "/open", want: http.StatusOK},
	{path: "/key/1", want: http.StatusUnauthorized},
	{"/key/1", "Apikey", "ann-key", http.StatusOK},
	{path: "/basic/1", want: http.StatusUnauthorized},
	{"/basic/1", "Authorization", "Basic YW5uOndvcmQ=", http.StatusOK},
	{path: "/jwt/1", want: http.StatusUnauthorized},
	{path: "/hmac/1", want: http.StatusUnauthorized},
	{path: "/office/1", want: http.StatusForbidden},
	{path: "/tenant/1", want: http.StatusBadRequest},
	{"/tenant/1", "X-Tenant", "a", http.StatusOK},
}

var errUnguarded = errors.New("served without credentials")

func (p shopProbe) send(client *http.Client, addr string) error {
	req, err := http.NewRequest(http.MethodGet, "http://"+addr+p.path, nil)
	if err != nil {
		return err
	}
	if p.header != "" {
		req.Header.Set(p.header, p.value)
	}
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, resp.Body)
	err = errors.Join(err, resp.Body.Close())
	switch {
	case resp.StatusCode == p.want:
		return err
	case resp.StatusCode == http.StatusOK:
		return fmt.Errorf("%s: %w", p.path, errUnguarded)
	}
	return fmt.Errorf("%s: status %d, want %d", p.path, resp.StatusCode, p.want)
}

// forEachRelease runs a subtest with the binary of each release whose gateways, agents and relays are supported.
func forEachRelease(t *testing.T, run func(t *testing.T, old string, at level.Level)) {
	t.Parallel()
	for l := level.Oldest; l < level.Newest; l++ {
		commit := l.Release().Commit
		t.Run(commit, func(t *testing.T) { run(t, released(t, strings.ToUpper(commit)), l) })
	}
}

// TestUpgrade_ServersFirst upgrades a deployment of each release in the documented order, under requests
// and writes: three servers with their own CA, a relay, a gateway at the servers, an agent with Envoy
// at the relay, and last the group's level.
func TestUpgrade_ServersFirst(t *testing.T) { forEachRelease(t, upgradeServersFirst) }

func upgradeServersFirst(t *testing.T, old string, _ level.Level) {
	d := &deployment{t: t, dir: t.TempDir()}
	servers := d.startServers(old)
	_, port, _ := net.SplitHostPort(startBackend(t, "a").Addr())
	d.run("", "group", "create", "shop")
	d.run(fmt.Sprintf(guardedShop, port), "apply", "-g", "shop", "-f", "-")

	relayAddr := d.addr()
	relay := d.start(old, "relay", "relay", "--relay-id", "relay", "--xds-addr", relayAddr, "--shutdown-grace", "1s", "--data-dir", d.path("relay"), "--join-token", d.token("relay"))
	d.await("the relay connects", func() error {
		out, err := d.poll("dp", "status", "-g", "shop")
		return errors.Join(err, unless(strings.Contains(out, "CONNECTED"), out))
	})
	gateway, agent := d.startGateway(old), d.startAgent(old, relayAddr)
	planes := []*probedPlane{gateway, agent}
	for _, p := range planes {
		d.await(p.name+" serves", p.serves)
	}

	traffic, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer func() { stop(); running.Wait() }()
	for _, p := range planes {
		for _, client := range p.clients {
			running.Go(func() { p.probe(traffic, t, client) })
		}
	}
	var acknowledged []string
	var writes atomic.Int64
	pipeline := *d.api      // it keeps its old CLI
	var applying sync.Mutex // concurrent applies would conflict
	apply := func(change string) error {
		applying.Lock()
		defer applying.Unlock()
		_, err := pipeline.CLI(traffic, change, "apply", "-g", "shop", "-f", "-")
		return err
	}
	running.Go(func() {
		for i := 0; traffic.Err() == nil; i++ {
			name := fmt.Sprintf("written-%d-", i)
			change := fmt.Sprintf("consumers: [{username: %[1]s, plugins: {key-auth: {key: %[1]s}}}]\nroutes: [{id: churn, service_id: shop, uri: /%[1]s}]", name)
			if err := apply(change); err == nil {
				acknowledged = append(acknowledged, name)
				writes.Add(1)
			} else if traffic.Err() == nil {
				t.Logf("write not acknowledged: %v", err)
			}
			sleep.For(traffic, writeInterval)
		}
	})
	// After each step the writer makes progress, and a new guard takes effect on open connections.
	settle := func(step string) {
		t.Helper()
		before := writes.Load()
		d.await("the servers are ready", d.serversReady)
		d.check(apply(fmt.Sprintf("routes: [{id: after-%[1]s, service_id: shop, uri: /after/%[1]s, plugins: {hmac-auth: {}}}]", step)))
		for _, p := range planes {
			for _, client := range p.clients {
				d.await("a new guard reaches "+p.name, func() error {
					return shopProbe{path: "/after/" + step, want: http.StatusUnauthorized}.send(client, p.addr)
				})
			}
		}
		d.await("a write is acknowledged", func() error { return unless(writes.Load() > before, "no write") })
		t.Logf("%s: done after %d writes", step, writes.Load())
	}

	for _, p := range append(servers, relay) {
		d.upgrade(p)
		settle(p.name)
	}
	d.api.Binary = "" // operators now use the new CLI
	raise := []string{"group", "update", "shop", "--level", level.Newest.String()}
	for _, p := range planes {
		d.run("", "wait", "-g", "shop", "--min-data-planes", "2", "--timeout", stepTimeout.String())
		if _, err := d.poll(raise...); err == nil || !strings.Contains(err.Error(), "--force") || !strings.Contains(err.Error(), p.name) {
			t.Fatalf("raising the level while %s is old: got %v, want a refusal that names it and --force", p.name, err)
		}
		p.restarts.Add(1)
		d.upgrade(p.program)
		d.await(p.name+" serves", p.serves)
		p.restarts.Add(1)
		settle(p.name)
	}
	d.await("the level is raised", func() error { // once every server knows of the upgraded data planes
		_, err := d.poll(raise...)
		return err
	})
	settle("level")

	stop()
	running.Wait()
	for _, addr := range d.api.AdminAddrs {
		dump := d.run("", "dump", "-g", "shop", "--addr", addr)
		if lost := slices.DeleteFunc(slices.Clone(acknowledged), func(name string) bool { return strings.Contains(dump, "username: "+name) }); len(lost) > 0 {
			t.Errorf("%s lost acknowledged writes: %v", addr, lost)
		}
	}
	d.run("", "wait", "-g", "shop", "--min-data-planes", "2", "--timeout", stepTimeout.String())
	if _, notes, err := d.api.CLIOutputs(t.Context(), "", "dp", "status", "-g", "shop"); err != nil || strings.Contains(notes, "was rejected") {
		t.Errorf("dp status fails or lists a rejected data plane: %v\n%s", err, notes)
	}
	t.Logf("%d writes; %d requests to the gateway and %d to Envoy", len(acknowledged), gateway.sent.Load(), agent.sent.Load())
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

// poll runs the current CLI in this process, which is cheap enough to repeat.
func (d *deployment) poll(args ...string) (string, error) {
	api := *d.api
	api.Binary = ""
	return api.CLI(d.t.Context(), "", args...)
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

func (d *deployment) upgrade(p *program) {
	d.t.Helper()
	d.check(p.Stop())
	process, err := control.Start(muster, p.args...)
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
			joining = []string{"--join", raft, "--join-token", d.token("server")}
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

func (d *deployment) startGateway(binary string) *probedPlane {
	addr := d.addr()
	return d.probed(addr, d.start(binary, "gw-embedded", "gateway", "--node-id", "gw-embedded", "--cache-dir", d.path("gateway"),
		"--http-addr", addr, "--https-addr", "", "--status-addr", "", "--join-token", d.token("data-plane", "-g", "shop")))
}

func (d *deployment) startAgent(binary, relay string) *probedPlane {
	addr := d.addr()
	port := func(addr string) string { _, port, _ := net.SplitHostPort(addr); return port }
	p := d.start(binary, "gw-envoy", "agent", "--node-id", "gw-envoy", "--data-dir", d.path("agent"), "--addr", d.addr(), "--servers", relay,
		"--envoy", envoys[0].Path, "--listen-address", "127.0.0.1", "--http-port", port(addr), "--https-port", port(d.addr()), "--admin-port", "0",
		"--join-token", d.token("data-plane", "-g", "shop"), "--", "--concurrency", "1")
	d.t.Cleanup(func() { _ = p.Stop() }) // so that it stops its Envoy
	return d.probed(addr, p)
}

// probedPlane is a data plane under requests.
type probedPlane struct {
	*program
	addr string
	// clients has one client that keeps its connection and one that opens one for each request.
	clients []*http.Client
	// restarts is odd while the data plane is being restarted.
	restarts atomic.Int64
	sent     atomic.Int64
}

func (d *deployment) probed(addr string, program *program) *probedPlane {
	p := &probedPlane{program: program, addr: addr}
	for _, closes := range []bool{false, true} {
		client := &http.Client{Timeout: stepTimeout, Transport: &http.Transport{DisableKeepAlives: closes, MaxConnsPerHost: 1}}
		d.t.Cleanup(client.CloseIdleConnections)
		p.clients = append(p.clients, client)
	}
	return p
}

func (p *probedPlane) serves() error {
	for _, probe := range shopProbes {
		if err := probe.send(p.clients[1], p.addr); err != nil {
			return err
		}
	}
	return nil
}

// probe sends requests until ctx ends or one fails. A restart of the data plane excuses any failure
// except a guarded path that is served.
func (p *probedPlane) probe(ctx context.Context, t *testing.T, client *http.Client) {
	for ctx.Err() == nil {
		for _, probe := range shopProbes {
			before := p.restarts.Load()
			err := probe.send(client, p.addr)
			p.sent.Add(1)
			if restarted := before%2 == 1 || p.restarts.Load() != before; errors.Is(err, errUnguarded) || (err != nil && !restarted) {
				t.Errorf("%s: %v", p.name, err)
				return
			}
		}
		sleep.For(ctx, probeInterval)
	}
}

func unless(ok bool, problem string) error {
	if ok {
		return nil
	}
	return errors.New(problem)
}
