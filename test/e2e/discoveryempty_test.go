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
}

// They believe an empty list only if the configuration tells them to.
func TestDiscovery_DataPlanesOfThePreviousReleaseFollow(t *testing.T) {
	old := previousRelease(t)
	s := newDiscoverySite(t)
	s.follow("orders")
	flags := []string{"--registries-file", s.path("registries.yaml")}
	s.addPlane(old, "old-gateway", nil, flags...)
	s.addPlane(old, "old-agent", &envoys[0], flags...)
	s.awaitServed("orders", "a")
	stop := s.startLoad(20*time.Millisecond, "orders")
	s.follow("added")
	s.awaitServed("added", "a")
	s.register("orders", s.b)
	s.awaitServed("orders", "b")
	stop()
	s.register("orders")
	s.awaitFailing(map[string]string{"discovery consul:orders": noMoreInstances})
	s.awaitServed("orders", "503")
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
