//go:build e2e

package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/childproc"
	"github.com/musterhq/muster/internal/sleep"
	"github.com/musterhq/muster/internal/testmode"
	"github.com/musterhq/muster/internal/testregistry"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/test/e2e/behaviour"
	"github.com/musterhq/muster/test/e2e/consul"
	"github.com/musterhq/muster/test/e2e/control"
	"github.com/musterhq/muster/test/e2e/envoy"
	"github.com/musterhq/muster/test/e2e/load"
	"github.com/musterhq/muster/test/e2e/upstream"
)

// credential is part of every token and password of a registry.
const credential = "5ec2e75e"

var credentialLine = regexp.MustCompile(".*(" + credential + "|" + testregistry.TokenPrefix + ").*")

// busySites limits the tests that need the CPU at the same time.
var busySites = make(chan struct{}, 3)

// discoverySite is a server, a Consul that needs a token, and data planes in processes of their own. The route /plain leads
// to the backend a without a registry. Its methods end the test on an error.
type discoverySite struct {
	*deployment
	dev    *control.Dev
	consul *consul.Server
	// proxy is the address of consul in the registries' file.
	proxy *registryProxy
	// a, b and c are backends.
	a, b, c *upstream.Backend
	fleet   []*discoveryPlane
}

// needConsul makes the test parallel with the others. It skips the test without Consul.
func needConsul(t *testing.T) {
	t.Helper()
	if os.Getenv(consul.BinaryVariable) == "" {
		t.Skipf("%s is not set: run make discovery", consul.BinaryVariable)
	}
	t.Parallel()
}

// newDiscoverySite waits until few others are busy. It starts no data planes.
func newDiscoverySite(t *testing.T) *discoverySite {
	t.Helper()
	needConsul(t)
	busySites <- struct{}{}
	t.Cleanup(func() { <-busySites })
	return startDiscoverySite(t)
}

// startDiscoverySite is for the tests that mostly wait, and must begin at once.
func startDiscoverySite(t *testing.T) *discoverySite {
	t.Helper()
	testmode.NeedLoopback(t, "127.0.0.2", "127.0.0.10")
	s := &discoverySite{deployment: &deployment{t: t, dir: t.TempDir()}, a: startBackend(t, "a"), b: startBackend(t, "b"), c: startBackend(t, "c")}
	s.dev = newSite(t, 0).Dev
	api := *s.dev.API
	api.Binary = ""
	s.api = &api
	s.consul = s.startConsul(consul.DenyByDefault)
	s.useToken(1, "read")
	s.proxy = s.startProxy(proxyTo(s.consul.URL), false)
	s.setRegistries(s.consulEntry(s.proxy.URL))
	s.apply(fmt.Sprintf("routes: [{id: plain, uri: /plain, upstream: {nodes: {%q: 1}}}]", s.a.Addr()))
	return s
}

// await has less patience than that of a deployment: nothing here takes a minute.
func (s *discoverySite) await(what string, try func() error) {
	s.t.Helper()
	if err := eventually(s.t.Context(), 45*time.Second, func() error {
		err := try()
		if err != nil {
			sleep.For(s.t.Context(), 100*time.Millisecond)
		}
		return err
	}); err != nil {
		s.t.Fatalf("waiting until %s: %v", what, err)
	}
}

// write replaces a file in one step, because data planes may read it at any time.
func (s *discoverySite) write(name, text string) {
	s.t.Helper()
	s.check(errors.Join(os.WriteFile(s.path("new"), []byte(text), 0o700), os.Rename(s.path("new"), s.path(name))))
}

func (s *discoverySite) setRegistries(entries ...string) {
	s.t.Helper()
	s.write("registries.yaml", "discovery: {"+strings.Join(entries, ", ")+"}")
}

func (s *discoverySite) apply(file string, flags ...string) {
	s.t.Helper()
	s.run(file, append([]string{"apply", "-"}, flags...)...)
}

// discoveredRoutes returns a file with the route /SERVICE for each service.
func discoveredRoutes(registryType string, services ...string) string {
	file := "routes:\n"
	for _, service := range services {
		file += fmt.Sprintf("- {id: %s, uri: /%[1]s, upstream: {discovery_type: %s, service_name: %[1]s}}\n", service, registryType)
	}
	return file
}

// follow registers services in Consul with the instance a, and gives each a route.
func (s *discoverySite) follow(services ...string) {
	s.t.Helper()
	for _, service := range services {
		s.register(service, s.a)
	}
	s.apply(discoveredRoutes("consul", services...))
}

func numberedNames(prefix string, n int) (names []string) {
	for i := range n {
		names = append(names, prefix+strconv.Itoa(i))
	}
	return names
}

// discoveryPlane is a gateway, or an agent with its Envoy.
type discoveryPlane struct {
	*plane
	host, ops, admin string
	dir, log         string
	binary           *envoy.Binary // nil for a gateway
	command          []string
	cmd              *exec.Cmd
}

