//go:build e2e

package e2e

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/release"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/test/e2e/behaviour"
	"github.com/musterhq/muster/test/e2e/control"
)

func TestUpgrade_WhileThePreviousReleaseLeads(t *testing.T) {
	t.Parallel()
	u := installPrevious(t)
	u.replaceServers(muster, u.servers[len(u.servers)-1])
	u.replaceOthers(muster)
	u.finish()
}

// Ordinary writes need nothing new, so the previous release can then be installed in place, data planes first.
func TestUpgrade_WhileTheNewReleaseLeadsAndBack(t *testing.T) {
	t.Parallel()
	u := installPrevious(t)
	u.replaceServers(muster, u.servers[0])
	u.replaceOthers(muster)

	u.replaceOthers(u.previous)
	u.replaceServers(u.previous, u.servers[len(u.servers)-1])
	u.finish()
}

// TestUpgrade_StopsAtTheCheck has two groups of level 6, of which one accepts the upgrade.
func TestUpgrade_StopsAtTheCheck(t *testing.T) {
	t.Parallel()
	const accepting = "accepting"
	u := installPrevious(t, "--level", "6")
	u.run("", "group", "create", accepting, "--level", "6", "--label", "muster/accept-upgrade="+release.Current.String())
	u.run("consumers: [{username: ann}]", "apply", "-g", accepting, "-f", "-")
	before, _ := u.compareStates().Group(accepting)
	first, firstAddr, last := u.servers[0], u.api.AdminAddrs[0], u.servers[len(u.servers)-1]
	u.lead(last)

	u.replace(first, muster)
	u.await("doctor fails for the group", func() error { return u.doctorFailsFor(firstAddr, upgradedGroup) })
	for range 3 {
		if err := u.readyz(firstAddr); !errors.Is(err, errNotReady) {
			t.Fatalf("/readyz of the first upgraded server: got %v, want a failure", err)
		}
		u.awaitWrite()
	}
	u.compareStates()
	u.await("the withholding server lists the group's data planes", func() error {
		out, err := u.poll("dp", "status", "-g", upgradedGroup, "--addr", firstAddr)
		return errors.Join(err, unless(strings.Contains(out, "muster-gateway/"), out))
	})
	u.await("the withholding server takes the lead", func() error {
		_, err := u.poll("cluster", "transfer-leader", first.name)
		return err
	})
	u.await("it leaves the lead to the previous release", func() error {
		var status struct {
			LeaderID string `json:"leader_id"`
		}
		out, err := u.poll("cluster", "status", "-o", "json", "--addr", firstAddr)
		err = errors.Join(err, json.Unmarshal([]byte(out), &status))
		return errors.Join(err, unless(status.LeaderID != "" && status.LeaderID != first.name, out))
	})

	u.await("the previous release raises the group", func() error {
		_, err := u.api.CLI(t.Context(), "", "group", "update", upgradedGroup, "--level", "7", "--addr", u.api.AdminAddrs[len(u.servers)-1])
		return err
	})
	u.await("it takes the remedy for slashes", func() error {
		_, err := u.api.CLI(t.Context(), keptSlashes, "apply", "-g", upgradedGroup, "-f", "-", "--addr", u.api.AdminAddrs[len(u.servers)-1])
		return err
	})
	u.await("the first upgraded server is ready", func() error { return u.readyz(firstAddr) })
	u.settle("the remedy")
	if g, _ := u.compareStates().Group(accepting); g.Meta().GetLevel() != 6 {
		t.Errorf("beside servers of the previous release, the group became %v", g.Meta())
	}

	for _, server := range u.servers[1:] {
		u.replace(server, muster)
		u.settle(server.name)
	}
	u.await("the leader raises the accepting group", func() error {
		g, _ := u.compareStates().Group(accepting)
		return unless(g.Meta().GetLevel() == state.GroupLevel, g.Meta().String())
	})
	u.replaceOthers(muster)
	if g, _ := u.finish().Group(accepting); g.Revision() != before.Revision()+1 {
		t.Errorf("the raise took the group from revision %d to %d", before.Revision(), g.Revision())
	}
}

// doctorFailsFor returns nil if muster doctor, asked at a server, fails the upgrade check for a group.
func (d *deployment) doctorFailsFor(addr, group string) error {
	out, err := d.poll("doctor", "-o", "json", "--addr", addr)
	var report struct {
		Findings []struct{ Check, Severity, Group string }
	}
	if err == nil || json.Unmarshal([]byte(out), &report) != nil {
		return errors.Join(fmt.Errorf("doctor reports no failure: %s", out), err)
	}
	for _, f := range report.Findings {
		if f.Check == "upgrade" && f.Severity == "FAILURE" && f.Group == group {
			return nil
		}
	}
	return fmt.Errorf("no failure names the group: %s", out)
}

var errNotReady = errors.New("the server is not ready")

// readyz asks a server's readiness probe.
func (d *deployment) readyz(addr string) error {
	ca, err := os.ReadFile(d.api.CAFile)
	d.check(err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	req, err := http.NewRequestWithContext(d.t.Context(), http.MethodGet, addr+"/readyz", nil)
	d.check(err)
	resp, err := (&http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%w: %s", errNotReady, resp.Status)
	}
	return nil
}

// TestUpgrade_BehaviourOnThePreviousGateway runs the behaviour cases with this release's compiler and the previous
// release's gateway, as during an upgrade.
func TestUpgrade_BehaviourOnThePreviousGateway(t *testing.T) {
	previous, s := previousRelease(t), newSiteHere(t)
	s.startPlanes = func(s *site, t testing.TB, group string) []*plane {
		return []*plane{s.startGatewayProgram(t, previous, group)}
	}
	// The gateway's own code does what these cases show, or they have a new field.
	newer := []string{
		"agent_authz_keycloak", "agent_limit_count_windows", "agent_logger_credentials", "agent_order_of_local_limits", "agent_proxy_cache_cookies",
		"agent_rewrite_dashes", "agent_zipkin_zero_ids", "ntlm", "opentelemetry_invalid_headers", "proxy_protocol_peers", "slashes_merged", "slashes_rewrites",
	}
	cases := slices.DeleteFunc(loadCases(t), func(c *behaviour.Case) bool { return slices.Contains(newer, c.Name) })
	runCasesAt(t, s, cases, runningFirst)
}

// startGatewayProgram is startGateway for the gateway of a binary.
func (s *site) startGatewayProgram(t testing.TB, binary, group string, flags ...string) *plane {
	t.Helper()
	port := planePorts(t)
	p := &plane{name: "gateway", id: fmt.Sprint("gateway-", port[0]), gate: behaviour.Gate{
		HTTP: loopback(port[0]), HTTPS: loopback(port[1]), Log: filepath.Join(t.TempDir(), "access.log"), Metrics: "http://" + loopback(port[2]) + "/metrics",
	}}
	process, err := control.Start("sh", append([]string{
		"-c", `exec "$@" >"$0"`, p.gate.Log, binary,
		"gateway", "--group", group, "--node-id", p.id, "--servers", s.XDSAddr(), "--drain-time", "1s", "--log-level", "warn",
		"--http-addr", p.gate.HTTP, "--https-addr", p.gate.HTTPS, "--ops-addr", loopback(port[2]),
	}, flags...)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		process.Kill()
		if t.Failed() {
			t.Logf("the gateway of group %s said:\n%s", group, tailOf(process.Output(), 3000))
		}
	})
	return p
}
