//go:build e2e

package e2e

import (
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testregistry"
	"github.com/musterhq/muster/test/e2e/behaviour"
	"github.com/musterhq/muster/test/e2e/consul"
	"github.com/musterhq/muster/test/e2e/upstream"
)

// TestDiscovery_Sources has the tests with all four registries, which share a Eureka.
func TestDiscovery_Sources(t *testing.T) {
	if os.Getenv(eurekaVariable) == "" {
		t.Skipf("%s is not set: run make discovery", eurekaVariable)
	}
	eureka := startEureka(t) // before the other tests, beside which Java takes minutes
	needConsul(t)
	t.Run("contract", func(t *testing.T) { checkEurekaContract(t, eureka) })
	t.Run("last instances", func(t *testing.T) { testLastInstances(newDiscoverySite(t), eureka) })
	t.Run("lists", func(t *testing.T) { testLists(newDiscoverySite(t), eureka) })
	t.Run("failures", func(t *testing.T) { testFailures(newDiscoverySite(t), eureka) })
}

func (s *discoverySite) startBackend(cfg upstream.Config, behaviour upstream.Behaviour) *upstream.Backend {
	s.t.Helper()
	b, err := upstream.Start(cfg)
	s.check(err)
	s.t.Cleanup(b.Close)
	s.check(b.Set(behaviour))
	return b
}

// startSecureBackend starts the backend `secure`, with a certificate for secure.test.
func (s *discoverySite) startSecureBackend() *upstream.Backend {
	return s.startBackend(upstream.Config{Name: "secure", TLS: &tls.Config{Certificates: []tls.Certificate{mustLeaf(s.t, "secure.test").TLS}}}, upstream.Behaviour{})
}

// discoveryCase is a route with an upstream that follows a service. want is as for distributes.
type discoveryCase struct{ name, registryType, service, fields, want string }

// runCases gives each case the route /NAME, and starts the data planes.
func (s *discoverySite) runCases(cases []discoveryCase) {
	file := "routes:\n"
	for _, c := range cases {
		file += fmt.Sprintf("- {id: %s, uri: /%[1]s, upstream: {discovery_type: %s, service_name: %q, %s}}\n", c.name, c.registryType, c.service, c.fields)
	}
	s.apply(file)
	s.startPlanes(envoys)
	for _, c := range cases {
		s.t.Run(c.name, func(t *testing.T) {
			for _, p := range s.fleet {
				if err := eventually(t.Context(), 20*time.Second, func() error { return p.distributes(t, c.name, c.want) }); err != nil {
					t.Error(err)
				}
			}
		})
	}
}

