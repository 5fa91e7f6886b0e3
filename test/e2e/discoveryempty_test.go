//go:build e2e

package e2e

import (
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/sleep"
	"github.com/musterhq/muster/internal/testregistry"
)

const (
	noMoreInstances = "lists no instance any more"
	nodesStay       = "the last nodes stay for 5 minutes"
)

func (s *discoverySite) setLevel(l string) {
	s.t.Helper()
	s.run("", "group", "update", "default", "--level", l)
}

// testLastInstances takes the last instance out of each registry.
func testLastInstances(s *discoverySite, eureka string) {
	nacos, service := &testregistry.Nacos{User: "muster", Password: credential}, testregistry.Service{Name: "last"}
	instance := testregistry.Instance{IP: "127.0.0.1", Port: backendPort(s.a), Weight: 1}
	nacos.Set(service, instance)
	open := s.startConsul("") // unlike dnsmasq, its records change without a restart
	s.check(open.Set(s.t.Context(), "last", consulInstances(s.a)...))
	s.register("last", s.a)
	s.registerInEureka(eureka, "LAST", eurekaInstance{plain: s.a})
	s.registerInEureka(eureka, "OVERRIDDEN", eurekaInstance{plain: s.a}, eurekaInstance{plain: s.b})
	s.setRegistries(s.consulEntry(s.proxy.URL), dnsEntry(open.DNS), hostsEntry("eureka", s.startProxy(proxyTo(eureka), false)), hostsEntry("nacos", s.startProxy(nacos, false)))
	cases := []discoveryCase{
		{"consul", "consul", "last", "", "a"}, {"dns", "dns", "last.service.consul", "", "a"}, {"eureka", "eureka", "LAST", "", "a"}, {"nacos", "nacos", "last", "", "a"},
	}
	s.runCases(append(cases, discoveryCase{"overridden", "eureka", "OVERRIDDEN", "", "a b"}))

	s.changeInEureka(http.MethodPut, eureka, "OVERRIDDEN/OVERRIDDEN-1/status?value=OUT_OF_SERVICE")
	s.changeInEureka(http.MethodPut, eureka, "OVERRIDDEN/OVERRIDDEN-1/status?value=UP")
	s.registerInEureka(eureka, "OVERRIDDEN", eurekaInstance{plain: s.a}, eurekaInstance{plain: s.b, status: "DOWN"})
	s.awaitServed("overridden", "a")

	s.register("last")
	s.check(open.Set(s.t.Context(), "last"))
	s.changeInEureka(http.MethodDelete, eureka, "LAST/LAST-0")
	instance.Disabled = true
	nacos.Set(service, instance)
	failing := map[string]string{}
	for _, c := range cases {
		s.awaitServed(c.name, "503")
		failing["discovery "+c.registryType+":"+c.service] = noMoreInstances
	}
	s.awaitFailing(failing)

	s.setLevel("6")
	s.awaitServed("overridden", "a b")
}

func TestDiscovery_ALevelChangesWhileTheRegistryIsFollowed(t *testing.T) {
	s := newDiscoverySite(t)
	s.setLevel("6")
	s.follow("lasting", "early", "late")
	s.startPlanes(envoys)
	s.awaitServed("lasting", "a")
	stop := s.startLoad(10*time.Millisecond, "lasting")
	s.proxy.intercept("/lasting", respondWith(http.StatusForbidden)) // so its nodes must outlast the changes
	// That has cut the other requests too, which is a sign of trouble until their next lists.
	for _, service := range []string{"early", "late"} {
		s.register(service, s.b)
		s.awaitServed(service, "b")
	}

	s.register("early")
	failing := map[string]string{"discovery consul:lasting": "403", "discovery consul:early": nodesStay}
	s.awaitFailing(failing)
	s.checkServed("early", "b")

	s.setLevel("7")
	s.awaitServed("early", "503")
	failing["discovery consul:early"] = noMoreInstances
	s.awaitFailing(failing)

	s.setLevel("6")
	failing["discovery consul:early"] = "check the name"
	s.awaitFailing(failing)
	s.register("late")
	failing["discovery consul:late"] = nodesStay
	s.awaitFailing(failing)
	s.checkServed("late", "b")
	s.checkServed("early", "503")
	stop()
}

