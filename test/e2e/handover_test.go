//go:build e2e

package e2e

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"maps"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/childproc"
	"github.com/musterhq/muster/internal/sleep"
	"github.com/musterhq/muster/internal/testmode"
	"github.com/musterhq/muster/test/e2e/control"
	"github.com/musterhq/muster/test/e2e/upstream"
)

var restarts = flag.Int("restarts", 20, "how often TestHandover_LosesNothing restarts the gateway")

const handoverDrain = 2 * time.Second

// restarted is a server, and a gateway that has joined it and whose process changes.
type restarted struct {
	*deployment
	server                   *program
	backend                  *upstream.Backend
	http, https, stream, ops string
	joinToken                string
	pid                      int // of the process that accepts connections
}

func newRestarted(t *testing.T, serverBinary string) *restarted {
	t.Helper()
	testmode.NeedLinux(t, "/proc")
	d := &deployment{t: t, dir: t.TempDir()}
	r := &restarted{deployment: d, backend: startBackend(t, "shop"), http: d.addr(), https: d.addr(), stream: d.addr(), ops: d.addr()}
	admin := d.addr()
	r.server = d.start(serverBinary, "server", "server", "--server-id", "a", "--data-dir", d.path("a"), "--bootstrap",
		"--admin-addr", admin, "--xds-addr", d.addr(), "--raft-addr", d.addr())
	key, err := control.FirstKey(t.Context(), r.server.Process)
	d.check(err)
	d.api = &control.API{Home: d.dir, Key: key, CAFile: d.path("a", "tls", "ca.pem"), AdminAddrs: []string{"https://" + admin}}
	d.await("the server is ready", d.serversReady)
	d.run("", "group", "create", "shop")
	r.configure("first", r.stream)
	r.joinToken = d.token("data-plane", "-g", "shop", "--uses", "1")
	return r
}

// configure sets the body of /version, and the addresses of stream routes.
func (r *restarted) configure(version string, streams ...string) {
	host, port, _ := net.SplitHostPort(r.backend.Addr())
	file := sslsNamed(r.t, "shop") + fmt.Sprintf(`services:
- name: shop
  upstream: {nodes: [{host: %s, port: %s, weight: 1}]}
  routes:
  - {name: all, uris: [/*], enable_websocket: true}
  - {name: version, uris: [/version], plugins: {mocking: {response_example: %s}}}
`, host, port, version)
	for i, addr := range streams {
		_, at, _ := net.SplitHostPort(addr)
		file += fmt.Sprintf("- {name: tcp%d, type: stream, upstream: {scheme: tcp, nodes: [{host: %s, port: %s, weight: 1}]}, stream_routes: [{name: tcp%[1]d, server_port: %[4]s}]}\n", i, host, port, at)
	}
	r.run(file, "sync", "-g", "shop", "-f", "-", "--yes")
}

// settings writes the gateway's file, in which changes replace the usual values. An empty one leaves the default.
func (r *restarted) settings(changes map[string]string) {
	values := map[string]string{
		"node_id": "gw", "join_token": r.joinToken, "data_dir": r.path("gateway"), "drain_time": handoverDrain.String(),
		"http_addr": r.http, "https_addr": r.https, "ops_addr": r.ops,
		"shutdown_delay": "10m", // a handover skips it
	}
	maps.Copy(values, changes)
	maps.DeleteFunc(values, func(_, value string) bool { return value == "" })
	file, _ := json.Marshal(values)
	r.check(os.WriteFile(r.path("gateway.yaml"), file, 0o600))
}

// install renames a copy of a program into place, as package managers do.
func (r *restarted) install(binary string) {
	r.check(exec.Command("cp", binary, r.path("installed.new")).Run()) // a file that this process writes could be busy
	r.check(os.Rename(r.path("installed.new"), r.path("installed")))
}

func (r *restarted) installScript(script string) {
	r.check(os.WriteFile(r.path("script"), []byte("#!/bin/sh\n"+script+"\n"), 0o700))
	r.install(r.path("script"))
}

// launch starts the first process of the gateway, and waits until it is synced.
func (r *restarted) launch(changes map[string]string, env ...string) {
	r.launchProgram(muster, changes, env...)
}

func (r *restarted) launchProgram(binary string, changes map[string]string, env ...string) {
	r.install(binary)
	r.settings(changes)
	log, err := os.Create(r.path("log"))
	r.check(err)
	defer log.Close()
	cmd := exec.Command(r.path("installed"), "gateway", "--config", r.path("gateway.yaml"))
	cmd.Stderr, cmd.Env, cmd.SysProcAttr = log, append(os.Environ(), env...), &syscall.SysProcAttr{Setpgid: true}
	childproc.EndWithParent(cmd, syscall.SIGKILL)
	r.check(cmd.Start())
	r.pid = cmd.Process.Pid
	r.t.Cleanup(func() {
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // with its successors
		_ = cmd.Wait()
		if r.t.Failed() {
			r.t.Logf("log of the gateway:\n%s", tailOf(r.log(), 6000))
		}
	})
	r.awaitServed("first")
}

