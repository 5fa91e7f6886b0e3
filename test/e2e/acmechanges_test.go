//go:build e2e

package e2e

import (
	"fmt"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/test/e2e/control"
	"github.com/musterhq/muster/test/internal/pebble"
)

func TestACME_ANewHostShipsUnderAPlan(t *testing.T) {
	c := startAcmeCluster(t, startCA(t, pebble.Config{}), 1, "").withAllPlanes()
	const name = "new.example.test"
	c.apply("routes: [{id: all, hosts: [" + shopName + "], uri: /*, plugins: {mocking: {response_example: shop}}}]") // so the new route takes no requests
	c.obtain(shopName)
	c.run("group", "update", "default", "--rollout", "50%:5s,100%")
	stop := c.startHandshakes(c.ca.Roots(), shopName)
	c.write("new.yaml", acmeSSL("new", "ca", name)+"routes: [{id: new, hosts: ["+name+"], uri: /*, plugins: {mocking: {response_example: new}}}]")
	if out := c.run("apply", c.path("new.yaml"), "--wait"); !strings.Contains(out, "started") || !strings.Contains(out, "no certificate yet for "+name) {
		t.Errorf("the result lacks the rollout or the name:\n%s", out)
	}
	c.awaitServed(name, nil)
	stop()
	if out := c.run("apply", c.path("new.yaml")); strings.Contains(out, "no certificate") {
		t.Errorf("the name has a certificate, but the result is:\n%s", out)
	}
}

func TestACME_ALaterWaveBringsTheCertificate(t *testing.T) {
	c := startAcmeCluster(t, startCA(t, pebble.Config{}), 1, "").withGateway()
	c.setManagers(strings.Replace(issuerEntry("ca", c.ca, ""), "[default]", "[default, later]", 1))
	c.run("group", "create", "later")
	c.fleet = append(c.fleet, c.startGateway(t, "later"))
	c.ca.RouteTo(c.fleet[1].gate.HTTP)
	c.write("shop.yaml", acmeSSL("shop", "ca", shopName))
	if out := c.run("sync", c.path("shop.yaml"), "--owner", "shop", "--groups", "default"); !strings.Contains(out, "no certificate yet for "+shopName) {
		t.Errorf("the result lacks the name:\n%s", out)
	}
	c.until(func() error { // the third failure is followed by a pause of 15 minutes
		if n := c.nameStatus(shopName).GetFailures(); n < 3 {
			time.Sleep(time.Second)
			return fmt.Errorf("%d attempts have failed", n)
		}
		return nil
	})
	c.run("sync", c.path("shop.yaml"), "--owner", "shop", "--groups", "default,later")
	c.run("acme", "status", "-A", "--wait")
	c.awaitServed(shopName, nil)
	c.checkCounts(1, 4, 1)
}

func TestACME_ResetReportsARefusedAccount(t *testing.T) {
	c := startAcmeCluster(t, startCA(t, pebble.Config{}), 3, "").withGateway()
	certificate := c.obtain(shopName)
	const reason = "the binding is used up"
	c.ca.Intercept(func(w http.ResponseWriter, r pebble.Request, forward func(http.ResponseWriter)) {
		if r.Step == pebble.NewAccount && !strings.Contains(r.Payload, "onlyReturnExisting") {
			writeProblem(w, http.StatusForbidden, "unauthorized", reason)
		} else {
			forward(w)
		}
	})
	if _, stderr, err := c.CLIOutputs(t.Context(), "", "acme", "reset", "ca", "--yes"); err == nil || !strings.Contains(stderr, reason) {
		t.Errorf("the reset gives %v:\n%s", err, stderr)
	}
	if c.ca.Requests(pebble.Account) == 0 {
		t.Error("the account was not deactivated")
	}
	c.restart(c.leader())
	c.awaitState(shopName, stateFailing, reason)
	if out, _ := c.CLI(t.Context(), "", "doctor"); !strings.Contains(out, reason) {
		t.Errorf("doctor lacks the CA's reason:\n%s", out)
	}

	c.ca.Intercept(nil)
	c.awaitState(shopName, stateIssued, "")
	c.checkServed(shopName, certificate)
	c.checkCounts(2, 1, 1)
}

// The backup is from a time when the issuer's url was wrong, so the account's record names two CAs.
func TestACME_ThePreviousReleaseGoesOnWithTheRecords(t *testing.T) {
	old := previousRelease(t)
	c := startAcmeCluster(t, startCA(t, pebble.Config{}), 1, "").withGateway()
	certificate := c.obtain(shopName)
	issuer := issuerEntry("ca", c.ca, "")
	c.setManagers(strings.Replace(issuer, c.ca.URL, c.ca.URL+"x", 1))
	c.awaitState(shopName, stateFailing, "404")
	c.run("backup", "save", "--plaintext", c.path("backup"))

	server := c.cluster.Members[0]
	c.check(server.Stop())
	c.setManagers(issuer)
	defer c.restoreAt(server, old)()
	c.obtain("later.example.test")
	c.checkServed(shopName, certificate)
	c.run("acme", "renew", shopName)
	c.awaitServed(shopName, certificate)
	c.checkCounts(1, 3, 3)
}

// restoreAt replaces a stopped server by an empty one of a released binary, and restores the file backup into it.
func (c *acmeCluster) restoreAt(server *control.Member, binary string) (disconnect func()) {
	c.t.Helper()
	c.check(os.RemoveAll(c.path(server.ID)))
	server.Binary = binary
	c.check(server.Start())
	key, err := control.FirstKey(c.t.Context(), server.Process)
	c.check(err)
	c.API, disconnect, err = control.Connect(control.API{Binary: binary, Key: key, Home: c.dir, AdminAddrs: c.AdminAddrs})
	c.check(err)
	c.leader()
	c.run("backup", "restore", c.path("backup"), "--yes")
	return disconnect
}
