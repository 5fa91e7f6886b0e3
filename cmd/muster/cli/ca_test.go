package cli

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/join"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// limitedCA writes a CA with a path length of 0, as servers of 0.2 created it, and returns the
// flags of a server that uses it.
func (m *machine) limitedCA() []string {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	m.must(err)
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: "muster muster"}, URIs: []*url.URL{{Scheme: "spiffe", Host: "muster"}},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
		KeyUsage: x509.KeyUsageCertSign, IsCA: true, BasicConstraintsValid: true, MaxPathLenZero: true,
	}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	m.must(err)
	der, err := x509.MarshalPKCS8PrivateKey(key)
	m.must(err)
	m.write("limited.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}))+string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})))
	return []string{"--authority-cert-file", "limited.pem", "--authority-key-file", "limited.pem"}
}

// awaitDependents waits until exactly these kinds and sites need the old CA, and returns the status.
func (m *machine) awaitDependents(want ...string) (info caStatusInfo) {
	m.t.Helper()
	var got []string
	for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		m.must(json.Unmarshal([]byte(m.soon("", "ca", "status", "-o", "json")), &info))
		got = nil
		for _, d := range info.Dependents {
			if d.Kind == "join-token" {
				d.ID = d.Kind
			}
			got = append(got, d.ID)
		}
		if slices.Equal(got, want) {
			return info
		}
	}
	m.t.Fatalf("the old CA is needed by %v, want %v", got, want)
	return info
}

func TestCA_RotatesWithoutLockingAnythingOut(t *testing.T) {
	t.Parallel()
	for name, flags := range map[string]func(*machine) []string{"cross-signed": func(*machine) []string { return nil }, "pending": (*machine).limitedCA} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := newMachine(t)
			m.server(flags(m)...)
			m.storeSecret()
			m.write("ca.pem", m.read("a/tls/ca.pem"))
			m.vars["MUSTER_CA_FILE"] = "ca.pem"
			old := m.token("data-plane")
			relay, said, _ := m.relay("north", m.xds, "--join-token", m.token("relay", "--uses", "1"))
			said.await(t, "control stream open")
			_, stop := m.gateway("away", relay, "--join-token", old)
			m.change(1)
			stop()
			m.must(os.CopyFS(filepath.Join(m.dir, "stolen"), os.DirFS(filepath.Join(m.dir, "away"))))

			m.says(0, "The new CA is trusted", "ca", "rotate")
			m.says(cmdline.ExitConflict, "in progress", "ca", "rotate")
			current := m.token("data-plane")
			info := m.awaitDependents("away", "join-token")
			m.says(cmdline.ExitConflict, "does not contain the new CA", "ca", "retire")
			m.write("ca.pem", m.says(0, "", "ca", "bundle"))
			m.says(cmdline.ExitConflict, "still needed by data-plane/away", "ca", "retire")

			_, stop = m.gateway("away", relay, "--join-token", old)
			m.gateway("late", relay, "--join-token", old)
			m.change(2)
			m.says(0, "", "join-token", "revoke", info.Dependents[1].ID)
			m.awaitDependents()
			m.says(0, "Only one CA is trusted", "ca", "retire")
			m.gateway("new", m.xds, "--join-token", current)
			m.change(3)

			stop()
			said, _ = m.gateway("away", m.xds, "--join-token", old, "--data-dir", "stolen")
			said.await(t, "unknown (certificate )?authority")
		})
	}
}

func TestCA_RetireForceClosesConnections(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	m.server()
	m.storeSecret()
	m.token("data-plane")
	m.says(0, "", "backup", "save", "--plaintext", "before.snap")
	// With certificate files a gateway does not renew.
	token := m.token("data-plane")
	_, stop := m.gateway("fixed", m.xds, "--join-token", token)
	m.change(1)
	stop()
	_, said, _ := background(t, m.dir, nil, gatewayArgs("fixed", m.xds, "--data-dir", "other",
		"--servers-ca-file", "fixed/tls/ca.pem", "--servers-cert-file", "fixed/tls/identity.pem", "--servers-key-file", "fixed/tls/identity.pem")...)
	m.change(1)
	m.says(0, "", "ca", "rotate")
	m.says(0, "Only one CA is trusted", "ca", "retire", "--force")
	said.await(t, "unknown (certificate )?authority")

	m.says(0, "were not restored: 1", "backup", "restore", "before.snap", "--yes")
	if status := m.soon("signing", "ca", "status"); strings.Contains(status, "old") || m.says(0, "", "join-token", "list", "-o", "json") != "[]\n" {
		t.Errorf("the restore revives the retired CA or its tokens:\n%s", status)
	}
}

// secondServer joins server b to the cluster of a, and returns its arguments without the token.
func (m *machine) secondServer(raft string) (args []string, stop func() int) {
	args = serverArgs(withSteadyLeader("--server-id", "b", "--data-dir", "b", "--bootstrap=false", "--raft-addr", m.freeAddr(), "--servers", raft)...)
	_, said, stop := background(m.t, m.dir, nil, append(args, "--join-token", m.token("server", "--uses", "1"))...)
	m.t.Cleanup(func() {
		if m.t.Failed() {
			m.t.Logf("server b said:\n%s", said)
		}
	})
	m.soon(`"voters": 2`, "cluster", "status", "-o", "json")
	return args, stop
}

