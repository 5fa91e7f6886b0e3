package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/test/e2e/ports"
)

// soon repeats a command until it succeeds and says something. It returns stdout.
func (m *machine) soon(want string, args ...string) string {
	m.t.Helper()
	for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		if code, stdout, _ := run(m.t, m.dir, m.vars, args...); code == 0 && strings.Contains(stdout, want) {
			return stdout
		}
	}
	return m.says(0, want, args...)
}

func (m *machine) token(role string, flags ...string) string {
	m.t.Helper()
	return strings.TrimSpace(m.says(0, "mjt-", append([]string{"join-token", "create", "--for", role}, flags...)...))
}

func (m *machine) freeAddr() string {
	port, err := ports.Free()
	m.must(err)
	return fmt.Sprintf("127.0.0.1:%d", port)
}

func (m *machine) relay(id, upstream string, flags ...string) (addr string, said *lines, stop func() int) {
	m.t.Helper()
	_, said, stop = background(m.t, m.dir, nil, append([]string{"relay", "--relay-id", id, "--data-dir", id, "--xds-addr", "127.0.0.1:0", "--servers", upstream}, flags...)...)
	return said.await(m.t, `Relay \S+ on (\S+),`)[1], said, stop
}

func gatewayArgs(id, server string, flags ...string) []string {
	return append([]string{"gateway", "--node-id", id, "--data-dir", id, "--servers", server, "--http-addr", "127.0.0.1:0", "--https-addr", "", "--ops-addr", ""}, flags...)
}

func (m *machine) gateway(id, server string, flags ...string) (said *lines, stop func() int) {
	_, said, stop = background(m.t, m.dir, nil, gatewayArgs(id, server, flags...)...)
	return said, stop
}

// change makes a revision and waits until so many data planes have it.
func (m *machine) change(planes int) {
	m.t.Helper()
	m.write("change.yaml", fmt.Sprintf("consumers: [{username: u%d}]", time.Now().UnixNano()))
	m.says(0, "", "apply", "-f", "change.yaml")
	var status string
	for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		if status = m.says(0, "", "dp", "status", "-o", "json"); strings.Count(status, "\n    \"state\": \"SYNCED\"") == planes {
			return
		}
	}
	m.t.Fatalf("want %d data planes with the change:\n%s", planes, status)
}

func TestCertificateRevoke_ShutsOutAtServersAndRelays(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	_, stopServer := m.server()
	m.storeSecret()
	relays, planes := m.token("relay"), m.token("data-plane")
	upper, said, _ := m.relay("upper", m.xds, "--join-token", relays)
	said.await(t, "control stream open")
	lower, lowerSaid, stopLower := m.relay("lower", upper, "--join-token", relays)
	lowerSaid.await(t, "control stream open")
	near, stopNear := m.gateway("near", m.xds, "--join-token", planes)
	far, stopFar := m.gateway("far", lower, "--join-token", planes)
	m.gateway("other", lower, "--join-token", planes)
	m.change(3)
	m.says(0, "", "backup", "save", "--plaintext", "before.snap")

	m.says(0, "do not know data-plane/naer", "certificate", "revoke", "data-plane/naer")
	for id, said := range map[string]*lines{"near": near, "far": far} {
		began := time.Now()
		m.says(0, "are revoked", "certificate", "revoke", "data-plane/"+id)
		said.await(t, "data-plane/"+id+" was revoked")
		t.Logf("%s was cut off and refused after %s", id, time.Since(began))
	}
	m.change(1)
	m.soon("of data-plane/far", "audit", "-g", "default", "--action", "revoke-certificates")
	m.soon("data-plane/far", "audit", "-g", "default", "--action", "sign-certificate")

	// The old token does not let it in again, nor does an old backup; a new token does.
	stopNear()
	m.says(0, "", "backup", "restore", "before.snap", "--yes")
	m.says(0, "data-plane/near", "certificate", "revocations")
	m.says(cmdline.ExitUnavailable, "after the join token was created", gatewayArgs("near", m.xds, "--join-token", planes, "--data-dir", "empty")...)
	near, _ = m.gateway("near", m.xds, "--join-token", m.token("data-plane"))
	m.change(2)

	m.says(0, "", "certificate", "revoke", "relay/lower")
	lowerSaid.await(t, "relay/lower was revoked")
	m.says(cmdline.ExitInvalid, "without confirmation", "certificate", "revoke", "--all")
	m.says(0, "", "certificate", "revoke", "--all", "--yes")
	near.await(t, "was revoked")

	// A relay that starts without an upstream remembers.
	stopFar()
	stopLower()
	stopServer()
	lower, _, _ = m.relay("lower", m.xds, "--join-token", relays)
	far, _ = m.gateway("far", lower, "--join-token", planes)
	far.await(t, "data-plane/far was revoked")
}

