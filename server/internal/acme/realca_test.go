//go:build e2e

package acme

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/childproc"
	"github.com/musterhq/muster/internal/testwait"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/test/e2e/pki"
	"github.com/musterhq/muster/test/e2e/ports"
)

func TestContract_Pebble(t *testing.T) {
	lab := newCALab(t)
	addr := lab.freeAddr()
	lab.write("pebble.json", fmt.Sprintf(`{"pebble": {"listenAddress": %q, "certificate": "api.pem", "privateKey": "api.key", "keyAlgorithm": "ecdsa",
		"retryAfter": {"authz": 1, "order": 1}}}`, addr))
	lab.start(filepath.Join(lab.pebble, "pebble"), "-config", "pebble.json", "-dnsserver", lab.nameserver)
	testContract(t, lab.contractCA("https://"+addr+"/dir", "TXT", false))
}

// Caddy's acme_server is step-ca's code.
func TestContract_Caddy(t *testing.T) {
	caddy := programOf(t, "MUSTER_E2E_CADDY")
	lab := newCALab(t)
	addr := lab.freeAddr()
	// Without install_trust, Caddy adds its root to the machine's trusted CAs.
	lab.write("caddy.json", fmt.Sprintf(`{
		"admin": {"disabled": true, "config": {"persist": false}},
		"storage": {"module": "file_system", "root": %q},
		"apps": {
			"pki": {"certificate_authorities": {"local": {"install_trust": false}}},
			"tls": {"certificates": {"load_files": [{"certificate": "api.pem", "key": "api.key"}]}},
			"http": {"servers": {"ca": {
				"listen": [%q], "protocols": ["h1"], "automatic_https": {"disable": true}, "tls_connection_policies": [{}],
				"routes": [{"handle": [{"handler": "acme_server", "resolvers": [%q], "policy": {"allow_wildcard_names": true}}]}]
			}}}
		}}`, lab.path("storage"), addr, lab.nameserver))
	lab.start(caddy, "run", "--config", "caddy.json")
	testContract(t, lab.contractCA("https://"+addr+"/acme/local/directory", "dns: ", true))
}

// caLab is a temporary directory and a name server for a real CA on loopback. Challenges use DNS-01, because Caddy sends HTTP-01
// only to port 80.
type caLab struct {
	t                       *testing.T
	dir, pebble, nameserver string
}

func programOf(t *testing.T, variable string) string {
	t.Helper()
	if os.Getenv(variable) == "" {
		t.Skipf("%s is not set: run make acme", variable)
	}
	return os.Getenv(variable)
}

func newCALab(t *testing.T) *caLab {
	t.Helper()
	lab := &caLab{t: t, pebble: programOf(t, "MUSTER_E2E_PEBBLE"), dir: t.TempDir()}
	t.Parallel()
	authority, err := pki.New("contract")
	lab.check(err)
	leaf, err := authority.Leaf("127.0.0.1")
	lab.check(err)
	lab.write("ca.pem", authority.CertPEM)
	lab.write("api.pem", leaf.CertPEM)
	lab.write("api.key", leaf.KeyPEM)

	lab.nameserver = lab.freeAddr()
	management := lab.freeAddr()
	lab.start(filepath.Join(lab.pebble, "pebble-challtestsrv"),
		"-dnsserver", lab.nameserver, "-management", management, "-http01=", "-https01=", "-tlsalpn01=", "-doh=", "-defaultIPv6=")
	lab.write("update", fmt.Sprintf(`#!/bin/sh
[ "$1" = present ] && verb=set || verb=clear
exec curl -fsS --noproxy '*' -d "{\"host\": \"$2\", \"value\": \"$3\"}" "http://%s/$verb-txt"
`, management))
	lab.write("forget", "#!/bin/sh\n")
	testwait.Until(t, "the name server runs", func() bool {
		return exec.CommandContext(t.Context(), lab.path("update"), "cleanup", "test.", "").Run() == nil
	})
	return lab
}

func (l *caLab) check(err error) {
	l.t.Helper()
	if err != nil {
		l.t.Fatal(err)
	}
}

func (l *caLab) path(name string) string { return filepath.Join(l.dir, name) }

func (l *caLab) write(name, text string) {
	l.t.Helper()
	l.check(os.WriteFile(l.path(name), []byte(text), 0o700))
}

func (l *caLab) freeAddr() string {
	l.t.Helper()
	port, err := ports.Free()
	l.check(err)
	return net.JoinHostPort("127.0.0.1", strconv.Itoa(port))
}

// start runs a program until the test ends, with the directory as its home.
func (l *caLab) start(program string, args ...string) {
	l.t.Helper()
	log, err := os.Create(l.path(filepath.Base(program) + ".log"))
	l.check(err)
	cmd := exec.CommandContext(l.t.Context(), program, args...)
	cmd.Dir, cmd.Stdout, cmd.Stderr = l.dir, log, log
	cmd.Env = []string{"HOME=" + l.dir, "XDG_DATA_HOME=" + l.dir, "XDG_CONFIG_HOME=" + l.dir, "PEBBLE_VA_NOSLEEP=1", "PEBBLE_AUTHZREUSE=0"}
	childproc.EndWithParent(cmd, syscall.SIGKILL)
	l.check(errors.Join(cmd.Start(), log.Close()))
	l.t.Cleanup(func() {
		_ = cmd.Wait() // reports the kill
		if text, _ := os.ReadFile(log.Name()); l.t.Failed() {
			l.t.Logf("%s said:\n%s", program, text[max(0, len(text)-4000):])
		}
	})
}

// contractCA waits for the CA at a URL.
func (l *caLab) contractCA(url, reason string, keepsFailedOrders bool) contractCA {
	l.t.Helper()
	m := New(Config{Now: time.Now, Logger: slog.New(slog.DiscardHandler)})
	issuer := &Issuer{URL: url, CAFile: l.path("ca.pem"), DNSCommand: l.path("update"), DNSWait: new(time.Duration(0))}
	testwait.Until(l.t, "the CA responds", func() bool {
		ca, err := m.connect(l.t.Context(), issuer, &musterv1.AcmeRecord{Key: newKey()})
		if err == nil {
			ca.close()
		}
		return err == nil
	})
	return contractCA{manager: m, issuer: issuer, reason: reason, keepsFailedOrders: keepsFailedOrders, setBroken: func(broken bool) {
		issuer.DNSCommand = l.path("update")
		if broken {
			issuer.DNSCommand = l.path("forget")
		}
	}}
}
