//go:build e2e

package e2e

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/sleep"
	"github.com/musterhq/muster/test/e2e/consul"
	"github.com/musterhq/muster/test/e2e/control"
	"github.com/musterhq/muster/test/e2e/upstream"
)

// The times that the manual states.
const (
	emptyListGrace = 5 * time.Minute
	firstListWait  = 3 * time.Second
	diskDelay      = 5 * time.Second
)

func TestDiscovery_LastNodesOutliveAnEmptyListByFiveMinutesAndAFailureForGood(t *testing.T) {
	needConsul(t)
	s := startDiscoverySite(t)
	s.follow("emptied", "refused")
	dns := s.startDNS(srvRecord("down.test", "a.test", s.a, 0, 1))
	s.setRegistries(s.consulEntry(s.proxy.URL), dnsEntry(dns.addr))
	s.apply(discoveredRoutes("dns", "down.test"))
	s.startPlanes(envoys[:1])
	for _, path := range []string{"emptied", "refused", "down.test"} {
		s.awaitServed(path, "a")
	}

	stopLasting, stopLimited := s.startLoad(time.Second, "refused", "down.test"), s.startLoad(time.Second, "emptied")
	dns.Kill()
	s.proxy.intercept("/emptied", respondWith(http.StatusForbidden)) // an empty list that follows a failure is not believed
	s.awaitFailing(map[string]string{"discovery consul:emptied": "403", "discovery dns:down.test": "refused", "registry " + dns.addr: "refused"})
	s.register("emptied")
	emptied := time.Now()
	s.proxy.intercept("/refused", respondWith(http.StatusForbidden))
	s.awaitFailing(map[string]string{
		"discovery consul:emptied": nodesStay, "discovery consul:refused": "403", "discovery dns:down.test": "refused", "registry " + dns.addr: "refused",
	})
	noticed := time.Now()
	sleep.For(t.Context(), time.Until(emptied.Add(emptyListGrace-10*time.Second)))
	stopLimited()
	s.awaitServed("emptied", "503")
	if after := time.Since(noticed); after > emptyListGrace+20*time.Second {
		t.Errorf("the nodes stayed for %v", after)
	}
	sleep.For(t.Context(), 10*time.Second)
	stopLasting()
	for _, p := range s.fleet {
		if age, _ := s.metric(p, `muster_discovery_oldest_list_age_seconds{type="dns"}`); age < emptyListGrace.Seconds() {
			t.Errorf("%s: the oldest list is %v s old", p.id, age)
		}
	}
	s.register("emptied", s.b)
	s.awaitServed("emptied", "b")
}

// rename points the routes r0, r1 and so on to new services, and waits until the first and the last are served.
func (s *discoverySite) rename(backend *upstream.Backend, services ...string) {
	s.t.Helper()
	file := "routes:\n"
	for i, service := range services {
		s.register(service, backend)
		file += fmt.Sprintf("- {id: r%d, uri: /r%[1]d, upstream: {discovery_type: consul, service_name: %s}}\n", i, service)
	}
	s.apply(file, "--wait")
	s.awaitServed("r0", backend.Name())
	s.awaitServed(fmt.Sprint("r", len(services)-1), backend.Name())
}

func TestDiscovery_RenamedServicesLeaveNothing(t *testing.T) {
	needConsul(t)
	s := startDiscoverySite(t)
	s.follow("lasting")
	s.startPlanes(envoys[:1])
	s.awaitServed("lasting", "a")
	type holdings struct {
		goroutines, descriptors float64
		series                  int
		files                   []string
	}
	holdingsOf := func(p *discoveryPlane) (h holdings) {
		h.goroutines, _ = s.metric(p, "go_goroutines")
		h.descriptors, _ = s.metric(p, "process_open_fds")
		_, h.series = s.metric(p, "")
		h.files, _ = filepath.Glob(filepath.Join(p.dir, "*.nodes*"))
		return h
	}
	sleep.For(t.Context(), diskDelay)
	before := map[string]holdings{}
	for _, p := range s.fleet {
		before[p.id] = holdingsOf(p)
	}

	stop := s.startLoad(100*time.Millisecond, "lasting")
	for round := range 20 {
		s.rename([]*upstream.Backend{s.b, s.c}[round%2], numberedNames(fmt.Sprint("renamed-", round, "-"), 50)...)
	}
	s.run("", append([]string{"delete", "--yes", "--wait"}, numberedNames("route/r", 50)...)...)
	stop()

	s.awaitAll("one query is left", func(p *discoveryPlane) error {
		queries, _ := s.metric(p, "muster_discovery_queries")
		return unless(queries == 1, fmt.Sprint(queries, " queries"))
	})
	s.proxy.takeRequests()
	sleep.For(t.Context(), time.Minute) // for so long, the nodes are kept
	if left := slices.DeleteFunc(s.proxy.takeRequests(), func(uri string) bool { return strings.Contains(uri, "/lasting?") }); len(left) > 0 {
		t.Errorf("%d requests are for removed services, such as %s", len(left), left[0])
	}
	s.awaitAll("nothing is left", func(p *discoveryPlane) error {
		nodes, err := os.ReadFile(filepath.Join(p.dir, "default.nodes"))
		path := "http://" + p.ops + "/status"
		if p.binary != nil {
			path = "http://" + p.admin + "/stats?filter=^cluster"
		}
		state, stateErr := fetchOnce(path)
		was, is := before[p.id], holdingsOf(p)
		return errors.Join(err, stateErr,
			unless(strings.Contains(string(nodes), "lasting") && !strings.Contains(string(nodes), "renamed"), "on disk: "+tailOf(string(nodes), 300)),
			unless(!strings.Contains(state, "/r49"), "a cluster is left in "+path),
			unless(is.goroutines <= was.goroutines+10 && is.descriptors <= was.descriptors+5 && is.series <= was.series+10 && slices.Equal(is.files, was.files),
				fmt.Sprintf("it has %+v, and had %+v", is, was)))
	})
}