func TestSnapshotRestore_NewServersKeepTheFleet(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	xds := m.freeAddr()
	_, stop := m.server("--xds-addr", xds)
	m.storeSecret()
	m.gateway("site", xds, "--join-token", m.token("data-plane"))
	m.change(1)
	m.says(0, "", "backup", "save", "--plaintext", "b.snap")
	m.says(0, "epoch is now 2", "backup", "restore", "b.snap", "--yes")
	m.change(1)
	stop()
	oldKey := m.vars["MUSTER_API_KEY"]
	m.must(os.Rename(filepath.Join(m.dir, "a"), filepath.Join(m.dir, "lost")))

	m.vars["MUSTER_API_KEY"] = ""
	raft := m.freeAddr()
	m.server(withSteadyLeader("--xds-addr", xds, "--raft-addr", raft, "--promote-after", "10ms")...)
	m.secondServer(raft)
	m.write("new.pem", m.read("a/tls/ca.pem"))
	m.vars["MUSTER_CA_FILE"] = "new.pem"
	m.says(0, "CA files of the backup's cluster work again. CLI users who have only this cluster's CA need tls/ca.pem from a server before you run muster ca retire.\n"+
		"This cluster does not have the backup's history, so it cannot know", "backup", "restore", "b.snap", "--yes", "--min-epoch", "7")
	m.soon(`"epoch": 7`, "cluster", "status", "-o", "json")
	m.change(1)
	m.awaitDependents()
	m.vars["MUSTER_CA_FILE"], m.vars["MUSTER_API_KEY"] = "lost/tls/ca.pem", oldKey
	m.soon("", "ca", "retire") // refused while b lacks the newest log entry
	m.change(1)
}

// expireServer gives a stopped server an expired certificate.
func (m *machine) expireServer(id string, ca *join.Authority) {
	_, err := ca.Provide(filepath.Join(m.dir, id, "tls"), join.Subject{Role: musterv1.JoinRole_JOIN_ROLE_SERVER, ID: id}, time.Now().Add(-2*time.Minute), time.Minute)
	m.must(err)
}

func TestServer_ExpiredClusterFormsAgain(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	raft := m.freeAddr()
	a := withSteadyLeader("--raft-addr", raft, "--promote-after", "10ms")
	_, stopA := m.server(a...)
	b, stopB := m.secondServer(raft)
	// The log then holds a retired CA before the one that signs.
	m.limitedCA()
	m.says(0, "", "ca", "rotate", "--new-cert-file", "limited.pem", "--new-key-file", "limited.pem")
	m.awaitDependents()
	m.soon("", "ca", "retire")
	stopB()
	stopA()
	ca, err := join.ReadAuthority(filepath.Join(m.dir, "limited.pem"), filepath.Join(m.dir, "limited.pem"), time.Now())
	m.must(err)
	m.expireServer("a", ca)
	m.expireServer("b", ca)

	m.server(a...)
	background(t, m.dir, nil, b...)
	m.soon("", "group", "create", "again")
}

func TestServer_CertificateFollowsTLSHosts(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	for _, hosts := range [][]string{{"one.test"}, {"one.test", "two.test"}, {"two.test"}} {
		_, stop := m.server("--tls-hosts", strings.Join(hosts, ","))
		m.soon("signing", "ca", "status")
		stop()
		id, err := join.Read(filepath.Join(m.dir, "a", "tls"))
		m.must(err)
		if got := slices.DeleteFunc(id.Subject().Hosts, func(h string) bool { return !strings.HasSuffix(h, ".test") }); !slices.Equal(got, hosts) {
			t.Errorf("the certificate names %v, want %v", got, hosts)
		}
	}
}

func TestServer_JoinsWhenATokenIsAddedLater(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	raft := m.freeAddr()
	m.server("--raft-addr", raft, "--promote-after", "1h")
	b := serverArgs("--server-id", "b", "--data-dir", "b", "--raft-addr", m.freeAddr(), "--servers", raft)
	m.says(cmdline.ExitInvalid, "each server would create its own CA", b...)
	if _, err := os.Stat(filepath.Join(m.dir, "b", "tls")); err == nil {
		t.Error("the refused server has created a CA")
	}
	token := m.token("server")
	m.says(cmdline.ExitInvalid, "bootstrap would create a second cluster", serverArgs("--server-id", "d", "--data-dir", "d", "--raft-addr", m.freeAddr(), "--join-token", token)...)
	_, said, _ := background(t, m.dir, nil, append(b, "--join-token", token)...)
	said.await(t, "ready=true")

	c := serverArgs("--server-id", "c", "--data-dir", "c", "--raft-addr", m.freeAddr(), "--join-token", token)
	for _, bootstrap := range []string{"--bootstrap=false", "--bootstrap"} {
		_, said, stop := background(t, m.dir, nil, append(c, bootstrap)...)
		said.await(t, "no servers to join")
		said.await(t, "admin on")
		stop()
		if strings.Contains(said.String(), "bootstrapped") {
			t.Errorf("with %s, a server with a token has created a cluster", bootstrap)
		}
	}
}
