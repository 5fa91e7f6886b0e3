package supervisor

import (
	"cmp"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/wire"
)

// selection follows the resources of one type that a function selects. An update costs as much as what has changed.
type selection[V any] struct {
	set   *snapshot.Set
	found map[string]V // by name
}

func (s *selection[V]) update(snap *snapshot.Snapshot, typeURL string, selects func(*snapshot.Resource) (V, bool)) {
	if s.found == nil {
		s.found = map[string]V{}
	}
	next := snap.Set(typeURL, snapshot.View{Client: compile.ViewDelta, Parts: true})
	for name, r := range next.Changes(s.set) {
		delete(s.found, name)
		if r != nil {
			if v, selected := selects(r); selected {
				s.found[name] = v
			}
		}
	}
	s.set = next
}

// metricsTracker follows whether a group has request metrics.
type metricsTracker struct{ rules, routes selection[struct{}] }

// enabledIn reports whether any route or global rule of the snapshot enables request metrics.
func (m *metricsTracker) enabledIn(snap *snapshot.Snapshot) bool {
	enables := func(r *snapshot.Resource) (struct{}, bool) { return struct{}{}, compile.EnablesMetrics(r.Body) }
	m.rules.update(snap, wire.RouteConfigurationType, enables)
	m.routes.update(snap, wire.VirtualHostType, enables)
	return len(m.rules.found)+len(m.routes.found) > 0
}

// fallible follows the clusters whose nodes can be down without any request. The others have fixed addresses, and
// no checks.
type fallible struct {
	clusters selection[*fallibleCluster]
	empty    selection[struct{}]
}

// fallibleCluster is what Envoy's list does not tell about a cluster.
type fallibleCluster struct {
	// checked is set if it has an active check.
	checked bool
	timeout time.Duration // of that check
	// failed has the nodes that failed the check in Envoy's latest list, by address.
	failed map[string]failedProbe
	// addresses has NAME:port of the nodes with a DNS name, by the hostname under which Envoy lists the name's addresses.
	addresses map[string][]string
	// settled is false at first, because Envoy may still have the cluster's previous version.
	settled bool
}

func (f *fallible) update(snap *snapshot.Snapshot) {
	for _, nodes := range f.clusters.found {
		nodes.settled = true
	}
	f.clusters.update(snap, wire.ClusterType, func(r *snapshot.Resource) (*fallibleCluster, bool) {
		if strings.HasPrefix(r.Name, wire.InternalClusterPrefix) {
			return nil, false
		}
		c := &clusterv3.Cluster{}
		fixed := proto.Unmarshal(r.Body, c) == nil && c.GetType() == clusterv3.Cluster_EDS && c.GetEdsClusterConfig().GetServiceName() == "" &&
			len(c.GetHealthChecks()) == 0 && c.GetOutlierDetection() == nil
		_, hasEndpoints := snap.Set(wire.EndpointType, snapshot.View{Client: compile.ViewDelta}).Get(r.Name)
		return newFallibleCluster(c), !fixed || !hasEndpoints || strings.HasPrefix(r.Name, wire.CalloutPrefix)
	})
	f.empty.update(snap, wire.EndpointType, func(r *snapshot.Resource) (struct{}, bool) {
		assignment := &endpointv3.ClusterLoadAssignment{}
		if proto.Unmarshal(r.Body, assignment) == nil {
			for _, locality := range assignment.GetEndpoints() {
				if len(locality.GetLbEndpoints()) > 0 {
					return struct{}{}, false
				}
			}
		}
		return struct{}{}, true
	})
}

func newFallibleCluster(c *clusterv3.Cluster) *fallibleCluster {
	nodes := &fallibleCluster{checked: len(c.GetHealthChecks()) > 0}
	if nodes.checked {
		nodes.timeout, nodes.failed = c.GetHealthChecks()[0].GetTimeout().AsDuration(), map[string]failedProbe{}
	}
	if c.GetType() != clusterv3.Cluster_STRICT_DNS {
		return nodes
	}
	nodes.addresses = map[string][]string{}
	for _, locality := range c.GetLoadAssignment().GetEndpoints() {
		for _, e := range locality.GetLbEndpoints() {
			socket := e.GetEndpoint().GetAddress().GetSocketAddress()
			if _, notIP := netip.ParseAddr(socket.GetAddress()); notIP != nil {
				listed := cmp.Or(e.GetEndpoint().GetHostname(), socket.GetAddress())
				nodes.addresses[listed] = append(nodes.addresses[listed], net.JoinHostPort(socket.GetAddress(), strconv.Itoa(int(socket.GetPortValue()))))
			}
		}
	}
	return nodes
}