func testLists(s *discoverySite, eureka string) {
	t, a, b, c, secure := s.t, s.a, s.b, s.c, s.startSecureBackend()
	const local, nowhere = "127.0.0.1", "127.0.0.99"
	portA, portB, portC := backendPort(a), backendPort(b), backendPort(c)
	s.startBackend(upstream.Config{Name: "a2", Addr: fmt.Sprint("127.0.0.2:", portA)}, upstream.Behaviour{})
	s.startBackend(upstream.Config{Name: "a6", Addr: fmt.Sprint("[::1]:", portA)}, upstream.Behaviour{})

	// Over UDP, Consul's DNS would list fewer than half of them.
	open, forty := s.startConsul(""), numberedNames("n", 40)
	var many []*upstream.Backend
	for _, name := range forty {
		many = append(many, startBackend(t, name))
	}
	s.check(open.Set(t.Context(), "many", consulInstances(many...)...))
	dns := s.startDNS("--server=/consul/"+strings.Replace(open.DNS, ":", "#", 1),
		"--host-record=two.test,127.0.0.1", "--host-record=two.test,127.0.0.2", "--host-record=six.test,::1",
		srvRecord("weights.test", "a.test", a, 0, 3), srvRecord("weights.test", "b.test", b, 0, 0),
		srvRecord("tiers.test", "a.test", a, 20, 9), srvRecord("tiers.test", "b.test", b, 10, 1),
		srvRecord("shared.test", "two.test", a, 0, 1), srvRecord("shared.test", "b.test", b, 0, 1),
		srvRecord("invalid.test", "unknown.test", a, 0, 1), srvRecord("invalid.test", "b.test", b, 0, 1))

	const odd = "a?b=c&namespaceId=test#d %2Fe" // a name that would be the service a if it were no text
	for service, instances := range map[string][]consul.Instance{
		"addresses":  {{NodeAddress: local, Port: portB}, {NodeAddress: nowhere, Address: "127.0.0.2", Port: portA}},
		"checks":     append(consulInstances(a), consul.Instance{NodeAddress: local, Port: portB, Checks: []string{"passing", "warning"}}, consul.Instance{NodeAddress: local, Port: portC, Checks: []string{"critical"}}),
		"weights":    {{NodeAddress: local, Port: portA, Weight: 3}, {NodeAddress: local, Port: portB}},
		"named":      {{NodeAddress: nowhere, Address: "localhost", Port: portB}},
		"invalid":    append(consulInstances(a), consul.Instance{NodeAddress: "no address", Port: portB}),
		"duplicates": consulInstances(a, a, b),
		"redirected": consulInstances(a),
		"a":          consulInstances(a),
		odd:          consulInstances(b),
	} {
		s.check(s.consul.Set(t.Context(), service, instances...))
	}
	s.proxy.intercept("/redirected", http.RedirectHandler(s.consul.URL+"/v1/health/service/a", http.StatusTemporaryRedirect).ServeHTTP)

	for app, instances := range map[string][]eurekaInstance{
		"STATUS":  {{plain: a}, {plain: b, status: "DOWN"}, {plain: c, status: "OUT_OF_SERVICE"}},
		"WEIGHTS": {{plain: a, weight: "300"}, {plain: b}},
		"BOTH":    {{plain: a, secure: secure}},
		"OTHER":   {{secure: b}},
		"INVALID": {{plain: a}, {plain: b, weight: "heavy"}, {}},
		"A":       {{plain: a}},
		"A?B#C":   {{plain: b}},
	} {
		s.registerInEureka(eureka, app, instances...)
	}

	nacos := &testregistry.Nacos{User: "muster", Password: credential}
	type service = testregistry.Service
	for name, instances := range map[service][]testregistry.Instance{
		{Name: "a"}:                    {{IP: local, Port: portA, Weight: 1}},
		{Name: "a", Namespace: "test"}: {{IP: local, Port: portB, Weight: 1}},
		{Name: "a", Group: "test"}:     {{IP: local, Port: portC, Weight: 1}},
		{Name: odd}:                    {{IP: local, Port: portC, Weight: 1}},
		{Name: "weights"}:              {{IP: local, Port: portA, Weight: 0.03}, {IP: local, Port: portB, Weight: 0.001}, {IP: local, Port: portC}},
		{Name: "health"}:               {{IP: local, Port: portA, Weight: 1}, {IP: local, Port: portB, Weight: 1, Unhealthy: true}},
		{Name: "grpc"}:                 {{IP: local, Port: portA, Weight: 1, Metadata: map[string]string{"gRPC_port": fmt.Sprint(portB)}}},
	} {
		nacos.Set(name, instances...)
	}

	s.setRegistries(s.consulEntry(s.proxy.URL), dnsEntry(dns.addr), hostsEntry("eureka", s.startProxy(proxyTo(eureka), false)), hostsEntry("nacos", s.startProxy(nacos, false)))
	s.runCases([]discoveryCase{
		{"srv-weights", "dns", "weights.test", "", "a:3 b:1"},
		{"srv-priorities", "dns", "tiers.test", "", "b"},
		{"srv-addresses-share-a-weight", "dns", "shared.test", "", "a:1 a2:1 b:2"},
		{"srv-port-is-overridden", "dns", fmt.Sprint("tiers.test:", portC), "", "c"},
		{"srv-invalid-entry", "dns", "invalid.test", "", "b"},
		{"srv-forty-from-consul", "dns", "many.service.consul", "", strings.Join(forty, " ")},
		{"dns-a", "dns", fmt.Sprint("two.test:", portA), "", "a:1 a2:1"},
		{"dns-aaaa", "dns", fmt.Sprint("six.test:", portA), "", "a6"},
		{"dns-unknown", "dns", "unknown.test", "", "503"},

		{"consul-addresses", "consul", "addresses", "", "a2:1 b:1"},
		{"consul-checks", "consul", "checks", "", "a"},
		{"consul-weights", "consul", "weights", "", "a:3 b:1"},
		{"consul-host-name", "consul", "named", "", "b"},
		{"consul-invalid-entry", "consul", "invalid", "", "a"},
		{"consul-duplicates", "consul", "duplicates", "", "a:1 b:1"},
		{"consul-name-is-text", "consul", odd, "", "b"},
		{"consul-no-redirect", "consul", "redirected", "", "503"},

		{"eureka-status", "eureka", "status", "", "a"},
		{"eureka-weights", "eureka", "WEIGHTS", "", "a:3 b:1"},
		{"eureka-plain-port", "eureka", "BOTH", "", "a"},
		{"eureka-secure-port", "eureka", "BOTH", "scheme: https, tls: {verify: false}", "secure"},
		{"eureka-other-port", "eureka", "OTHER", "", "b"},
		{"eureka-invalid-entry", "eureka", "INVALID", "", "a"},
		{"eureka-name-is-text", "eureka", "A?B#C", "", "b"},
		{"eureka-unknown", "eureka", "UNKNOWN", "", "503"},

		{"nacos-defaults", "nacos", "a", `discovery_args: {namespace_id: "", group_name: ""}`, "a"},
		{"nacos-namespace", "nacos", "a", "discovery_args: {namespace_id: test}", "b"},
		{"nacos-group", "nacos", "a", "discovery_args: {group_name: test}", "c"},
		{"nacos-name-is-text", "nacos", odd, "", "c"},
		{"nacos-weights", "nacos", "weights", "", "a:3 b:1"},
		{"nacos-health", "nacos", "health", "", "a"},
		{"nacos-http-port", "nacos", "grpc", "", "a"},
		{"nacos-grpc-port", "nacos", "grpc", "scheme: grpc", "b"},
	})
	s.awaitOutput("dp status gateway", "dns:unknown.test", "eureka:UNKNOWN", "consul:redirected", "dns:invalid.test", "consul:invalid", "eureka:INVALID")

	nacos.ExpireTokens()
	nacos.Set(service{Name: "a"}, testregistry.Instance{IP: local, Port: portC, Weight: 1})
	s.awaitServed("nacos-defaults", "c")
}