func TestDiscovery_OnlyUnhealthyInstancesEndTheTrafficAtOnce(t *testing.T) {
	s := newDiscoverySite(t)
	s.follow("orders")
	s.startPlanes(envoys)
	s.awaitServed("orders", "a")
	s.awaitFailing(nil)
	s.awaitOutput("get routes", "consul:orders")
	s.awaitOutput("trace http://gateway.test/orders", "consul:orders")

	s.check(s.consul.Set(t.Context(), "orders", consul.Instance{NodeAddress: "127.0.0.1", Port: backendPort(s.a), Checks: []string{"critical"}}))
	s.awaitServed("orders", "503")
	s.awaitFailing(map[string]string{"discovery consul:orders": "healthy"})
	s.awaitDown("NO_ADDRESS")
	s.awaitOutput("dp status", "consul:orders")
	s.awaitOutput("doctor", "consul:orders")

	s.register("orders", s.b)
	s.awaitServed("orders", "b")
	s.awaitFailing(nil)
}

func TestDiscovery_ARegistryThatHangsDelaysNoOtherRoute(t *testing.T) {
	s := newDiscoverySite(t)
	s.proxy.intercept("", neverRespond)
	s.follow("early")
	s.startPlanes(envoys)
	s.checkServed("early", "503")

	s.register("late", s.a)
	s.apply(discoveredRoutes("consul", "late") + fmt.Sprintf("- {id: listed, uri: /listed, upstream: {nodes: {%q: 1}}}", s.b.Addr()))
	s.awaitServed("listed", "b")
	s.awaitServed("late", "503")
	s.awaitOutput("dp status", "consul:early", "consul:late")

	s.proxy.intercept("", nil)
	s.awaitServed("early", "a")
	s.awaitServed("late", "a")
	s.awaitFailing(nil)
}

func TestDiscovery_ANewQueryWaitsForASlowRegistry(t *testing.T) {
	s := newDiscoverySite(t)
	s.follow("orders")
	s.proxy.intercept("", func(w http.ResponseWriter, r *http.Request) {
		sleep.For(r.Context(), firstListWait/3)
		s.proxy.forward.ServeHTTP(w, r)
	})
	s.startPlanes(envoys)
	s.checkServed("orders", "a")
	stop := s.startLoad(10*time.Millisecond, "orders")
	s.register("renamed", s.b)
	s.apply("routes: [{id: orders, uri: /orders, upstream: {discovery_type: consul, service_name: renamed}}]", "--wait")
	s.awaitServed("orders", "b")
	stop()

	// A changed query never gets the nodes of the old service.
	s.apply("routes: [{id: orders, uri: /orders, upstream: {discovery_type: consul, service_name: unknown}}]", "--wait")
	s.awaitServed("orders", "503")
	s.awaitFailing(map[string]string{"discovery consul:unknown": "no instance"})
}