func (r *restarted) log() string {
	log, _ := os.ReadFile(r.path("log"))
	return string(log)
}

// hasProfiles checks that some process serves debug.sock.
func (r *restarted) hasProfiles() {
	r.t.Helper()
	conn, err := net.Dial("unix", r.path("gateway", "debug.sock"))
	r.check(err)
	r.check(conn.Close())
}

func (r *restarted) reload() error {
	_, err := r.poll("gateway", "reload", strconv.Itoa(r.pid))
	return err
}

// restart replaces the process, and returns the id of the old one.
func (r *restarted) restart() (old int) {
	r.t.Helper()
	r.check(r.reload())
	old, r.pid = r.pid, r.status().PID
	if r.pid == old {
		r.t.Fatalf("process %d still answers on the ops port", old)
	}
	return old
}

// refused checks that a restart fails, and that the process goes on.
func (r *restarted) refused(why string) {
	r.t.Helper()
	if err := r.reload(); err == nil || !strings.Contains(err.Error(), why) {
		r.t.Fatalf("the restart ends with %v, want %q", err, why)
	}
	if pid := r.status().PID; pid != r.pid {
		r.t.Fatalf("process %d answers instead of %d", pid, r.pid)
	}
}

type gatewayStatus struct {
	PID       int
	Connected bool
}

func (r *restarted) status() (s gatewayStatus) {
	r.t.Helper()
	body, err := fetchOnce("http://" + r.ops + "/status")
	r.check(errors.Join(err, json.Unmarshal([]byte(body), &s)))
	return s
}

func (r *restarted) serves(version string) error {
	body, err := fetchOnce("http://" + r.http + "/version")
	return errors.Join(err, unless(body == version, "the version is "+body))
}

func (r *restarted) awaitServed(version string) {
	r.t.Helper()
	r.await("the gateway is synced and serves "+version, func() error {
		out, err := r.poll("dp", "status", "-g", "shop")
		return errors.Join(err, unless(strings.Contains(out, "SYNCED"), out), r.serves(version))
	})
}

func (r *restarted) stopServer() {
	r.server.Kill()
	r.await("the gateway notices", func() error { return unless(!r.status().Connected, "it is connected") })
}

func (r *restarted) startServer() {
	var err error
	r.server.Process, err = control.Start(muster, r.server.args...)
	r.check(err)
}

// neverOffline watches `dp status` until stop is called.
func (r *restarted) neverOffline() (stop func()) {
	return repeatedly(r.t, "dp status", 1, func() error {
		out, err := r.poll("dp", "status", "-g", "shop")
		return errors.Join(err, unless(strings.Contains(out, "gw ") && !strings.Contains(out, "OFFLINE"), out))
	})
}

// holdings returns how many descriptors, arguments and variables a process has. Connections do not count.
func holdings(pid int) string {
	dir := filepath.Join("/proc", strconv.Itoa(pid))
	listening, _ := os.ReadFile(filepath.Join(dir, "net", "tcp"))
	descriptors, _ := filepath.Glob(filepath.Join(dir, "fd", "*"))
	n := 0
	for _, fd := range descriptors {
		target, _ := os.Readlink(fd)
		inode, isSocket := strings.CutPrefix(strings.TrimSuffix(target, "]"), "socket:[")
		if strings.HasPrefix(target, "pipe:") || (isSocket && regexp.MustCompile(`(?m) 00000000:0000 0A .* `+inode+` `).Match(listening)) {
			n++
		}
	}
	args, _ := os.ReadFile(filepath.Join(dir, "cmdline"))
	env, _ := os.ReadFile(filepath.Join(dir, "environ"))
	return fmt.Sprintf("%d pipes and listening sockets, %d bytes of arguments, %d of variables", n, len(args), len(env))
}

func (r *restarted) awaitExit(pids ...int) {
	r.t.Helper()
	for _, pid := range pids {
		r.await("a process has exited", func() error {
			stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
			return unless(err != nil || strings.Contains(string(stat), ") Z "), string(stat))
		})
	}
}