// testFailures takes away, under load, the first server of each registry, the control plane, and the second servers.
// Consul's second server has TLS, and that of Nacos is version 3.
func testFailures(s *discoverySite, eureka string) {
	nacos := []*testregistry.Nacos{{User: "muster", Password: credential}, {User: "muster", Password: credential, V3: true}}
	var dns []*dnsServer
	var servers [2][]*registryProxy
	for i := range servers {
		dns = append(dns, s.startDNS())
		servers[i] = []*registryProxy{s.startProxy(proxyTo(s.consul.URL), i == 1), s.startProxy(proxyTo(eureka), false), s.startProxy(nacos[i], false)}
	}
	s.setRegistries(dnsEntry(dns[0].addr, dns[1].addr), s.consulEntry(servers[0][0].URL, servers[1][0].URL),
		hostsEntry("eureka", servers[0][1], servers[1][1]), hostsEntry("nacos", servers[0][2], servers[1][2]))
	paths := []string{"in-consul", "in-eureka", "in-nacos", "in-dns"}
	for _, path := range paths {
		s.apply(discoveredRoutes(strings.TrimPrefix(path, "in-"), path))
	}
	register := func(b *upstream.Backend) {
		s.register("in-consul", b)
		s.registerInEureka(eureka, "IN-EUREKA", eurekaInstance{plain: b})
		for _, n := range nacos {
			n.Set(testregistry.Service{Name: "in-nacos"}, testregistry.Instance{IP: "127.0.0.1", Port: backendPort(b), Weight: 1})
		}
		for _, d := range dns {
			s.restartDNS(d, srvRecord("in-dns", "a.test", b, 0, 1))
		}
	}
	// move stops an instance as soon as the data planes have its successor.
	move := func(from, to *upstream.Backend) {
		s.t.Helper()
		s.check(to.Set(upstream.Behaviour{}))
		register(to)
		for _, path := range paths {
			s.awaitServed(path, to.Name())
		}
		s.check(from.Set(upstream.Behaviour{Down: true}))
	}
	failing := map[string]string{}
	stopServers := func(i int) {
		failing["registry "+dns[0].addr] = "dns: "
		dns[0].Kill()
		dns = dns[1:]
		for _, server := range servers[i] {
			failing["registry "+server.URL] = "connection refused"
			server.Close()
		}
	}
	register(s.b)
	s.startPlanes(envoys)
	move(s.c, s.b)
	s.awaitFailing(nil)
	stop := s.startLoad(50*time.Millisecond, paths...)

	stopServers(0)
	move(s.b, s.c)
	s.awaitFailing(failing)

	revision := s.statusOf("gateway").GetGroupRevision()
	s.dev.Kill()
	for _, backends := range slices.Repeat([][2]*upstream.Backend{{s.c, s.b}, {s.b, s.c}}, 2) {
		move(backends[0], backends[1])
	}
	s.check(s.dev.Restart(s.t.Context()))

	stopServers(1)
	for _, path := range paths {
		failing["discovery "+strings.TrimPrefix(path, "in-")+":"+path] = "refused"
	}
	s.awaitFailing(failing)
	s.awaitOutput("doctor", servers[1][0].URL)
	stop()
	if now := s.statusOf("gateway").GetGroupRevision(); now != revision || revision != uint64(2+len(paths)) {
		s.t.Errorf("the group went from revision %d to %d, with %d changes", revision, now, 1+len(paths))
	}
}

