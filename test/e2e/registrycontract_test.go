package e2e

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/discovery"
	"github.com/musterhq/muster/internal/registry"
	"github.com/musterhq/muster/internal/testregistry"
)

// This file has what muster relies on in each registry. The gate runs these contracts against the fakes, and
// TestDiscovery_Contracts against the real servers.

func TestRegistryContracts_Fakes(t *testing.T) {
	t.Parallel()
	serve := func(handler http.Handler) string {
		server := httptest.NewServer(handler)
		t.Cleanup(server.Close)
		return server.URL
	}
	t.Run("consul", func(t *testing.T) {
		fake := testregistry.NewConsul()
		checkConsulContract(t, serve(fake), fake)
	})
	t.Run("consul without a leader", func(t *testing.T) {
		fake := testregistry.NewConsul()
		checkLeaderContract(t, serve(fake), fake, func() func() {
			fake.LoseLeader(time.Now().Add(-time.Minute))
			return func() { fake.LoseLeader(time.Time{}) }
		})
	})
	t.Run("eureka", func(t *testing.T) { checkEurekaContract(t, serve(testregistry.NewEureka())) })
	t.Run("dns", func(t *testing.T) {
		checkDNSContract(t, func(z testregistry.Zone) string { return testregistry.StartDNS(t, z).TCP.Addr().String() })
	})
}

// registryClient asks the first server of a registry, as a data plane does.
type registryClient struct {
	*registry.Registry
	t            *testing.T
	registryType string
}

func newRegistryClient(t *testing.T, registryType, fields string) registryClient {
	t.Helper()
	path := filepath.Join(t.TempDir(), "registries.yaml")
	if err := os.WriteFile(path, fmt.Appendf(nil, "discovery: {%s: {%s}}", registryType, fields), 0o600); err != nil {
		t.Fatal(err)
	}
	set, _, err := registry.Load(path, os.LookupEnv)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(set.Close)
	return registryClient{set.Registry(registryType), t, registryType}
}

func (c registryClient) fetch(service string, o registry.Options) (registry.List, error) {
	return c.Fetch(c.t.Context(), 0, discovery.Query{Type: c.registryType, Service: service}, o)
}

func describeNodes(nodes []discovery.Node) (text string) {
	for _, n := range nodes {
		text += fmt.Sprint(netip.AddrPortFrom(n.Addr, n.Port), "*", n.Weight, " ")
	}
	return text
}

// await returns the list once the result begins with want: "ADDRESS*WEIGHT ... of INSTANCES.", or an error.
func (c registryClient) await(service string, o registry.Options, want string) (list registry.List) {
	c.t.Helper()
	if err := eventually(c.t.Context(), time.Minute, func() (err error) {
		list, err = c.fetch(service, o)
		got := fmt.Sprintf("%sof %d.", describeNodes(list.Nodes), list.Instances)
		if err != nil {
			got = err.Error()
		}
		if !strings.HasPrefix(got, want) {
			return fmt.Errorf("%s: got %q, want %q", service, got, want)
		}
		return nil
	}); err != nil {
		c.t.Fatal(err)
	}
	return list
}

// consulAdmin changes a Consul, as the methods of the fake do.
type consulAdmin interface {
	Set(service string, instances ...testregistry.ConsulInstance)
	Grant(token string, rights testregistry.Rights)
	Snapshot() (restore func())
	Wipe()
}

const contractToken = "00000000-0000-4000-8000-00000000c0de"

var (
	allRights   = testregistry.Rights{Nodes: true, Services: []string{""}}
	oneInstance = testregistry.ConsulInstance{NodeAddress: "127.0.0.1", Port: 8001}
)

const (
	oneNode = "127.0.0.1:8001*1 of 1."
	noNode  = "of 0."
)

func newConsulClient(t *testing.T, url string) registryClient {
	t.Helper()
	return newRegistryClient(t, discovery.Consul, fmt.Sprintf("servers: [%q], token: %s", url, contractToken))
}

func checkConsulContract(t *testing.T, url string, admin consulAdmin) {
	t.Helper()
	c, poll := newConsulClient(t, url), registry.Options{}
	admin.Grant(contractToken, allRights)
	wantRise := func(what string, before, after registry.List, want bool) {
		t.Helper()
		if before.Version == 0 || (after.Version > before.Version) != want {
			t.Errorf("%s: the index went from %d to %d, want a rise: %t", what, before.Version, after.Version, want)
		}
	}

	// These are also the instances of internal/registry/testdata/consul.json.
	admin.Set("mixed", []testregistry.ConsulInstance{
		{NodeAddress: "127.0.0.1", Address: "127.0.0.2", Port: 8001, Weight: 5, Checks: []string{"passing"}},
		{NodeAddress: "127.0.0.1", Port: 8002},
		{NodeAddress: "127.0.0.1", Port: 8003, Checks: []string{"passing", "warning"}},
		{NodeAddress: "127.0.0.1", Port: 8004, Checks: []string{"critical"}},
		{NodeAddress: "127.0.0.1", Address: "::1", Port: 8005},
	}...)
	c.await("mixed", poll, "127.0.0.1:8002*1 127.0.0.2:8001*5 [::1]:8005*1 of 5.")
	c.await("unknown", poll, noNode)

	admin.Set("orders", oneInstance)
	listed := c.await("orders", poll, oneNode)
	woken := make(chan registry.List, 1)
	go func() {
		list, _ := c.fetch("orders", registry.Options{Index: listed.Index})
		woken <- list
	}()
	admin.Set("orders")
	wantRise("a deregistration, for a query that waits", listed, <-woken, true)
	wantRise("a deregistration", listed, c.await("orders", poll, noNode), true)

	restore := admin.Snapshot()
	admin.Set("orders", oneInstance)
	listed = c.await("orders", poll, oneNode)
	restore()
	wantRise("a restore", listed, c.await("orders", poll, noNode), false)
	admin.Set("mixed")
	wantRise("a restore, and the end of another service", listed, c.await("orders", poll, noNode), true)

	admin.Set("payroll", oneInstance)
	admin.Set("orders", oneInstance)
	for _, step := range []struct {
		rights testregistry.Rights
		sees   bool
	}{
		{testregistry.Rights{Nodes: true}, false},
		{testregistry.Rights{Services: []string{""}}, false}, // the catalog still has the names
		{testregistry.Rights{Nodes: true, Services: []string{"payroll"}}, true},
		{testregistry.Rights{Nodes: true, Services: []string{"consul"}}, true},
	} {
		admin.Grant(contractToken, allRights)
		listed = c.await("orders", poll, oneNode)
		admin.Grant(contractToken, step.rights)
		wantRise("lost rights", listed, c.await("orders", poll, noNode), false)
		if sees, err := c.SeesInstances(t.Context(), 0); sees != step.sees || err != nil {
			t.Errorf("a token with %+v sees instances: %t, %v", step.rights, sees, err)
		}
	}

	admin.Wipe()
	c.await("orders", poll, "status 403")
	admin.Grant(contractToken, allRights)
	wantRise("a restart without data", listed, c.await("orders", poll, noNode), false)
}