// startPlanes starts a gateway and an agent for each Envoy, and waits until they serve.
func (s *discoverySite) startPlanes(binaries []envoy.Binary, flags ...string) {
	s.t.Helper()
	flags = append(flags, "--registries-file", s.path("registries.yaml"))
	s.addPlane(muster, "gateway", nil, flags...)
	for _, binary := range binaries {
		s.addPlane(muster, "envoy-"+binary.Name(), &binary, flags...)
	}
	s.awaitServed("plain", "a")
}

// addPlane starts a data plane at an address of its own, since all of a group listen on the same ports for streams.
func (s *discoverySite) addPlane(program, id string, binary *envoy.Binary, flags ...string) {
	s.t.Helper()
	host := fmt.Sprint("127.0.0.", 10+len(s.fleet))
	p := &discoveryPlane{
		plane: &plane{name: id, id: id, gate: behaviour.Gate{HTTP: host + ":" + portOf(s.addr())}},
		host:  host, ops: s.addr(), admin: s.addr(), dir: s.path(id), log: s.path(id + ".log"), binary: binary,
	}
	flags = append(slices.Clone(flags), "-g", "default", "--node-id", id, "--label", "id="+id, "--servers", s.dev.XDSAddr(), "--data-dir", p.dir,
		"--http-addr", p.gate.HTTP, "--https-addr", host+":"+portOf(s.addr()), "--ops-addr", p.ops, "--drain-time", "2s", "--log-level", "debug")
	p.command = append([]string{program, "gateway"}, flags...)
	if binary != nil {
		s.installEnvoy(p)
		p.command = slices.Concat([]string{program, "agent", "--envoy", p.dir + ".sh", "--admin-port", portOf(p.admin)}, flags, []string{"--", "--concurrency", "1", "-l", "warn"})
	}
	s.launch(p)
}

// installEnvoy replaces the program that an agent runs, which makes a running agent perform a hot restart.
func (s *discoverySite) installEnvoy(p *discoveryPlane) {
	s.t.Helper()
	s.write(p.id+".sh", fmt.Sprintf("#!/bin/sh\nexec %q \"$@\"\n", p.binary.Path))
}

