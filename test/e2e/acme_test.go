//go:build e2e

package e2e

import (
	"crypto/x509"
	"fmt"
	"strings"
	"testing"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/test/e2e/control"
	"github.com/musterhq/muster/test/internal/pebble"
)

func TestACME_RenewalsDisturbNoConnection(t *testing.T) {
	c := startAcmeCluster(t, startCA(t, pebble.Config{Lifetime: time.Minute}), 1, "").withAllPlanes()
	file := acmeSSL("shop", "ca", shopName, "example.test")
	c.apply(file)
	certificate := c.awaitServed(shopName, nil)
	c.awaitServed("example.test", nil)
	stop := c.startTraffic(c.ca.Roots(), shopName, "example.test")
	for expiry := certificate.NotAfter; time.Now().Before(expiry); {
		renewed := c.awaitServed(shopName, certificate)
		if string(renewed.RawSubjectPublicKeyInfo) == string(certificate.RawSubjectPublicKeyInfo) {
			t.Error("a renewal has kept the key")
		}
		certificate = renewed
	}
	stop()
	_, err := c.CLI(t.Context(), file, "diff", "--kind", "ssl", "-")
	c.check(err)
}

func TestACME_SwitchKeepsTheCertificateUntilTheNewOneArrives(t *testing.T) {
	c := startAcmeCluster(t, startCA(t, pebble.Config{}), 1, "").withAllPlanes()
	const failing = pebble.Unreachable + ".example.test"
	wildcard, err := authority.Fresh("*.example.test")
	c.check(err)
	c.apply(fmt.Sprintf("ssls: [{id: shop, snis: [%s, %s], cert: %q, key: %q}]", failing, shopName, wildcard.CertPEM, wildcard.KeyPEM))
	c.awaitFleet()
	roots := authority.Pool()
	roots.AppendCertsFromPEM(c.ca.Root)
	for _, p := range c.fleet {
		c.until(func() error { _, err := c.servedCertificate(p, shopName, roots); return err })
	}

	stop := c.startHandshakes(roots, shopName, failing) // the switch may drain connections
	c.apply(acmeSSL("shop", "ca", failing, shopName))
	c.awaitServed(shopName, nil)
	if status := c.awaitState(failing, stateFailing, "returned 404"); status.GetExpiresAt() == nil {
		t.Errorf("the status lacks the expiry of the inherited certificate: %v", status)
	}
	stop()
	for _, args := range [][]string{{"acme", "status"}, {"doctor"}} {
		if out, _ := c.CLI(t.Context(), "", args...); !strings.Contains(out, failing) || !strings.Contains(out, "returned 404") {
			t.Errorf("muster %v lacks the name or the CA's reason:\n%s", args, out)
		}
	}
}

func TestACME_ASiteThatIsCutOffAnswersChallenges(t *testing.T) {
	c := startAcmeCluster(t, startCA(t, pebble.Config{}), 1, "").withGateway()
	relay, err := control.StartRelay(muster, t.TempDir(), "site", c.XDSAddr())
	c.check(err)
	t.Cleanup(func() { relay.Kill() })
	belowRelay := *c.API
	belowRelay.XDSAddrs = []string{relay.XDSAddr}
	c.with((&site{Dev: &control.Dev{API: &belowRelay}}).planes(t, "default")...)
	first := c.obtain(shopName)

	stop := c.startTraffic(c.ca.Roots(), shopName)
	relay.Kill()
	c.check(c.requestRenewal(shopName))
	c.awaitServed(shopName, first, c.fleet[0])
	if atSite := c.awaitServed(shopName, nil, c.fleet[1:]...); !atSite.Equal(first) {
		t.Error("the site was not cut off")
	}
	c.check(relay.Start())
	c.awaitServed(shopName, first)
	stop()
	c.checkCounts(1, 2, 2)
}

func TestACME_RestoresAndRollbacksKeepTheRenewedCertificate(t *testing.T) {
	c := startAcmeCluster(t, startCA(t, pebble.Config{}), 1, "").withAllPlanes()
	first := c.obtain(shopName)
	before := fmt.Sprint("r", c.apply("consumers: [{username: before}]"))
	c.run("backup", "save", "--plaintext", c.path("backup"))
	renewed := c.renew(shopName, first)

	stop := c.startTraffic(poolOf(renewed), shopName)
	c.apply("consumers: [{username: after}]")
	c.run("rollback", "--to", before, "--with-credentials", "--yes", "--wait")
	c.run("backup", "restore", c.path("backup"), "--yes")
	c.awaitFleet()
	stop()

	c.run("delete", "ssl/"+shopName, "--yes", "--wait")
	c.run("rollback", "--to", before, "--yes", "--wait")
	if !c.awaitServed(shopName, nil).Equal(renewed) {
		t.Error("a restored ssl lacks the current certificate")
	}
	c.obtain("later.example.test") // whatever else was due has been ordered by now
	c.checkCounts(1, 3, 3)
}