func TestCertificate_IsOfOneTenant(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	m.server()
	m.storeSecret()
	token := m.token("data-plane")
	_, stop := m.gateway("old", m.xds, "--join-token", token)
	m.change(1)
	stop()
	m.says(0, "", "certificate", "revoke", "data-plane/earlier")
	m.says(0, "", "certificate", "revoke", "relay/shared")
	m.says(0, "", "group", "delete", "default", "--force", "--yes")
	m.storeSecret()
	said, _ := m.gateway("old", m.xds, "--join-token", token)
	said.await(t, "that was deleted")

	m.vars["MUSTER_API_KEY"] = strings.TrimSpace(m.says(0, "mst-", "api-key", "create", "tenant", "--role", "admin", "--group", "default"))
	m.says(cmdline.ExitDenied, "", "certificate", "revoke", "relay/shared")
	m.says(0, "", "certificate", "revoke", "relay/own", "-g", "default")
	if list := m.says(0, "relay/own", "certificate", "revocations"); strings.Count(list, "\n") != 2 {
		t.Errorf("the tenant sees those of others:\n%s", list)
	}
}

func TestSnapshotRestore_ShutsOutALaterGroupWithTheSameID(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"exists", "deleted"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := newMachine(t)
			m.server()
			m.storeSecret()
			m.says(0, "", "backup", "save", "--plaintext", "b.snap")
			join := func(id string) {
				_, stop := m.gateway(id, m.xds, "--join-token", m.token("data-plane"))
				m.change(1)
				stop()
			}
			join("earlier")
			m.says(0, "", "group", "delete", "default", "--force", "--yes")
			m.storeSecret()
			join("later")
			key := strings.TrimSpace(m.says(0, "mst-", "api-key", "create", "tenant", "--role", "admin", "--group", "default"))
			if name == "deleted" {
				m.says(0, "", "group", "delete", "default", "--force", "--yes")
				m.soon("tenant", "audit", "--action", "create-api-key") // earlier records are stored too
			}
			m.says(0, "was given to another group", "backup", "restore", "b.snap", "--yes")
			m.says(0, "admitted since", "certificate", "revocations")

			relay, _, _ := m.relay("r", m.xds, "--join-token", m.token("relay"))
			m.gateway("earlier", relay)
			m.gateway("new", m.xds, "--join-token", m.token("data-plane"))
			m.change(2)
			for _, upstream := range []string{m.xds, relay} {
				said, stop := m.gateway("later", upstream)
				said.await(t, "data-plane/later was revoked")
				stop()
			}
			m.vars["MUSTER_API_KEY"] = key
			m.says(cmdline.ExitDenied, "", "group", "get", "default")
		})
	}
}

func TestServer_WaitsForTheClusterOfItsToken(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	raft := m.freeAddr()
	a := withSteadyLeader("--xds-addr", m.freeAddr(), "--raft-addr", raft, "--promote-after", "10ms")
	_, stopA := m.server(a...)
	b := serverArgs(withSteadyLeader("--server-id", "b", "--data-dir", "b", "--bootstrap=false", "--raft-addr", m.freeAddr(), "--servers", raft,
		"--join-token", m.token("server", "--uses", "1"))...)
	stopA()

	_, said, interrupt := background(t, m.dir, nil, b...)
	said.await(t, "cannot join yet")
	if code := interrupt(); code != cmdline.ExitInterrupted {
		t.Errorf("exit code %d after an interrupt, want %d:\n%s", code, cmdline.ExitInterrupted, said)
	}

	_, said, _ = background(t, m.dir, nil, b...)
	said.await(t, "cannot join yet")
	m.server(a...)
	m.soon(`"voters": 2`, "cluster", "status", "-o", "json")
}

func TestCertificateRevoke_KeepsARemovedServerOut(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	raft := m.freeAddr()
	said, _ := m.server("--raft-addr", raft, "--promote-after", "10ms")
	b := serverArgs("--server-id", "b", "--data-dir", "b", "--bootstrap=false", "--raft-addr", m.freeAddr(), "--servers", raft, "--join-token", m.token("server"))
	_, joined, stop := background(t, m.dir, nil, b...)
	joined.await(t, "ready=true")
	m.soon(`"voters": 2`, "cluster", "status", "-o", "json")
	m.says(cmdline.ExitConflict, "remove it first", "certificate", "revoke", "server/b")
	m.says(0, "", "cluster", "remove", "b", "--yes")
	stop()
	m.says(0, "", "certificate", "revoke", "server/b")
	m.must(os.RemoveAll(filepath.Join(m.dir, "b", "raft")))
	_, _, stop = background(t, m.dir, nil, b...)
	said.await(t, "server/b was revoked")
	stop()
	_, joined, _ = background(t, m.dir, nil, append(b, "--data-dir", "new", "--join-token", m.token("server"))...)
	joined.await(t, "ready=true")
}