// checkLeaderContract takes the URL of the server that isolate cuts off.
func checkLeaderContract(t *testing.T, url string, admin consulAdmin, isolate func() (rejoin func())) {
	t.Helper()
	c, poll := newConsulClient(t, url), registry.Options{}
	admin.Grant(contractToken, allRights)
	admin.Set("orders", oneInstance)
	c.await("orders", poll, oneNode)
	rejoin := isolate()
	c.await("orders", poll, "the server has no leader")
	_, err := c.fetch("orders", poll)
	stale, ok := errors.AsType[*registry.StaleError](err)
	if !ok || !registry.ServerFault(err) || describeNodes(stale.Nodes) != "127.0.0.1:8001*1 " || stale.Age < 5*time.Second || stale.Age > time.Hour {
		t.Errorf("without a leader: %#v", err)
	}
	rejoin()
	c.await("orders", poll, oneNode)
}

func checkEurekaContract(t *testing.T, url string) {
	t.Helper()
	c := newRegistryClient(t, discovery.Eureka, fmt.Sprintf("host: [%q]", url))
	send := func(method, path, body string) {
		t.Helper()
		req, err := http.NewRequestWithContext(t.Context(), method, url+"/eureka/apps/CONTRACT"+path, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		req.Header.Set("Content-Type", "application/json")
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		if resp.StatusCode >= http.StatusMultipleChoices {
			t.Fatalf("%s %s: %s", method, path, resp.Status)
		}
	}
	register := func(status string) {
		t.Helper()
		send(http.MethodPost, "", fmt.Sprintf(`{"instance": {"instanceId": "one", "app": "CONTRACT", "hostName": "127.0.0.99", "ipAddr": "127.0.0.1", "status": %q,
			"port": {"$": 8001, "@enabled": "true"}, "securePort": {"$": 443, "@enabled": "false"}, "metadata": {"weight": "7"},
			"dataCenterInfo": {"@class": "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo", "name": "MyOwn"}}}`, status))
	}
	const up, down = "127.0.0.1:8001*7 of 1.", "of 1."
	want := func(nodes string) {
		t.Helper()
		c.await("contract", registry.Options{}, nodes)
	}
	want(noNode)
	register("UP")
	want(up)
	send(http.MethodPut, "/one/status?value=OUT_OF_SERVICE", "")
	want(down)
	register("UP")
	want(down)
	send(http.MethodPut, "/one/status?value=UP", "")
	for _, status := range []string{"DOWN", "STARTING"} {
		want(up)
		register(status)
		want(down) // although overriddenStatus is still UP
		register("UP")
	}
	send(http.MethodDelete, "/one", "")
	want(noNode)
}

// checkDNSContract takes a function that serves a zone, and returns the address. If one name has the fault refused, all do.
func checkDNSContract(t *testing.T, serve func(testregistry.Zone) string) {
	t.Helper()
	const refused = "the name server fails or refuses the query"
	zone := testregistry.Zone{"four": {"127.0.0.2", "::1"}, "six": {"::1"}, "srv": {"0 3 8001 four.test.", "0 1 8002 six.test."}}
	refusing := testregistry.Zone{"missing": {"refused"}}
	for name, records := range zone {
		refusing[name] = append([]string{"refused"}, records...)
	}
	client := func(z testregistry.Zone) registryClient {
		return newRegistryClient(t, discovery.DNS, fmt.Sprintf("servers: [%q]", serve(z)))
	}
	complete, partial := client(zone), client(refusing)
	for service, want := range map[string][2]string{
		"srv.test":        {"127.0.0.2:8001*3 [::1]:8002*1 of 2.", "127.0.0.2:8001*3 [::1]:8002*1 of 2."},
		"four.test:90":    {"127.0.0.2:90*1 of 1.", "127.0.0.2:90*1 of 1."},
		"six.test:90":     {"[::1]:90*1 of 1.", "[::1]:90*1 of 1."},
		"four.test":       {"127.0.0.2:0*1 of 1.", "the name server refuses the query; if the name has addresses and no SRV records, add :PORT"},
		"missing.test:90": {noNode, refused},
	} {
		complete.await(service, registry.Options{}, want[0])
		partial.await(service, registry.Options{}, want[1])
	}
}