func TestACME_NewServersTakeTheRecordsOfABackup(t *testing.T) {
	old := startAcmeCluster(t, startCA(t, pebble.Config{}), 1, "").withGateway()
	certificate := old.obtain(shopName)
	old.run("backup", "save", "--plaintext", old.path("backup"))
	old.cluster.Members[0].Kill()

	c := startAcmeCluster(t, old.ca, 1, "")
	c.run("backup", "restore", old.path("backup"), "--yes")
	c.withGateway().obtain("later.example.test")
	c.checkServed(shopName, certificate)
	c.checkCounts(1, 2, 2)
}

func TestACME_AnAbortedRolloutOrdersNothingAndKeepsARenewal(t *testing.T) {
	c := startAcmeCluster(t, startCA(t, pebble.Config{}), 1, "").withAllPlanes()
	const staged = "staged.example.test"
	first := c.obtain(shopName)
	c.apply(acmeSSL("staged", "ca", staged), "--rollout", "50%:approve")
	c.awaitState(staged, statePending, "")
	renewed := c.renew(shopName, first) // on both sides

	stop := c.startHandshakes(poolOf(renewed), shopName)
	c.run("rollout", "abort")
	c.obtain("later.example.test")
	stop()
	c.checkCounts(1, 3, 3)

	c.apply(acmeSSL("staged", "ca", staged), "--rollout", "50%:approve")
	c.until(func() error { _, err := c.CLI(t.Context(), "", "rollout", "approve"); return err })
	c.awaitServed(staged, nil)
	c.checkCounts(1, 4, 4)
}

func TestACME_TwoIssuersInAGroup(t *testing.T) {
	c := startAcmeCluster(t, startCA(t, pebble.Config{}), 1, "").withAllPlanes()
	second := *c
	second.ca = startFurtherCA(t, pebble.Config{})
	second.ca.RouteTo(httpAddrs(c.fleet)...)
	c.setManagers(issuerEntry("ca", c.ca, ""), issuerEntry("second", second.ca, "profile: default, email: ops@example.test"))
	c.apply(acmeSSL("second", "second", "second.example.test"))
	c.obtain(shopName)
	second.awaitServed("second.example.test", nil)

	roots := c.ca.Roots()
	roots.AppendCertsFromPEM(second.ca.Root)
	stop := c.startTraffic(roots, shopName)
	c.apply(acmeSSL(shopName, "second", shopName))
	second.awaitServed(shopName, nil)
	stop()
	c.checkCounts(1, 1, 1)
	second.checkCounts(1, 2, 2)
}

func TestACME_GroupsShareACertificate(t *testing.T) {
	c := startAcmeCluster(t, startCA(t, pebble.Config{}), 1, "").withGateway()
	c.setManagers(strings.Replace(issuerEntry("ca", c.ca, ""), "[default]", "[default, other]", 1))
	c.run("group", "create", "other")
	c.apply(acmeSSL("shop", "ca", shopName), "-g", "other")
	c.fleet = append(c.fleet, c.startGateway(t, "other"))
	c.ca.RouteTo(c.fleet[1].gate.HTTP)
	c.renew(shopName, c.obtain(shopName))
	c.checkCounts(1, 2, 2)
}

func TestACME_ResetReplacesTheAccount(t *testing.T) {
	c := startAcmeCluster(t, startCA(t, pebble.Config{}), 1, "").withAllPlanes()
	first := c.obtain(shopName)
	stop := c.startTraffic(c.ca.Roots(), shopName)
	_, err := c.acme.ResetAcmeAccount(t.Context(), &musterv1.ResetAcmeAccountRequest{Issuer: "ca"})
	c.check(err)
	if c.ca.Requests(pebble.Account) == 0 {
		t.Error("the account was not deactivated")
	}
	c.checkServed(shopName, first)
	c.renew(shopName, first) // the CA refuses `replaces`, because the certificate belongs to the old account
	stop()
	c.checkCounts(2, 2, 2)
}

// The servers of the previous release replace the running one, at its addresses.
func TestACME_TheWayBackFailsNoHandshake(t *testing.T) {
	old := previousRelease(t)
	c := startAcmeCluster(t, startCA(t, pebble.Config{}), 1, "").withAllPlanes()
	c.apply(acmeSSL("shop", "ca", shopName, "example.test"))
	certificates := []*x509.Certificate{c.awaitServed(shopName, nil), c.awaitServed("example.test", nil)}
	stop := c.startHandshakes(poolOf(certificates...), shopName, "example.test")

	c.apply(c.run("acme", "export"), "--wait")
	c.run("acme", "forget", "ca", "--yes")
	c.run("backup", "save", "--plaintext", c.path("backup"))

	server := c.cluster.Members[0]
	c.check(server.Stop())
	c.setManagers()
	defer c.restoreAt(server, old)()
	c.apply("consumers: [{username: later}]")
	c.awaitFleet()
	stop()
	c.checkCounts(1, 2, 2)
}
