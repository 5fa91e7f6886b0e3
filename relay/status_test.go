package relay

import (
	"crypto/tls"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/dataplane"
	"github.com/musterhq/muster/internal/testwait"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/auth"
	"github.com/musterhq/muster/test/e2e/pki"
)

// certified is a server with TLS, and its CA.
type certified struct {
	*centre
	ca *pki.Authority
}

func newCertified(t *testing.T) certified {
	t.Helper()
	ca, err := pki.New("fleet")
	if err != nil {
		t.Fatal(err)
	}
	own, err := ca.Leaf("127.0.0.1")
	if err != nil {
		t.Fatal(err)
	}
	file := func(pem string) string {
		path := filepath.Join(t.TempDir(), "file.pem")
		if err := os.WriteFile(path, []byte(pem), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	return certified{newCentre(t, func(cfg *server.Config) {
		cfg.TrustDomain = "example.org"
		cfg.XDSTLS = auth.TLSFiles{CertFile: file(own.CertPEM), KeyFile: file(own.KeyPEM), ClientCAFile: file(ca.CertPEM)}
	}), ca}
}

// identity returns the TLS settings of a data plane, and a function that renews its certificate.
func (c certified) identity(group, id string, life time.Duration) (config func() (*tls.Config, error), renew func(time.Duration)) {
	var current atomic.Pointer[tls.Config]
	renew = func(life time.Duration) {
		leaf, err := c.ca.Brief(id, life, &url.URL{Scheme: "spiffe", Host: "example.org", Path: "/group/" + group + "/node/" + id})
		if err != nil {
			c.t.Fatal(err)
		}
		current.Store(&tls.Config{RootCAs: c.ca.Pool(), Certificates: []tls.Certificate{leaf.TLS}})
	}
	renew(life)
	return func() (*tls.Config, error) { return current.Load(), nil }, renew
}

// await waits until a group's only data plane meets a condition.
func (c certified) await(group, what string, ok func(*musterv1.DataPlane) bool) {
	c.t.Helper()
	testwait.Until(c.t, group+": "+what, func() bool {
		all := c.planes(group).GetDataPlanes()
		return len(all) == 1 && ok(all[0])
	})
}

func isSynced(dp *musterv1.DataPlane) bool {
	return dp.GetState() == musterv1.DataPlaneState_DATA_PLANE_STATE_SYNCED
}

func isStopped(dp *musterv1.DataPlane) bool {
	return dp.GetOfflineReason() == musterv1.OfflineReason_OFFLINE_REASON_STOPPED
}

func lastsDays(dp *musterv1.DataPlane) bool {
	return time.Until(dp.GetCertificate().GetNotAfter().AsTime()) > 24*time.Hour
}

func TestStatus_AgentsWithOneIDInTwoGroups(t *testing.T) {
	t.Parallel()
	c := newCertified(t)
	agents, renewals := map[string]*testRelay{}, map[string]func(time.Duration){}
	for _, group := range []string{"bank", "shop"} {
		c.group(group, nil)
		c.service(group, "a", 80)
		agents[group] = newRelay(t, "gw", []string{c.addr()}, func(cfg *Config) {
			cfg.Agent, cfg.Groups, cfg.UpstreamInsecure = true, []string{group}, false
			cfg.UpstreamTLS, renewals[group] = c.identity(group, "gw", time.Hour)
		})
		newPlane(t, "gw", group, []string{agents[group].addr()})
		c.await(group, "synced", isSynced)
	}
	before := c.planes("bank").GetRelays()[0]
	renewals["shop"](48 * time.Hour)
	c.await("shop", "the renewal is known", lastsDays)
	if err := agents["shop"].run.stop(); err != nil {
		t.Fatal(err)
	}
	c.await("shop", "stopped", isStopped)

	bank := c.planes("bank")
	dp, agent := bank.GetDataPlanes()[0], bank.GetRelays()[0]
	if !isSynced(dp) || lastsDays(dp) || !agent.GetConnected() || !agent.GetConnectedAt().AsTime().Equal(before.GetConnectedAt().AsTime()) {
		t.Errorf("the other group's agent was disturbed: %v", bank)
	}
	if !dp.GetAgent() || !agent.GetAgent() || dp.GetAddress() != agent.GetAddress() {
		t.Errorf("the data plane is not shown with its agent's address: %v", bank)
	}
}

func TestStatus_GatewayRenewsStopsAndIsRejected(t *testing.T) {
	t.Parallel()
	c := newCertified(t)
	c.group("g", nil)
	c.service("g", "a", 80)
	config, renew := c.identity("g", "gw", time.Hour)
	start := func() *plane {
		return newPlane(t, "gw", "g", []string{c.addr()}, func(cfg *dataplane.Config) { cfg.Insecure, cfg.RenewTLS = false, config })
	}
	p := start()
	c.await("g", "synced", isSynced)
	renew(48 * time.Hour)
	c.await("g", "the renewal is known", lastsDays)
	if err := p.run.stop(); err != nil {
		t.Fatal(err)
	}
	c.await("g", "stopped", isStopped)

	renew(-2 * time.Second)
	start()
	testwait.Until(t, "several attempts", func() bool {
		all := c.planes("g").GetTurnedAway()
		return len(all) == 1 && all[0].GetTimes() > 2
	})
	resp := c.planes("g")
	if refused := resp.GetTurnedAway()[0]; refused.GetId() != "gw" || !strings.Contains(refused.GetReason(), "install a new one") {
		t.Errorf("the rejection lacks the id or the remedy: %v", refused)
	}
	if got := resp.GetDataPlanes()[0].GetOfflineReason(); got != musterv1.OfflineReason_OFFLINE_REASON_REJECTED {
		t.Errorf("the reason is %s", got)
	}
}

func TestRoute_RelayWithSameIDIsNoLoop(t *testing.T) {
	t.Parallel()
	c := newCentre(t)
	c.group("g", nil)
	c.service("g", "a", 80)
	shared := newRelay(t, "edge", []string{c.addr()})
	agent := newRelay(t, "edge", []string{shared.addr()}, func(cfg *Config) { cfg.Agent, cfg.Groups = true, []string{"g"} })
	testwait.Until(t, "a route through both", func() bool { return len(agent.control.Route().GetRelays()) == 2 })
	testwait.Until(t, "both are listed", func() bool { return len(c.planes("g").GetRelays()) == 2 })
}