func TestHandover_LosesNothing(t *testing.T) {
	t.Parallel()
	r := newRestarted(t, muster)
	r.launch(nil)
	stopLoad, stopWatch := r.load(), r.neverOffline()
	var tunnels sync.WaitGroup
	defer tunnels.Wait()
	var old []int
	var first string
	version, began := "first", time.Now()
	for i := range *restarts {
		down := i%20 >= 12 && i%20 < 15
		switch {
		case i%20 == 12:
			stopWatch()
			r.stopServer()
		case i%20 == 15:
			r.startServer()
			r.awaitServed(version)
			stopWatch = r.neverOffline()
		case i%3 == 0 && !down:
			version = fmt.Sprint("before-", i)
			r.configure(version, r.stream)
			r.await("the change is served", func() error { return r.serves(version) })
		}
		if i%4 == 1 {
			r.install(muster)
		}
		opened := []*tunnel{r.openTunnel(r.http), r.openTunnel(r.stream)}
		asked := time.Now()
		old = append(old, r.restart())
		for _, tunnel := range opened {
			tunnels.Go(func() {
				if err := tunnel.echoUntilClosed(); time.Since(asked) < handoverDrain || errors.Is(err, os.ErrDeadlineExceeded) {
					t.Errorf("restart %d: a WebSocket to %s ended after %v: %v", i, tunnel.RemoteAddr(), time.Since(asked), err)
				}
			})
		}
		r.check(r.serves(version))
		if i == 0 {
			first = holdings(r.pid)
		}
		sleep.For(t.Context(), 200*time.Millisecond)
	}
	took := time.Since(began)
	r.awaitExit(old...)
	r.awaitServed(version)
	stopWatch()
	stopLoad()
	r.hasProfiles()
	if last := holdings(r.pid); last != first {
		t.Errorf("the last process has %s; the second had %s", last, first)
	}
	if log := r.log(); strings.Contains(log, "ERROR") {
		t.Error("the gateway has logged an error")
	}
	if got := strings.Count(r.log(), `msg=stopping reason="gateway: another process has taken over`); got != len(old) {
		t.Errorf("%d of %d replaced processes have logged why they stop", got, len(old))
	}
	t.Logf("%d restarts in %v", *restarts, took)
}

func TestHandover_DrainsLongerThanAShutdown(t *testing.T) {
	t.Parallel()
	const shutdownDrain = 10 * time.Second
	r := newRestarted(t, muster)
	r.launch(map[string]string{"drain_time": ""})
	closed := make(chan time.Time, 4)
	var old []int
	for range 2 { // a second restart leaves the first process alone
		for _, tunnel := range []*tunnel{r.openTunnel(r.http), r.openTunnel(r.stream)} {
			go func() {
				if err := tunnel.echoUntilClosed(); errors.Is(err, os.ErrDeadlineExceeded) {
					t.Error("SIGTERM does not shorten the drain")
				}
				closed <- time.Now()
			}()
		}
		old = append(old, r.restart())
	}
	sleep.For(t.Context(), shutdownDrain+2*time.Second)
	stopped := time.Now()
	for _, pid := range old { // as systemd does when the unit stops
		r.check(syscall.Kill(pid, syscall.SIGTERM))
	}
	r.awaitExit(old...)
	for range cap(closed) {
		if after := (<-closed).Sub(stopped); after < shutdownDrain {
			t.Errorf("a WebSocket ended %v after SIGTERM, want %v", after, shutdownDrain)
		}
	}
}

func TestHandover_AFailedSuccessorChangesNothing(t *testing.T) {
	t.Parallel()
	r := newRestarted(t, muster)
	r.launch(nil)
	defer r.load()()
	defer r.neverOffline()()
	taken := r.backend.Addr()
	for i, step := range []struct {
		why     string
		prepare func()
	}{
		{`unknown setting "htp_addr"`, func() { r.settings(map[string]string{"htp_addr": ":80"}) }},
		{"address already in use", func() { r.settings(map[string]string{"https_addr": taken}) }},
		{"address already in use", func() { r.settings(map[string]string{"ops_addr": taken}) }},
		{"exit status 3", func() { r.settings(nil); r.installScript("exit 3") }},
		{"no such file", func() { r.check(os.Remove(r.path("installed"))) }},
	} {
		step.prepare()
		r.refused(step.why)
		r.configure(fmt.Sprint("after-", i), r.stream)
		r.awaitServed(fmt.Sprint("after-", i))
	}
	out, err := exec.Command(muster, "gateway", "--config", r.path("gateway.yaml"), "--ops-addr", "").CombinedOutput()
	if err == nil || !strings.Contains(string(out), "in use by another process") {
		t.Errorf("another gateway on the same directory: %v\n%s", err, out)
	}
	r.hasProfiles()
	r.install(muster)
	r.restart()
}

