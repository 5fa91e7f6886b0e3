package supervisor

import (
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/wire"
)

// with returns the next revision of a snapshot, which may be nil.
func with(t *testing.T, s *snapshot.Snapshot, typeURL, name string, m proto.Message) *snapshot.Snapshot {
	t.Helper()
	if s == nil {
		s = snapshot.Empty("g", 1)
	}
	body, err := proto.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	next := wire.Version{Epoch: 1, Revision: s.Version().Revision + 1}
	return s.Apply(next, []snapshot.Upsert{{Key: compile.Key{TypeURL: typeURL, Name: name}, Body: body}}, nil)
}

func nodesAt(hosts ...string) *endpointv3.ClusterLoadAssignment {
	locality := &endpointv3.LocalityLbEndpoints{}
	for _, host := range hosts {
		socket := &corev3.SocketAddress{Address: host, PortSpecifier: &corev3.SocketAddress_PortValue{PortValue: 80}}
		locality.LbEndpoints = append(locality.LbEndpoints, &endpointv3.LbEndpoint{HostIdentifier: &endpointv3.LbEndpoint_Endpoint{
			Endpoint: &endpointv3.Endpoint{Address: &corev3.Address{Address: &corev3.Address_SocketAddress{SocketAddress: socket}}},
		}})
	}
	return &endpointv3.ClusterLoadAssignment{Endpoints: []*endpointv3.LocalityLbEndpoints{locality}}
}

func byDNS(hosts ...string) *clusterv3.Cluster {
	return &clusterv3.Cluster{ClusterDiscoveryType: &clusterv3.Cluster_Type{Type: clusterv3.Cluster_STRICT_DNS}, LoadAssignment: nodesAt(hosts...)}
}

func TestClustersPath_NamesTheClustersThatCanFail(t *testing.T) {
	var group *snapshot.Snapshot
	var names []string
	s := New(Config{Served: func() (*snapshot.Snapshot, bool) { return group, false }})
	put := func(name string, c *clusterv3.Cluster, hosts ...string) {
		if c.GetClusterDiscoveryType() == nil {
			c.ClusterDiscoveryType = &clusterv3.Cluster_Type{Type: clusterv3.Cluster_EDS}
			group = with(t, group, wire.EndpointType, name, nodesAt(hosts...))
		}
		group = with(t, group, wire.ClusterType, name, c)
		if !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	expect := func(want string) {
		t.Helper()
		got := s.clustersPath()
		if u, _ := url.Parse(got); u.Query().Has("filter") {
			filter := regexp.MustCompile(u.Query().Get("filter"))
			got = fmt.Sprint(slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !filter.MatchString(name) }))
		}
		if got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	expect("/clusters")
	put("plain", &clusterv3.Cluster{}, "10.0.0.1")
	expect("/memory")
	put("pla.n", &clusterv3.Cluster{HealthChecks: []*corev3.HealthCheck{{}}}, "10.0.0.1")
	put("passive", &clusterv3.Cluster{OutlierDetection: &clusterv3.OutlierDetection{}}, "10.0.0.1")
	put("empty", &clusterv3.Cluster{})
	put("dns", byDNS("a.test"))
	put("callout/http://[::1]", &clusterv3.Cluster{}, "::1")
	expect("[pla.n passive empty dns callout/http://[::1]]")
	put("empty", &clusterv3.Cluster{}, "10.0.0.1")
	put("plain", &clusterv3.Cluster{})
	put("dns", &clusterv3.Cluster{}, "10.0.0.1")
	expect("[plain pla.n passive callout/http://[::1]]")
	put("discovered", &clusterv3.Cluster{EdsClusterConfig: &clusterv3.Cluster_EdsClusterConfig{ServiceName: "discovered/0123"}}, "10.0.0.1")
	expect("[plain pla.n passive callout/http://[::1] discovered]")
	put(strings.Repeat("x", maxFilter), byDNS("a.test"))
	expect("/clusters")
}

func TestParseClusters_ReportsNamesWithoutAnAddress(t *testing.T) {
	group := with(t, with(t, nil, wire.ClusterType, "some", byDNS("a.test", "b.test", "10.0.0.2")), wire.ClusterType, "none", byDNS("b.test"))
	var f fallible
	for _, want := range []string{"[none  false]", "[some b.test:80 true none  true]"} { // Envoy may lack a new name at first
		f.update(group)
		down, err := parseClusters(strings.NewReader(`some::added_via_api::true
some::10.0.0.1:80::hostname::a.test
some::10.0.0.1:80::health_flags::healthy
none::added_via_api::true
`), outcomes{}, f.clusters.found, &connectionHistory{})
		var got []string
		for _, n := range down {
			got = append(got, fmt.Sprint(n.GetCluster(), " ", n.GetAddress(), " ", n.HealthyNodes != nil))
		}
		if err != nil || fmt.Sprint(got) != want {
			t.Errorf("got %v, %v; want %s", got, err, want)
		}
	}
}