// launch starts the process of a data plane, also again after kill. At its end, the test checks all that the process has shown.
func (s *discoverySite) launch(p *discoveryPlane) {
	s.t.Helper()
	log, err := os.OpenFile(p.log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	s.check(err)
	defer log.Close()
	p.cmd = exec.Command(p.command[0], p.command[1:]...)
	p.cmd.Env = append(os.Environ(), "XDG_CONFIG_HOME="+s.dir, "REGISTRY_PASSWORD="+credential)
	p.cmd.Stdout, p.cmd.Stderr, p.cmd.SysProcAttr = log, log, &syscall.SysProcAttr{Setpgid: true}
	childproc.EndWithParent(p.cmd, syscall.SIGKILL)
	s.check(p.cmd.Start())
	if slices.Contains(s.fleet, p) {
		return
	}
	s.fleet = append(s.fleet, p)
	s.t.Cleanup(func() {
		s.checkNoCredential(p)
		p.kill()
		if s.t.Failed() {
			text, _ := os.ReadFile(p.log)
			s.t.Logf("%s said:\n%s", p.id, tailOf(accessLog.ReplaceAllString(string(text), ""), 3000))
		}
	})
}

// kill ends the process with its successors and its Envoy.
func (p *discoveryPlane) kill() {
	if p.cmd.ProcessState == nil {
		_ = syscall.Kill(-p.cmd.Process.Pid, syscall.SIGKILL)
		_ = p.cmd.Wait()
	}
}

// checkNoCredential looks at the logs, the data directory and the ops port. statusOf checks what the server knows.
func (s *discoverySite) checkNoCredential(p *discoveryPlane) {
	shown := map[string]string{"the server's log": s.dev.Output()}
	for _, path := range []string{"/status", "/readyz", "/metrics"} {
		shown[path], _ = fetchOnce("http://" + p.ops + path) // an agent lacks /status
	}
	files, _ := filepath.Glob(filepath.Join(p.dir, "*"))
	for _, file := range append(files, p.log) {
		text, _ := os.ReadFile(file) // some are sockets and directories
		shown[file] = string(text)
	}
	for where, text := range shown {
		if line := credentialLine.FindString(text); line != "" {
			s.t.Errorf("%s: %s has a credential: %s", p.id, where, line)
		}
	}
}

// metric returns the sum of the series whose line begins with a prefix, and how many there are.
func (s *discoverySite) metric(p *discoveryPlane, prefix string) (sum float64, series int) {
	s.t.Helper()
	text, err := fetchOnce("http://" + p.ops + "/metrics")
	s.check(err)
	for line := range strings.Lines(text) {
		if fields := strings.Fields(line); strings.HasPrefix(line, prefix) && line[0] != '#' {
			value, _ := strconv.ParseFloat(fields[len(fields)-1], 64)
			sum, series = sum+value, series+1
		}
	}
	return sum, series
}

// responder returns the name of the backend that responds to a request, or else the status.
func (p *plane) responder(t *testing.T, path string) string {
	status, body, err := p.get(t.Context(), "gateway.test/"+path)
	var echo upstream.Echo
	switch {
	case err != nil:
		return err.Error()
	case status == http.StatusOK && json.Unmarshal([]byte(body), &echo) == nil:
		return echo.From
	}
	return strconv.Itoa(status)
}

// distributes sends some requests. want lists all their responders, as in `a b` or `503`, or with their shares, as in `a:3 b:1`.
func (p *plane) distributes(t *testing.T, path, want string) error {
	const rounds = 8
	shares, total := map[string]int{}, 0
	for field := range strings.FieldsSeq(want) {
		name, share, _ := strings.Cut(field, ":")
		shares[name], _ = strconv.Atoi(share)
		total += max(shares[name], 1)
	}
	got := map[string]int{}
	for range rounds * total {
		name := p.responder(t, path)
		if _, ok := shares[name]; !ok {
			return fmt.Errorf("%s: /%s got %s, want %s", p.name, path, name, want)
		}
		got[name]++
	}
	for name, share := range shares {
		if off := got[name] - rounds*share; got[name] == 0 || (share > 0 && max(off, -off) > 1) {
			return fmt.Errorf("%s: /%s got %v, want %s", p.name, path, got, want)
		}
	}
	return nil
}

// awaitAll waits until each data plane has passed a check.
func (s *discoverySite) awaitAll(what string, try func(*discoveryPlane) error) {
	s.t.Helper()
	for _, p := range s.fleet {
		s.await(what+" on "+p.id, func() error { return try(p) })
	}
}

func (s *discoverySite) awaitServed(path, want string) {
	s.t.Helper()
	s.awaitAll("a route is served", func(p *discoveryPlane) error { return p.distributes(s.t, path, want) })
}

// checkServed is awaitServed without patience.
func (s *discoverySite) checkServed(path, want string) {
	s.t.Helper()
	for _, p := range s.fleet {
		s.check(p.distributes(s.t, path, want))
	}
}

// statusOf returns what the server knows of a data plane, or nil.
func (s *discoverySite) statusOf(id string) *musterv1.DataPlane {
	s.t.Helper()
	list, _ := s.api.Fleet.ListDataPlanes(s.t.Context(), &musterv1.ListDataPlanesRequest{Group: "default", Ids: []string{id}})
	if credentialLine.MatchString(list.String()) {
		s.t.Fatalf("the status has a credential: %v", list)
	}
	if len(list.GetDataPlanes()) == 0 {
		return nil
	}
	return list.GetDataPlanes()[0]
}

// awaitFailing waits until every data plane reports exactly these dependencies: by `KIND ADDRESS`, a part of the cause.
func (s *discoverySite) awaitFailing(want map[string]string) {
	s.t.Helper()
	s.awaitAll("the failing dependencies are reported", func(p *discoveryPlane) error {
		status, got := s.statusOf(p.id), map[string]string{}
		for _, d := range status.GetFailingDependencies() {
			got[d.GetKind()+" "+d.GetAddress()] = d.GetCause()
		}
		synced := status.GetState() == musterv1.DataPlaneState_DATA_PLANE_STATE_SYNCED
		return unless(synced && maps.EqualFunc(got, want, strings.Contains), fmt.Sprintf("it is %v with %q, want %q", status.GetState(), got, want))
	})
}

// awaitDown waits until every data plane reports a node that is down, by its address or the reason.
func (s *discoverySite) awaitDown(text string) {
	s.t.Helper()
	for _, p := range s.fleet {
		s.awaitOutput("dp show -o json "+p.id, text)
	}
}

// awaitOutput waits until a command prints all the texts. It may fail, as doctor does for a problem.
func (s *discoverySite) awaitOutput(command string, texts ...string) {
	s.t.Helper()
	s.await("muster "+command+" prints "+strings.Join(texts, ", "), func() error {
		stdout, stderr, _ := s.api.CLIOutputs(s.t.Context(), "", strings.Fields(command)...)
		out := stdout + stderr
		return unless(!credentialLine.MatchString(out) && !slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(out, text) }), out)
	})
}

// startLoad sends requests to all data planes, each on a new connection. The function that it returns ends them, and fails the
// test if one failed.
func (s *discoverySite) startLoad(interval time.Duration, paths ...string) (stop func()) {
	var requests []load.Request
	for _, p := range s.fleet {
		for _, path := range paths {
			requests = append(requests, load.Request{
				Name: p.id + " /" + path, Addr: p.gate.HTTP, Host: "gateway.test", Path: "/" + path, Header: http.Header{"Connection": {"close"}},
			})
		}
	}
	running := load.Start(s.t.Context(), interval, requests...)
	s.t.Cleanup(func() { running.Stop() })
	return func() {
		s.t.Helper()
		want := running.Report().Sent + 2*len(requests)
		s.await("more requests are sent", func() error { return unless(running.Report().Sent >= want, "they hang") })
		report := running.Stop()
		s.t.Logf("%d of %d requests failed; the slowest took %v", report.Failed, report.Sent, report.Slowest)
		if report.Failed > 0 {
			s.t.Error(strings.Join(report.Failures[:min(10, len(report.Failures))], "\n"))
		}
	}
}