func TestDiscovery_StartsWithNeitherServersNorRegistry(t *testing.T) {
	needConsul(t)
	for name, encrypted := range map[string]bool{"plain": false, "encrypted": true} {
		t.Run(name, func(t *testing.T) {
			s := newDiscoverySite(t)
			var flags []string
			if encrypted {
				s.write("cache.key", strings.Repeat("key ", 8))
				flags = []string{"--cache-key-file", s.path("cache.key")}
			}
			s.follow("orders")
			s.startPlanes(envoys, flags...)
			s.awaitServed("orders", "a")
			s.register("orders", s.b)
			s.awaitServed("orders", "b")
			sleep.For(t.Context(), diskDelay+time.Second)

			s.dev.Kill()
			s.proxy.Close()
			for _, p := range s.fleet {
				p.kill()
				nodes, err := os.ReadFile(filepath.Join(p.dir, "default.nodes"))
				s.check(errors.Join(err, unless(strings.Contains(string(nodes), "127.0.0.1") != encrypted, fmt.Sprintf("%s has on disk: %q", p.id, nodes))))
				s.launch(p)
				s.await("it serves", func() error { return p.distributes(t, "plain", "a") })
				s.check(p.distributes(t, "orders", "b"))
			}
		})
	}
}

func TestDiscovery_RestartsFailNoRequestWhileTheRegistryHangs(t *testing.T) {
	s := newDiscoverySite(t)
	s.follow("orders")
	s.startPlanes(envoys)
	s.awaitServed("orders", "a")
	stop := s.startLoad(10*time.Millisecond, "orders")
	s.register("orders", s.b)
	s.awaitServed("orders", "b")
	s.proxy.intercept("", neverRespond)
	s.check(s.a.Set(upstream.Behaviour{Down: true})) // a successor must have the newest list, however young
	for _, p := range s.fleet {
		if p.binary == nil {
			s.run("", "gateway", "reload", strconv.Itoa(p.cmd.Process.Pid))
			continue
		}
		s.installEnvoy(p)
		s.await("a new Envoy serves", func() error {
			stats, err := fetchOnce("http://" + p.admin + "/stats?filter=hot_restart_epoch|workers_started")
			return errors.Join(err, unless(strings.Contains(stats, "workers_started: 1\nserver.hot_restart_epoch: 1"), stats))
		})
	}
	sleep.For(t.Context(), firstListWait+2*time.Second)
	s.checkServed("orders", "b")
	s.proxy.intercept("", nil)
	s.register("orders", s.c)
	s.awaitServed("orders", "c")
	stop()
}

func TestDiscovery_AnAgentRestartsUnderARunningEnvoy(t *testing.T) {
	s := newDiscoverySite(t)
	s.follow("orders")
	for i, binary := range envoys {
		belowAgent, dir := *s.api, s.path(fmt.Sprint(i))
		belowAgent.XDSAddrs = []string{s.addr()}
		socket := filepath.Join(shortDir(t), "agent.sock")
		p := &discoveryPlane{ops: s.addr(), dir: dir, log: dir + ".log"}
		p.plane = (&site{Dev: &control.Dev{API: &belowAgent}}).startEnvoyAt(t, "default", binary, "127.0.0.1", "--agent-socket", socket)
		p.command = []string{muster, "agent", "-g", "default", "--node-id", p.id, "--servers", s.dev.XDSAddr(), "--data-dir", dir, "--ops-addr", p.ops,
			"--xds-addr", belowAgent.XDSAddr(), "--socket", socket, "--registries-file", s.path("registries.yaml")}
		s.launch(p)
	}
	s.awaitServed("orders", "a")
	sleep.For(t.Context(), diskDelay+time.Second)
	stop := s.startLoad(10*time.Millisecond, "orders")
	s.proxy.intercept("", neverRespond)
	for _, p := range s.fleet {
		p.kill()
	}
	s.register("orders", s.b)
	for _, p := range s.fleet {
		s.launch(p)
	}
	s.awaitAll("Envoy's stream is back", func(p *discoveryPlane) error {
		updates, err := p.envoy.Sum(t.Context(), `^cluster\..*orders.*\.update_success$`)
		return errors.Join(err, unless(updates > 1, fmt.Sprint(updates, " updates")))
	})
	s.checkServed("orders", "a")
	s.proxy.intercept("", nil)
	s.awaitServed("orders", "b")
	stop()
}

// shortDir returns a directory whose path leaves room for the name of a Unix socket.
func shortDir(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "muster")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	return dir
}

func TestDiscovery_ConsulRestartsEmptyWithALowerIndex(t *testing.T) {
	s := newDiscoverySite(t)
	for range 200 {
		s.register("orders", s.a)
	}
	s.follow("orders")
	s.startPlanes(envoys)
	s.awaitServed("orders", "a")
	stop := s.startLoad(50*time.Millisecond, "orders")
	s.check(s.consul.Restart(t.Context()))
	s.useToken(1, "read")
	s.awaitFailing(map[string]string{"discovery consul:orders": nodesStay})
	s.checkServed("orders", "a")
	for _, backend := range []*upstream.Backend{s.b, s.c} {
		s.register("orders", backend)
		began := time.Now()
		s.awaitServed("orders", backend.Name())
		if took := time.Since(began); took > 30*time.Second {
			t.Errorf("a move took %v, as if a query had waited on the old index", took)
		}
	}
	s.awaitFailing(nil)
	stop()
}

