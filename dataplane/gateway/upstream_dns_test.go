package gateway

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	"github.com/musterhq/muster/internal/testwait"
)

func TestDNS_FollowsChanges(t *testing.T) {
	a, b := echo(t, "a"), echo(t, "b")
	portOf := func(s *httptest.Server) uint32 {
		return lbEndpoint(s.URL, 0).GetEndpoint().GetAddress().GetSocketAddress().GetPortValue()
	}
	l := bareLab(t)
	names := &fakeNames{addrs: map[string][]string{"a.test": {"127.0.0.1"}}}
	l.gw.resolver.Source, l.gw.dnsRefresh = names.LookupNetIP, 10*time.Millisecond
	c := clusterOf("c")
	c.ClusterDiscoveryType = &clusterv3.Cluster_Type{Type: clusterv3.Cluster_STRICT_DNS}
	c.EdsClusterConfig, c.DnsLookupFamily = nil, clusterv3.Cluster_V4_PREFERRED
	c.LoadAssignment = &endpointv3.ClusterLoadAssignment{ClusterName: "c", Endpoints: []*endpointv3.LocalityLbEndpoints{{LbEndpoints: []*endpointv3.LbEndpoint{
		named4("a.test", portOf(a)), named4("b.test", portOf(b)),
	}}}}
	l.apply(res("http", httpListener()), res("muster", routeConfiguration()), res("c", c), catchAll(
		`{"match":{"prefix":"/auto"},"route":{"cluster":"c","timeout":"0s","autoHostRewrite":true}}`, to("/", "c")))
	l.base = "http://" + l.gw.Addr("http").String()
	if got := l.shares(6, "/"); got["a"] != 6 {
		t.Errorf("right after the update: %v", got)
	}
	if s := l.do("GET", "/auto").seen; s.Host != "a.test" {
		t.Errorf("auto_host_rewrite: %q", s.Host)
	}
	if down := l.gw.upstreamHealth().GetDown(); len(down) != 1 || down[0].GetAddress() != fmt.Sprint("b.test:", portOf(b)) || down[0].GetHealthyNodes() != 1 {
		t.Errorf("down: %v, want the name without an address", down)
	}
	names.set("b.test", "127.0.0.1")
	testwait.Until(t, "the second name is followed", func() bool { return l.shares(6, "/")["b"] == 3 })
	names.fail.Store(true)
	names.set("a.test")
	time.Sleep(50 * time.Millisecond)
	if got := l.shares(6, "/"); got["a"] != 3 || got["b"] != 3 {
		t.Errorf("a failing resolver changed the hosts: %v", got)
	}
	names.fail.Store(false)
	testwait.Until(t, "a name that exists no longer is not used", func() bool { return l.shares(6, "/")["b"] == 6 })
}

func TestDNS_ASilentNameDoesNotDelayAnother(t *testing.T) {
	port := lbEndpoint(echo(t, "a").URL, 0).GetEndpoint().GetAddress().GetSocketAddress().GetPortValue()
	l := bareLab(t)
	names := &fakeNames{addrs: map[string][]string{"a.test": {"127.0.0.1"}}}
	silence := make(chan struct{})
	defer close(silence)
	var lookups atomic.Int32
	l.gw.dnsRefresh = 10 * time.Millisecond
	l.gw.resolver.Source = func(ctx context.Context, network, name string) ([]netip.Addr, error) {
		if name == "silent.test" && lookups.Add(1) > 2 { // after one for each family
			<-silence
		}
		return names.LookupNetIP(ctx, network, name)
	}
	c := clusterOf("c")
	c.ClusterDiscoveryType = &clusterv3.Cluster_Type{Type: clusterv3.Cluster_STRICT_DNS}
	c.EdsClusterConfig, c.DnsLookupFamily = nil, clusterv3.Cluster_V4_PREFERRED
	c.LoadAssignment = &endpointv3.ClusterLoadAssignment{ClusterName: "c", Endpoints: []*endpointv3.LocalityLbEndpoints{{LbEndpoints: []*endpointv3.LbEndpoint{
		named4("silent.test", port), named4("a.test", port),
	}}}}
	l.apply(res("http", httpListener()), res("muster", routeConfiguration()), res("c", c), catchAll(to("/", "c")))
	l.base = "http://" + l.gw.Addr("http").String()
	testwait.Until(t, "a lookup hangs", func() bool { return lookups.Load() > 2 })
	if got := l.shares(2, "/"); got["a"] != 2 {
		t.Errorf("while a lookup hangs: %v", got)
	}
	names.set("a.test")
	testwait.Until(t, "the other name is followed", func() bool { return l.do("GET", "/").status == http.StatusServiceUnavailable })
}

func named4(name string, port uint32) *endpointv3.LbEndpoint {
	return &endpointv3.LbEndpoint{HostIdentifier: &endpointv3.LbEndpoint_Endpoint{Endpoint: &endpointv3.Endpoint{Address: address(name, port)}}}
}

type fakeNames struct {
	fail  atomic.Bool
	mu    sync.Mutex
	addrs map[string][]string
}

func (f *fakeNames) set(name string, addrs ...string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.addrs[name] = addrs
}

func (f *fakeNames) LookupNetIP(_ context.Context, network, name string) ([]netip.Addr, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.fail.Load() {
		return nil, errors.New("the resolver is away")
	}
	var out []netip.Addr
	for _, a := range f.addrs[name] {
		if addr := netip.MustParseAddr(a); addr.Is4() == (network != "ip6") {
			out = append(out, addr)
		}
	}
	if len(out) == 0 {
		return nil, &net.DNSError{Err: "no such host", Name: name, IsNotFound: true}
	}
	return out, nil
}

func TestDNS_LookupFamilies(t *testing.T) {
	names := &fakeNames{addrs: map[string][]string{"both": {"::1", "127.0.0.1"}, "six": {"::1"}}}
	for _, test := range []struct {
		family clusterv3.Cluster_DnsLookupFamily
		name   string
		want   string
	}{
		{clusterv3.Cluster_AUTO, "both", "::1"}, {clusterv3.Cluster_V4_PREFERRED, "both", "127.0.0.1"},
		{clusterv3.Cluster_V4_PREFERRED, "six", "::1"}, {clusterv3.Cluster_V4_ONLY, "six", "none"}, {clusterv3.Cluster_V6_ONLY, "both", "::1"},
	} {
		got := "none"
		if addrs, err := (&dnsConfig{family: test.family}).lookup(t.Context(), names.LookupNetIP, test.name); err == nil && len(addrs) > 0 {
			got = addrs[0].String()
		}
		if got != test.want {
			t.Errorf("%s of %s: %s, want %s", test.family, test.name, got, test.want)
		}
	}
}
