//go:build e2e

package e2e

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/test/e2e/control"
	"github.com/musterhq/muster/test/e2e/load"
	"github.com/musterhq/muster/test/internal/pebble"
)

const (
	// acmeTimeout covers an order that follows the first two pauses of the backoff, on a busy machine.
	acmeTimeout = 3 * time.Minute
	shopName    = "shop.example.test"

	statePending = musterv1.AcmeState_ACME_STATE_PENDING
	stateIssued  = musterv1.AcmeState_ACME_STATE_ISSUED
	stateFailing = musterv1.AcmeState_ACME_STATE_FAILING
)

// acmeCluster is real servers with the issuer ca, and their group default, which has a route for everything. Its methods end the
// test on an error.
type acmeCluster struct {
	*site
	t       *testing.T
	ca      *pebble.CA
	cluster *control.Cluster
	acme    musterv1.AcmeServiceClient
	dir     string
	fleet   []*plane
}

// startCA makes the test parallel with the others. It skips the test without Pebble.
func startCA(t *testing.T, cfg pebble.Config) *pebble.CA {
	t.Helper()
	needPebble(t)
	return startFurtherCA(t, cfg)
}

func needPebble(t *testing.T) {
	t.Helper()
	if os.Getenv(pebble.ProgramsVariable) == "" {
		t.Skipf("%s is not set: run make acme", pebble.ProgramsVariable)
	}
	t.Parallel()
}