func TestDiscovery_UpstreamsWorkAsWithListedNodes(t *testing.T) {
	s := newDiscoverySite(t)
	a, b, secure := s.a, s.b, s.startSecureBackend()
	dead := s.startBackend(upstream.Config{Name: "dead"}, upstream.Behaviour{Down: true})
	slow := s.startBackend(upstream.Config{Name: "slow"}, upstream.Behaviour{Delay: time.Minute})
	broken := s.startBackend(upstream.Config{Name: "broken"}, upstream.Behaviour{Status: http.StatusInternalServerError})
	sick := s.startBackend(upstream.Config{Name: "sick"}, upstream.Behaviour{Health: http.StatusInternalServerError})
	for service, backends := range map[string][]*upstream.Backend{
		"a": {a}, "b": {b}, "secure": {secure}, "dead": {dead, a}, "slow": {slow, a}, "broken": {broken, a}, "sick": {sick, a},
	} {
		s.register(service, backends...)
	}
	dns := s.startDNS(srvRecord("backup.test", "a.test", dead, 1, 1), srvRecord("backup.test", "b.test", b, 2, 1), srvRecord("named.test", "a.test", a, 0, 1))
	s.setRegistries(s.consulEntry(s.proxy.URL), dnsEntry(dns.addr))
	verify := func(fields string) string {
		return fmt.Sprintf("tls: {verify: true, ca: %q, %s}", authority.CertPEM, fields)
	}
	streams := []struct{ port, fields, want string }{
		{portOf(s.addr()), "service_name: dead, scheme: tcp", "a"},
		{portOf(s.addr()), "service_name: secure, scheme: tls, " + verify("sni: secure.test"), "secure"},
		{portOf(s.addr()), "service_name: secure, scheme: tls, " + verify("sni: other.test"), ""},
	}
	for i, stream := range streams {
		s.apply(fmt.Sprintf("stream_routes: [{id: s%d, server_port: %s, upstream: {discovery_type: consul, %s}}]", i, stream.port, stream.fields))
	}
	s.apply(fmt.Sprintf(`
upstreams: [{id: shared, discovery_type: consul, service_name: a}]
routes:
- {id: listed, uri: /listed, upstream: {nodes: {%q: 1}, pass_host: node}}
- id: split
  uri: /split
  upstream: {nodes: {%q: 1}}
  plugins:
    traffic-split: {rules: [{weighted_upstreams: [{upstream_id: shared}, {upstream: {discovery_type: consul, service_name: b}}, {weight: 1}]}]}`, a.Addr(), s.c.Addr()))

	s.runCases([]discoveryCase{
		{"active-check", "consul", "sick", "checks: {active: {http_path: /healthz, healthy: {interval: 1, successes: 1}, unhealthy: {interval: 1, http_failures: 1}}}", "a"},
		{"passive-check", "consul", "broken", "checks: {active: {type: tcp, healthy: {interval: 60}, unhealthy: {interval: 60}}, passive: {unhealthy: {http_failures: 2}}}", "a"},
		{"retry", "consul", "dead", "", "a"},
		{"no-retry", "consul", "dead", "retries: 0", "a:1 503:1"},
		{"retry-after-a-timeout", "consul", "slow", "timeout: {connect: 5, send: 0.5, read: 0.5}", "a"},
		{"retry-at-a-backup", "dns", "backup.test", "", "b"},
		{"node-address", "consul", "a", "pass_host: node", "a"},
		{"node-name", "dns", "named.test", "pass_host: node", "a"},
		{"tls-sni", "consul", "secure", "scheme: https, pass_host: node, " + verify("sni: secure.test"), "secure"},
		{"tls-other-sni", "consul", "secure", "scheme: https, pass_host: node, " + verify("sni: other.test"), "503"},
		{"tls-alt-name", "consul", "secure", "scheme: https, pass_host: node, " + verify("subject_alt_names: [secure.test]"), "secure"},
		{"tls-other-alt-name", "consul", "secure", "scheme: https, pass_host: node, " + verify("subject_alt_names: [other.test]"), "503"},
		{"tls-other-host", "consul", "secure", "scheme: https, " + verify(""), "503"},
	})
	s.awaitServed("split", "a b c")
	s.awaitDown(sick.Addr())
	for _, p := range s.fleet {
		for path, want := range map[string]string{"listed": a.Addr(), "node-address": a.Addr(), "node-name": "a.test:" + portOf(a.Addr())} {
			var echo upstream.Echo
			_, body, err := p.get(t.Context(), "gateway.test/"+path)
			if err := errors.Join(err, json.Unmarshal([]byte(body), &echo)); err != nil || echo.Host != want {
				t.Errorf("%s: /%s has the Host %q, %v; want %q", p.id, path, echo.Host, err, want)
			}
		}
		for _, stream := range streams {
			port := &plane{name: p.name + " " + stream.fields[:30], gate: behaviour.Gate{HTTP: p.host + ":" + stream.port}}
			if stream.want != "" {
				s.await("a stream is served", func() error { return port.distributes(t, "", stream.want) })
			} else if got := port.responder(t, ""); !strings.Contains(got, "EOF") && !strings.Contains(got, "reset") {
				t.Errorf("%s: a stream to a node with a certificate for another name got %s", p.id, got)
			}
		}
	}
}