func TestDiscovery_ARevokedTokenIsReplacedInItsFile(t *testing.T) {
	s := newDiscoverySite(t)
	s.follow("orders")
	s.startPlanes(envoys)
	s.awaitServed("orders", "a")
	stop := s.startLoad(50*time.Millisecond, "orders")
	s.check(s.consul.Delete(t.Context(), "/v1/acl/token/"+tokenAccessor(1)))
	s.register("orders", s.b)
	s.awaitFailing(map[string]string{"discovery consul:orders": "403"})
	s.awaitOutput("doctor", "consul:orders")
	s.checkServed("orders", "a")

	s.useToken(2, "deny") // Consul responds with an empty list
	s.awaitFailing(map[string]string{"discovery consul:orders": nodesStay})
	s.checkServed("orders", "a")

	s.useToken(3, "read")
	s.awaitServed("orders", "b")
	s.awaitFailing(nil)
	stop()
}

func TestDiscovery_ConsulQueriesWaitAndAreLimitedToOneASecond(t *testing.T) {
	s := newDiscoverySite(t)
	s.follow("quiet", "busy")
	s.apply(discoveredRoutes("consul", "unknown"))
	s.startPlanes(envoys)
	s.awaitServed("busy", "a")
	began, first := time.Now(), s.proxy.takeRequests()
	for i := range 100 {
		s.register("busy", []*upstream.Backend{s.a, s.b}[i%2])
		sleep.For(t.Context(), 100*time.Millisecond)
	}
	later, seconds := s.proxy.takeRequests(), int(time.Since(began).Seconds())
	count := func(requests []string, pattern string) int {
		return len(regexp.MustCompile(pattern).FindAllString(strings.Join(requests, "\n"), -1))
	}
	all, planes := slices.Concat(first, later), len(s.fleet)
	probes := planes * (seconds/5 + 1) // of the server, with the service that responded last
	for _, c := range []struct {
		what          string
		got, min, max int
	}{
		{"requests for the quiet service", count(all, "/quiet.*index"), 2 * planes, 2 * planes},
		{"requests for the busy service", count(later, "/busy.*index"), planes * seconds / 3, planes * (seconds + 2)},
		{"requests that wait for a minute", count(all, "/quiet.*wait=60s"), planes, planes},
		{"requests that do not wait", count(later, `(?m)/(busy|quiet)\?stale$`), 0, probes + planes},
		{"requests with an index after an empty list", count(all, "/unknown.*index"), 0, 0},
		{"stale requests", count(all, "stale"), len(all), len(all)},
		{"cached requests", count(all, "cached"), 0, 0},
	} {
		if c.got < c.min || c.got > c.max {
			t.Errorf("%d %s, want %d to %d, in %q", c.got, c.what, c.min, c.max, all)
		}
	}
}

// Consul allows an address 200 connections, which is enough for two data planes.
func TestDiscovery_ThreeHundredServices(t *testing.T) {
	s := newDiscoverySite(t)
	services := numberedNames("s", 300)
	s.setRegistries(s.consulEntry(s.consul.URL))
	s.follow(services...)
	s.startPlanes(envoys[:1])
	for _, backend := range []*upstream.Backend{s.a, s.b} {
		for _, service := range services {
			s.register(service, backend)
		}
		for _, service := range services {
			s.awaitAll("a service has moved", func(p *discoveryPlane) error {
				got := p.responder(t, service)
				return unless(got == backend.Name(), service+" got "+got)
			})
		}
	}
	s.awaitFailing(nil)
	s.awaitAll("90 of 300 queries wait", func(p *discoveryPlane) error {
		queries, _ := s.metric(p, "muster_discovery_queries")
		waiting, _ := s.metric(p, "muster_discovery_waiting_queries")
		return unless(queries == 300 && waiting == 90, fmt.Sprint(waiting, " of ", queries))
	})
}

// Consul counts the connection of a canceled query until its wait has ended.
func TestDiscovery_ReplacedQueriesStayWithinConsulsLimit(t *testing.T) {
	s := newDiscoverySite(t)
	s.setRegistries(s.consulEntry(s.consul.URL))
	s.startPlanes(nil)
	for round := range 4 {
		s.rename([]*upstream.Backend{s.b, s.c}[round%2], numberedNames(fmt.Sprint("renamed-", round, "-"), 90)...)
		sleep.For(t.Context(), 2*time.Second) // the second request of a query is the first that waits
		if _, err := fetchOnce(s.consul.URL + "/v1/status/leader"); err != nil {
			t.Fatalf("after %d queries, Consul refuses a connection from the gateway's address: %v", 90*(round+1), err)
		}
	}
}