func TestHandover_SignalsWhileTheSuccessorHangs(t *testing.T) {
	t.Parallel()
	r := newRestarted(t, muster)
	r.launch(map[string]string{"shutdown_delay": "0s"})
	r.installScript("echo $$ >" + r.path("hanging") + "; exec sleep 600")
	first := make(chan error, 1)
	go func() { first <- r.reload() }()
	var hanging int
	r.await("the successor runs", func() (err error) {
		pid, _ := os.ReadFile(r.path("hanging"))
		hanging, err = strconv.Atoi(strings.TrimSpace(string(pid)))
		return err
	})
	r.refused("a restart is in progress")
	r.check(r.serves("first"))
	r.check(syscall.Kill(r.pid, syscall.SIGTERM))
	if err := <-first; err == nil || !strings.Contains(err.Error(), "shutting down") {
		t.Errorf("the restart ends with %v", err)
	}
	r.awaitExit(r.pid, hanging)
}

func TestHandover_WaitsForAConfiguration(t *testing.T) {
	t.Parallel()
	r := newRestarted(t, muster)
	r.launch(nil)
	defer r.load()()
	r.stopServer()
	cache, _ := filepath.Glob(r.path("gateway", "*.base"))
	for _, file := range cache {
		r.check(os.Remove(file))
	}
	reloaded := make(chan error, 1)
	go func() { reloaded <- r.reload() }()
	r.await("the successor has tried to join or subscribe", func() error {
		_, log, _ := strings.Cut(r.log(), "restarting")
		return unless(strings.Contains(log, "cannot reach the control plane"), log)
	})
	if pid := r.status().PID; pid != r.pid || len(reloaded) > 0 {
		t.Fatalf("process %d has taken over without a configuration", pid)
	}
	r.startServer()
	r.check(<-reloaded)
	r.awaitServed("first")
}

func TestHandover_FreesPortsThatAreNoLongerUsed(t *testing.T) {
	t.Parallel()
	r := newRestarted(t, muster)
	r.launch(nil)
	free := func(addr string) error {
		l, err := net.Listen("tcp", addr)
		if err == nil {
			err = l.Close()
		}
		return err
	}
	before := r.http
	r.http = r.addr()
	r.settings(nil)
	r.restart()
	r.check(errors.Join(r.serves("first"), free(before)))
	r.installScript("exit 1")
	r.refused("exit status 1")
	r.configure("without-stream")
	r.await("the stream route's port is free", func() error { return free(r.stream) })
}

func TestHandover_TellsSystemd(t *testing.T) {
	t.Parallel()
	r := newRestarted(t, muster)
	name := fmt.Sprint("@muster-e2e-notify-", os.Getpid())
	systemd, err := net.ListenPacket("unixgram", name)
	r.check(err)
	defer systemd.Close()
	r.launch(map[string]string{"drain_time": "10m"}, "NOTIFY_SOCKET="+name)
	defer r.openTunnel(r.stream).Close()
	old := r.restart()
	message := make([]byte, 100)
	r.check(systemd.SetDeadline(time.Now().Add(stepTimeout)))
	if n, _, err := systemd.ReadFrom(message); string(message[:n]) != fmt.Sprint("MAINPID=", r.pid) {
		t.Errorf("systemd gets %q, %v; the new process is %d", message[:n], err, r.pid)
	}
	r.check(syscall.Kill(r.pid, syscall.SIGKILL))
	r.awaitExit(old) // at once, so that systemd restarts the unit
}

func TestHandover_BelowARelay(t *testing.T) {
	t.Parallel()
	r := newRestarted(t, muster)
	relay := r.addr()
	r.start(muster, "relay", "relay", "--relay-id", "north", "--data-dir", r.path("relay"), "--xds-addr", relay, "--join-token", r.token("relay"))
	r.launch(map[string]string{"servers": relay})
	defer r.neverOffline()()
	for range 8 { // more than xds_replacements
		r.restart()
	}
	r.settings(nil) // the two processes have their streams in different places
	r.awaitExit(r.restart())
	r.configure("last", r.stream)
	r.awaitServed("last")
	out, err := r.poll("dp", "status", "-g", "shop")
	r.check(errors.Join(err, unless(!regexp.MustCompile(`(?m)^gw .*north`).MatchString(out), out)))
}

func TestUpgrade_HandoverWithThePreviousRelease(t *testing.T) {
	t.Parallel()
	previous := previousRelease(t)
	r := newRestarted(t, previous)
	r.launch(nil)
	defer r.load()()
	defer r.neverOffline()()
	for _, binary := range []string{previous, muster} { // a downgrade, and the upgrade
		r.install(binary)
		r.awaitExit(r.restart())
	}
	r.configure("last", r.stream)
	r.awaitServed("last")
}
