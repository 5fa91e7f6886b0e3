package registry_test

import (
	"fmt"
	"testing"

	"github.com/musterhq/muster/internal/discovery"
	"github.com/musterhq/muster/internal/registry"
	"github.com/musterhq/muster/internal/testmode"
	"github.com/musterhq/muster/internal/testregistry"
)

type zone = testregistry.Zone

type nameServer struct {
	*registry.Registry
	*testregistry.DNS
}

func startNameServer(t *testing.T, z zone) *nameServer {
	fake := testregistry.StartDNS(t, z)
	return &nameServer{load(t, discovery.DNS, "servers: ['"+fake.TCP.Addr().String()+"']"), fake}
}

func (s *nameServer) fetch(t *testing.T, service string) string {
	t.Helper()
	return fetch(t, s.Registry, discovery.Query{Type: discovery.DNS, Service: service})
}

func TestDNS_Records(t *testing.T) {
	s := startNameServer(t, zone{
		"one": {"127.0.0.1", "::1"}, "two": {"127.0.0.2", "127.0.0.3"}, "six": {"::1"}, "zero": {"0.0.0.0"}, secret: {"servfail"},
		"four":     {"127.0.0.4", "127.0.0.3", "127.0.0.2", "127.0.0.1"},
		"srv":      {"10 0 81 one.test.", "20 3 82 two.test.", "20 1 83 six.test.", "127.0.0.9"},
		"twice":    {"20 9 80 one.test.", "10 1 80 one.test."},
		"partly":   {"0 1 80 one.test.", "0 1 80 missing.test.", "0 1 80 zero.test.", "0 1 80 " + secret + ".test.", "0 1 80 a!b.test."},
		"failing":  {"0 1 80 " + secret + ".test."},
		"withheld": {"0 0 0 ."},
		"cut":      {"0 1 80 one.test.", "truncated"},
	})
	for service, want := range map[string]string{
		"srv.test":       "127.0.0.1:81*2 (one.test 10) 127.0.0.2:82*3 (two.test 20) 127.0.0.3:82*3 (two.test 20) [::1]:83*2 (six.test 20) of 3",
		"twice.test.:90": "127.0.0.1:90*9 (one.test 10) of 2",
		"one.test":       "127.0.0.1:0*1 of 1",
		"six.test:90":    "[::1]:90*1 of 1",
		"four.test":      "127.0.0.1:0*1 127.0.0.2:0*1 127.0.0.3:0*1 127.0.0.4:0*1 of 4",
		"127.0.0.7:90":   "127.0.0.7:90*1 of 1",
		"missing.test":   "of 0",
		"withheld.test":  "of 1",
		"partly.test":    "127.0.0.1:80*1 (one.test 0) of 5; skipped 4 of 5 entries: a host name does not resolve: no such host",
		"failing.test":   "query: skipped 1 of 1 entries: a host name does not resolve: server misbehaving",
		secret + ".test": "query: the name server fails or refuses the query",
		"cut.test":       "query: the response is truncated even over TCP",
	} {
		t.Run(service, func(t *testing.T) { expect(t, s.fetch(t, service), want) })
	}
}

func TestDNS_AFailedQueryForOneType(t *testing.T) {
	const fails = "query: the name server fails or refuses the query"
	s := startNameServer(t, zone{
		"web":  {"127.0.0.1", "SRV servfail"},
		"srv":  {"0 1 80 web.test.", "SRV servfail"},
		"cut":  {"0 1 80 web.test.", "127.0.0.9", "SRV truncated"},
		"dual": {"127.0.0.1", "::1", "A servfail"},
	})
	for service, want := range map[string]string{
		"web.test:90":  "127.0.0.1:90*1 of 1",
		"web.test":     fails, // the port may be in an SRV record
		"srv.test:90":  fails, // and no empty list
		"cut.test:90":  "query: the response is truncated even over TCP",
		"dual.test:90": fails, // a passing failure must not move the traffic to IPv6
	} {
		t.Run(service, func(t *testing.T) { expect(t, s.fetch(t, service), want) })
	}
}

func TestDNS_AddressesGetTheirOwnTime(t *testing.T) {
	testmode.SkipIfShort(t)
	t.Parallel()
	expect(t, startNameServer(t, zone{"web": {"127.0.0.1", "SRV silent"}}).fetch(t, "web.test:90"), "127.0.0.1:90*1 of 1")
}

func TestDNS_SurvivesFailures(t *testing.T) {
	const want = "127.0.0.1:80*1 (one.test 0) of 1"
	srv := []string{"0 1 80 one.test."}
	s := startNameServer(t, zone{"srv": srv, "one": {"127.0.0.1"}})
	expect(t, s.fetch(t, "srv.test"), want)
	s.Zone.Store(&zone{"srv": srv, "one": {"servfail"}})
	expect(t, s.fetch(t, "srv.test"), want)
	_ = s.TCP.Close()
	expect(t, s.fetch(t, "srv.test"), want)
	_ = s.UDP.Close()
	expect(t, s.fetch(t, secret+".test"), "server: connection refused")
}

func TestDNS_ASlowTargetCostsNoOther(t *testing.T) {
	testmode.SkipIfShort(t)
	t.Parallel()
	s := startNameServer(t, zone{"srv": {"0 1 80 a.test.", "0 1 80 b.test."}, "a": {"silent"}, "b": {"127.0.0.1"}})
	expect(t, s.fetch(t, "srv.test"), "127.0.0.1:80*1 (b.test 0) of 2; skipped 1 of 2 entries: a host name does not resolve: i/o timeout")
}

func TestDNS_KeepsEnvoysNumberOfPriorities(t *testing.T) {
	z := zone{"one": {"127.0.0.1"}}
	for i := range 130 {
		z["srv"] = append(z["srv"], fmt.Sprintf("%d 1 %d one.test.", 2*i, i+1))
	}
	list, err := startNameServer(t, z).Fetch(t.Context(), 0, discovery.Query{Type: discovery.DNS, Service: "srv.test"}, registry.Options{})
	if err != nil || len(list.Nodes) != 130 {
		t.Fatalf("%d nodes, %v", len(list.Nodes), err)
	}
	for i, n := range list.Nodes {
		if int(n.Priority) != 2*min(i, 127) {
			t.Errorf("node %d has the priority %d", i, n.Priority)
		}
	}
}
