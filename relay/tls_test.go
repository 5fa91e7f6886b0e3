package relay

import (
	"crypto/tls"
	"crypto/x509"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/dataplane"
	"github.com/musterhq/muster/internal/testwait"
	"github.com/musterhq/muster/server/auth"
	"github.com/musterhq/muster/test/e2e/pki"
)

// What holds for a server's connections holds for a relay's: what a certificate
// proves does not outlive it.
func TestRelay_ClosesConnectionsWhenCertificatesExpire(t *testing.T) {
	t.Parallel()
	ca, err := pki.New("relays")
	if err != nil {
		t.Fatal(err)
	}
	own, err := ca.Leaf("127.0.0.1")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	file := func(name, pem string) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(pem), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	c := newCentre(t)
	c.group("g", nil)
	rev := c.service("g", "a", 80)
	r := newRelay(t, "r", []string{c.addr()}, func(cfg *Config) {
		cfg.Insecure, cfg.TrustDomain = false, "example.org"
		cfg.TLS = auth.TLSFiles{
			CertFile: file("cert.pem", own.CertPEM), KeyFile: file("key.pem", own.KeyPEM), ClientCAFile: file("ca.pem", ca.CertPEM),
		}
	})
	plane := func(id string, life time.Duration, group string) *plane {
		leaf, err := ca.Brief(id, life, &url.URL{Scheme: "spiffe", Host: "example.org", Path: "/group/" + group + "/node/" + id})
		if err != nil {
			t.Fatal(err)
		}
		return newPlane(t, id, "g", []string{r.addr()}, func(cfg *dataplane.Config) {
			cfg.Insecure = false
			cfg.TLS = &tls.Config{RootCAs: ca.Pool(), Certificates: []tls.Certificate{leaf.TLS}}
		})
	}
	testwait.Until(t, "the relay to serve", func() bool { return r.Ready() == nil })
	const life = 8 * time.Second // in which a busy machine connects
	began := time.Now()
	lasting, brief, strange := plane("lasting", time.Hour, "g"), plane("brief", life, "g"), plane("strange", time.Hour, "other")
	testwait.Until(t, "both to have the revision", func() bool { return lasting.at(rev)() && brief.at(rev)() })
	testwait.Until(t, "the brief one to be cut off", func() bool { return brief.Status().Server == "" })
	if took := time.Since(began); took < life-time.Second {
		t.Errorf("it was cut off after %s already", took)
	}
	next := c.service("g", "b", 81)
	testwait.Until(t, "the other to go on", lasting.at(next))
	if brief.at(next)() {
		t.Error("a data plane whose certificate has run out got a later revision")
	}
	if strange.at(rev)() || strange.at(next)() {
		t.Error("a data plane got another group than its certificate names")
	}

	// Another authority may take the place of the one that was there at the start.
	leaf, err := ca.Brief("renewed", time.Hour, &url.URL{Scheme: "spiffe", Host: "example.org", Path: "/group/g/node/renewed"})
	if err != nil {
		t.Fatal(err)
	}
	var read atomic.Int64
	renewed := newPlane(t, "renewed", "g", []string{r.addr()}, func(cfg *dataplane.Config) {
		cfg.Insecure = false
		cfg.RenewTLS = func() (*tls.Config, error) {
			trusted := &tls.Config{RootCAs: x509.NewCertPool(), Certificates: []tls.Certificate{leaf.TLS}}
			if read.Add(1) > 2 {
				trusted.RootCAs = ca.Pool()
			}
			return trusted, nil
		}
	})
	testwait.Until(t, "the authority is read again", renewed.at(next))
}

func TestOpsPort_MetricsNeedACertificateFromElsewhere(t *testing.T) {
	r := &Relay{metrics: newMetrics(), control: &control{}}
	ask := func(chains [][]*x509.Certificate) int {
		req := httptest.NewRequest("GET", "/metrics", nil)
		req.TLS = &tls.ConnectionState{VerifiedChains: chains}
		w := httptest.NewRecorder()
		r.metricsHandler().ServeHTTP(w, req)
		return w.Code
	}
	if got := ask(nil); got != 200 {
		t.Errorf("on loopback: %d", got)
	}
	r.opsOpen = true
	if got := ask(nil); got != 403 {
		t.Errorf("without a certificate: %d", got)
	}
	if got := ask([][]*x509.Certificate{{{}}}); got != 200 {
		t.Errorf("with one: %d", got)
	}
}