func startFurtherCA(t *testing.T, cfg pebble.Config) *pebble.CA {
	t.Helper()
	cfg.Programs, cfg.Dir = os.Getenv(pebble.ProgramsVariable), t.TempDir()
	ca, err := pebble.Start(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(ca.Close)
	return ca
}

// issuerEntry returns a manager of the secrets file, for the group default and all names of the tests.
func issuerEntry(name string, ca *pebble.CA, fields string) string {
	return fmt.Sprintf(`{name: acme/%s, groups: [default], acme: {url: %q, ca_file: %q, accept_terms: true, names: [example.test, "*.example.test"], %s}}`,
		name, ca.URL, ca.CAFile, fields)
}

// startAcmeCluster starts no data planes. issuerFields are further fields of the issuer.
func startAcmeCluster(t *testing.T, ca *pebble.CA, servers int, issuerFields string, flags ...string) *acmeCluster {
	t.Helper()
	c := &acmeCluster{t: t, ca: ca, dir: t.TempDir()}
	c.setManagers(issuerEntry("ca", ca, issuerFields))
	var err error
	c.cluster, err = control.StartClusterWith(t.Context(), muster, c.dir, servers, append(flags, "--secrets-file", c.path("secrets.yaml"))...)
	c.check(err)
	t.Cleanup(func() {
		c.cluster.Close()
		for _, m := range c.cluster.Members {
			if t.Failed() {
				t.Logf("%s said:\n%s", m.ID, tailOf(m.Output(), 4000))
			}
		}
	})
	c.site, c.acme = &site{Dev: &control.Dev{API: c.cluster.API}}, musterv1.NewAcmeServiceClient(c.cluster.Conn())
	c.run("group", "create", "default")
	c.apply(fmt.Sprintf("routes: [{id: all, uri: /*, upstream: {nodes: {%q: 1}}}]", startBackend(t, "a").Addr()))
	return c
}

// withGateway starts a gateway, for tests of the exchange with the CA.
func (c *acmeCluster) withGateway() *acmeCluster { return c.with(c.startGateway(c.t, "default")) }

// withAllPlanes starts the Envoys and a gateway.
func (c *acmeCluster) withAllPlanes() *acmeCluster { return c.with(c.planes(c.t, "default")...) }

// with waits for further data planes. Only these get the CA's challenges.
func (c *acmeCluster) with(planes ...*plane) *acmeCluster {
	c.t.Helper()
	c.fleet = append(c.fleet, planes...)
	for _, p := range planes {
		c.check(p.settled(c.t.Context()))
	}
	c.ca.RouteTo(httpAddrs(planes)...)
	return c
}

func httpAddrs(planes []*plane) (addrs []string) {
	for _, p := range planes {
		addrs = append(addrs, p.gate.HTTP)
	}
	return addrs
}

func (c *acmeCluster) check(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *acmeCluster) until(try func() error) {
	c.t.Helper()
	c.check(eventually(c.t.Context(), acmeTimeout, try))
}

func (c *acmeCluster) path(name string) string { return filepath.Join(c.dir, name) }

// write replaces a file in one step, because the servers may read it at any time.
func (c *acmeCluster) write(name, text string) {
	c.t.Helper()
	c.check(errors.Join(os.WriteFile(c.path("new"), []byte(text), 0o700), os.Rename(c.path("new"), c.path(name))))
}

func (c *acmeCluster) setManagers(entries ...string) {
	c.t.Helper()
	c.write("secrets.yaml", "managers: ["+strings.Join(entries, ", ")+"]")
}

func (c *acmeCluster) run(args ...string) string {
	c.t.Helper()
	out, err := c.CLI(c.t.Context(), "", args...)
	c.check(err)
	return out
}

// apply returns the revision.
func (c *acmeCluster) apply(file string, flags ...string) uint64 {
	c.t.Helper()
	revision, err := c.commitBy(c.t.Context(), file, append([]string{"apply", "-"}, flags...)...)
	c.check(err)
	return revision
}

func acmeSSL(id, issuer string, names ...string) string {
	return fmt.Sprintf(`ssls: [{id: %s, acme: %s, snis: ["%s"]}]`+"\n", id, issuer, strings.Join(names, `", "`))
}

// obtain claims a name in an ssl of its own, and returns the certificate once all data planes serve it.
func (c *acmeCluster) obtain(name string) *x509.Certificate {
	c.t.Helper()
	c.apply(acmeSSL(name, "ca", name))
	return c.awaitServed(name, nil)
}

// renew returns the new certificate once all data planes serve it.
func (c *acmeCluster) renew(name string, old *x509.Certificate) *x509.Certificate {
	c.t.Helper()
	c.check(c.requestRenewal(name))
	return c.awaitServed(name, old)
}

func (c *acmeCluster) requestRenewal(name string) error {
	_, err := c.acme.RenewAcmeName(c.t.Context(), &musterv1.RenewAcmeNameRequest{Group: "default", Name: name})
	return err
}

// servedCertificate makes a handshake, which must succeed with the roots.
func (c *acmeCluster) servedCertificate(p *plane, name string, roots *x509.CertPool) (*x509.Certificate, error) {
	dialer := tls.Dialer{Config: &tls.Config{ServerName: name, RootCAs: roots}}
	conn, err := dialer.DialContext(c.t.Context(), "tcp", p.gate.HTTPS)
	if err != nil {
		return nil, fmt.Errorf("%s, %s: %w", p.name, name, err)
	}
	defer conn.Close()
	return conn.(*tls.Conn).ConnectionState().PeerCertificates[0], nil
}

// awaitServed waits until the data planes, by default all, serve one certificate of the CA. old may be nil, and does not count.
func (c *acmeCluster) awaitServed(name string, old *x509.Certificate, planes ...*plane) (served *x509.Certificate) {
	c.t.Helper()
	if planes == nil {
		planes = c.fleet
	}
	roots := c.ca.Roots()
	c.until(func() error {
		served = nil
		for _, p := range planes {
			got, err := c.servedCertificate(p, name, roots)
			if err == nil && (got.Equal(old) || !got.Equal(cmp.Or(served, got))) {
				err = fmt.Errorf("%s has an earlier certificate for %s", p.name, name)
			}
			if err != nil {
				time.Sleep(100 * time.Millisecond) // handshakes are expensive, and logged
				return fmt.Errorf("%w; its status: %v", err, c.nameStatus(name))
			}
			served = got
		}
		return nil
	})
	return served
}

// checkServed fails unless all data planes serve a certificate now.
func (c *acmeCluster) checkServed(name string, want *x509.Certificate) {
	c.t.Helper()
	for _, p := range c.fleet {
		_, err := c.servedCertificate(p, name, poolOf(want))
		c.check(err)
	}
}

func poolOf(certificates ...*x509.Certificate) *x509.CertPool {
	pool := x509.NewCertPool()
	for _, certificate := range certificates {
		pool.AddCert(certificate)
	}
	return pool
}

// nameStatus returns nil if the name is not claimed, or no server responds.
func (c *acmeCluster) nameStatus(name string) *musterv1.AcmeName {
	list, _ := c.acme.ListAcmeNames(c.t.Context(), &musterv1.ListAcmeNamesRequest{})
	if i := slices.IndexFunc(list.GetNames(), func(n *musterv1.AcmeName) bool { return n.GetName() == name }); i >= 0 {
		return list.GetNames()[i]
	}
	return nil
}

// awaitState waits for a state, with a reason that contains a text.
func (c *acmeCluster) awaitState(name string, want musterv1.AcmeState, reason string) (status *musterv1.AcmeName) {
	c.t.Helper()
	c.until(func() error {
		if status = c.nameStatus(name); status.GetState() != want || !strings.Contains(status.GetReason(), reason) {
			time.Sleep(100 * time.Millisecond)
			return fmt.Errorf("%s has the status {%v}, want %v with %q", name, status, want, reason)
		}
		return nil
	})
	return status
}

func (c *acmeCluster) checkCounts(accounts, orders, certificates int) {
	c.t.Helper()
	if got, want := c.ca.Counts(), (pebble.Counts{Accounts: accounts, Orders: orders, Certificates: certificates}); got != want {
		c.t.Errorf("the CA has created %+v, want %+v", got, want)
	}
}

func (c *acmeCluster) leader() (leader *control.Member) {
	c.t.Helper()
	c.until(func() error {
		status, err := c.Peers.GetClusterStatus(c.t.Context(), &musterv1.GetClusterStatusRequest{}, grpc.WaitForReady(true))
		i := slices.IndexFunc(c.cluster.Members, func(m *control.Member) bool { return m.ID == status.GetLeaderId() })
		if i < 0 {
			return errors.Join(errors.New("there is no leader"), err)
		}
		leader = c.cluster.Members[i]
		return nil
	})
	return leader
}

// restart kills a server if it runs, and returns when it is ready again.
func (c *acmeCluster) restart(m *control.Member) {
	c.t.Helper()
	m.Kill()
	c.check(m.Start())
	c.check(c.cluster.Ready(c.t.Context(), m))
	c.leader()
}

// awaitFleet returns when all data planes are connected and have the newest revision.
func (c *acmeCluster) awaitFleet() {
	c.t.Helper()
	c.until(func() error { return c.wait(c.t.Context(), "default", 0, len(c.fleet)) })
}

// startHandshakes sends requests for names to all data planes, each on a new connection. The function that it returns ends them,
// and fails the test if one failed.
func (c *acmeCluster) startHandshakes(roots *x509.CertPool, names ...string) (stop func()) {
	return c.startLoad(roots, names, http.Header{"Connection": {"close"}})
}

// startTraffic is startHandshakes, and also keeps a connection for each name and data plane, which must not be drained.
func (c *acmeCluster) startTraffic(roots *x509.CertPool, names ...string) (stop func()) {
	handshakes, lasting := c.startHandshakes(roots, names...), c.startLoad(roots, names, nil)
	return func() { c.t.Helper(); handshakes(); lasting() }
}

func (c *acmeCluster) startLoad(roots *x509.CertPool, names []string, header http.Header) (stop func()) {
	var requests []load.Request
	for _, p := range c.fleet {
		for _, name := range names {
			requests = append(requests, load.Request{
				Name: p.name + ", " + name, Addr: p.gate.HTTPS, Host: name, Path: "/", Header: header, TLS: &tls.Config{RootCAs: roots},
			})
		}
	}
	running := load.Start(c.t.Context(), 50*time.Millisecond, requests...)
	c.t.Cleanup(func() { running.Stop() })
	awaitRequests := func() {
		want := running.Report().Sent + 4*len(requests)
		c.until(func() error {
			if sent := running.Report().Sent; sent < want {
				return fmt.Errorf("%d of %d requests were sent", sent, want)
			}
			return nil
		})
	}
	awaitRequests()
	return func() {
		c.t.Helper()
		awaitRequests()
		report := running.Stop()
		c.t.Logf("%d of %d requests failed, on %d connections", report.Failed, report.Sent, report.Connections)
		if report.Failed > 0 || (header == nil && report.Connections != len(requests)) {
			c.t.Errorf("%d clients lost requests or connections:\n%s", len(requests), strings.Join(report.Failures[:min(10, len(report.Failures))], "\n"))
		}
	}
}