// They are too old for the group, but that must not end their traffic.
func TestDiscovery_DataPlanesOfLevel6KeepTheirRulesAtLevel7(t *testing.T) {
	old := releasedBinary(t, "011E0A2")
	s := newDiscoverySite(t)
	s.setLevel("6")
	s.follow("orders")
	flags := []string{"--registries-file", s.path("registries.yaml")}
	s.addPlane(old, "old-gateway", nil, flags...)
	s.addPlane(old, "old-agent", &envoys[0], flags...)
	s.awaitServed("orders", "a")
	stop := s.startLoad(20*time.Millisecond, "orders")
	s.run("", "group", "update", "default", "--level", "7", "--force")
	s.follow("added")
	s.awaitServed("added", "a")
	s.register("orders", s.b)
	s.awaitServed("orders", "b")
	s.register("orders")
	s.awaitFailing(map[string]string{"discovery consul:orders": nodesStay})
	s.awaitOutput("dp status", "Too old for group default")
	stop()
}

func TestDiscovery_ARestoredConsulIsNotBelieved(t *testing.T) {
	s := newDiscoverySite(t)
	s.follow("other")
	snapshot, err := s.consul.Snapshot(t.Context())
	s.check(err)
	s.follow("orders")
	s.setRegistries(strings.Replace(s.consulEntry(s.proxy.URL), "{", "{keepalive: false, fetch_interval: 1, ", 1))
	s.startPlanes(envoys[:1])
	s.awaitServed("orders", "a")
	s.awaitServed("other", "a")
	stop := s.startLoad(50*time.Millisecond, "orders")
	s.check(s.consul.Restore(t.Context(), snapshot))
	s.awaitFailing(map[string]string{"discovery consul:orders": "index did not rise"})
	s.register("other") // which raises the index of every empty list
	s.awaitFailing(map[string]string{"discovery consul:orders": "index did not rise", "discovery consul:other": noMoreInstances})
	sleep.For(t.Context(), 2*time.Second)
	stop()
}

func TestDiscovery_OneOfThreeConsulServersIsCutOff(t *testing.T) {
	s := newDiscoverySite(t)
	cluster := s.startConsulCluster()
	s.useToken(1, "read")
	first := cluster.Servers[0].URL
	s.setRegistries(s.consulEntry(first, cluster.Servers[1].URL, cluster.Servers[2].URL))
	s.follow("orders")
	s.startPlanes(envoys)
	s.awaitServed("orders", "a")

	stop := s.startLoad(50*time.Millisecond, "orders")
	rejoin := cluster.Isolate(0)
	s.await("the others have a leader", func() error {
		leader, err := fetchOnce(s.consul.URL + "/v1/status/leader")
		return errors.Join(err, unless(strings.Contains(leader, "127.0.2.2:") || strings.Contains(leader, "127.0.2.3:"), leader))
	})
	s.check(s.consul.AwaitLeader(t.Context()))
	s.register("orders", s.b)
	s.awaitServed("orders", "b")
	s.awaitFailing(map[string]string{"registry " + first: "no leader"})
	stop()

	// The server that is cut off still lists a, and is asked by nobody who has another.
	s.register("orders")
	s.awaitServed("orders", "503")
	s.setRegistries(s.consulEntry(first))
	s.addPlane(muster, "newcomer", nil, "--registries-file", s.path("registries.yaml"))
	newcomer := s.fleet[len(s.fleet)-1]
	s.await("a gateway without nodes uses the old list", func() error { return newcomer.distributes(t, "orders", "a") })
	s.awaitOutput("dp status newcomer", "no leader")

	s.register("orders", s.c)
	rejoin()
	s.awaitServed("orders", "c")
	s.awaitFailing(nil)
}
