package compile

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strings"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/assignment"
	"github.com/musterhq/muster/internal/probesocket"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// viewedClusters has texts of which one is in each encoded cluster that [ClusterForEnvoy] changes. The others need not be decoded.
var viewedClusters = [][]byte{[]byte(assignment.NodeRegion), []byte(probesocket.Folded), []byte(wire.CollectorPrefix)}

// ClusterForEnvoy returns a cluster with what Envoy needs beyond the compiled form, and whether that differs from body.
func ClusterForEnvoy(body []byte) ([]byte, bool) {
	if !slices.ContainsFunc(viewedClusters, func(text []byte) bool { return bytes.Contains(body, text) }) {
		return body, false
	}
	c := &clusterv3.Cluster{}
	if proto.Unmarshal(body, c) != nil || probesocket.Unfold(c) != nil {
		return body, false // a raw resource, for the data plane to judge
	}
	other := func(l *endpointv3.LocalityLbEndpoints) bool { return !assignment.IsNode(l) }
	if nodes := c.GetLoadAssignment().GetEndpoints(); len(nodes) > 0 && !slices.ContainsFunc(nodes, other) {
		weighNodes(c, nodes)
		nameSockets(c, nodes)
	}
	if strings.HasPrefix(c.GetName(), wire.CollectorPrefix) {
		repairExports(c)
	}
	return marshal(c), true
}

// weighNodes makes Envoy choose a node by its weight, and then one of its addresses. Otherwise each address would have the whole weight.
// That first choice ignores load, so with least_conn and equal weights all addresses stay in one pool.
func weighNodes(c *clusterv3.Cluster, nodes []*endpointv3.LocalityLbEndpoints) {
	equal := true
	for i, n := range nodes[1:] {
		if before := nodes[i]; n.GetPriority() == before.GetPriority() && !proto.Equal(n.GetLoadBalancingWeight(), before.GetLoadBalancingWeight()) {
			equal = false
		}
	}
	if equal && c.GetLbPolicy() == clusterv3.Cluster_LEAST_REQUEST {
		return
	}
	c.CommonLbConfig = cmp.Or(c.GetCommonLbConfig(), &clusterv3.Cluster_CommonLbConfig{})
	c.CommonLbConfig.LocalityConfigSpecifier = &clusterv3.Cluster_CommonLbConfig_LocalityWeightedLbConfig_{
		LocalityWeightedLbConfig: &clusterv3.Cluster_CommonLbConfig_LocalityWeightedLbConfig{},
	}
	c.LoadAssignment.Policy = assignment.FullShares()
}

// nameSockets replaces auto_host_sni by a socket for each name, if Envoy would send a port or an IP address as the SNI.
// Requests find their socket by the endpoint's metadata. Probes have their criteria in place of that, and so find theirs by the locality's.
func nameSockets(c *clusterv3.Cluster, nodes []*endpointv3.LocalityLbEndpoints) {
	requests, probes := cmp.Or(c.GetTransportSocket(), plainSocket()), probesocket.Of(c)
	misnamed := func(n *endpointv3.LocalityLbEndpoints) bool { return hostnameOf(n) != serverNameOf(n) }
	if (hostNamed(requests) == nil && hostNamed(probes) == nil) || !slices.ContainsFunc(nodes, misnamed) {
		return
	}
	if hostNamed(probes) != nil {
		c.TransportSocketMatches = nil
		addSockets(c, "probes", probes, nodes, func(n *endpointv3.LocalityLbEndpoints, m *corev3.Metadata) { n.Metadata = m })
	}
	addSockets(c, "requests", requests, nodes, func(n *endpointv3.LocalityLbEndpoints, m *corev3.Metadata) { n.LbEndpoints[0].Metadata = m })
}

// maxNamedSockets bounds the names for which [nameSockets] adds sockets. Each costs an Envoy 15 ms in its main thread, and half a megabyte.
const maxNamedSockets = 100

// limitNamedSockets refuses an upstream that would need too many sockets.
func (u *upstream) limitNamedSockets(sch scheme) {
	requests := sch.tls && u.GetScheme() != "tls" && u.GetTls().GetSni() == ""
	probes := resource.ProbeOf(u.Upstream).TLS && u.probeName() == ""
	if u.GetPassHost() != "node" || (!requests && !probes) {
		return
	}
	names := map[string]bool{}
	for _, n := range u.GetNodes() {
		if resource.IsDNSName(n.GetHost()) && nodePort(n, sch) != sch.port() {
			names[n.GetHost()] = true
		}
	}
	if len(names) > maxNamedSockets {
		u.problem(resource.CodeUnsupported, "nodes",
			fmt.Sprintf("with TLS and pass_host node, at most %d names can have another port than %d", maxNamedSockets, sch.port()),
			"set tls.sni, or give several nodes one name")
	}
}

// addSockets adds the forms of a socket that nodes need, and calls choose with the metadata that selects a node's form.
func addSockets(
	c *clusterv3.Cluster, use string, socket *corev3.TransportSocket,
	nodes []*endpointv3.LocalityLbEndpoints, choose func(*endpointv3.LocalityLbEndpoints, *corev3.Metadata),
) {
	added := map[string]bool{}
	for _, n := range nodes {
		name, own := use, socket
		if context := hostNamed(socket); context != nil && hostnameOf(n) != serverNameOf(n) {
			context.Sni, context.AutoHostSni = serverNameOf(n), false
			name, own = use+"/"+context.GetSni(), socketWith(context)
		}
		match := &structpb.Struct{Fields: map[string]*structpb.Value{"socket": structpb.NewStringValue(name)}}
		choose(n, &corev3.Metadata{FilterMetadata: map[string]*structpb.Struct{"envoy.transport_socket_match": match}})
		if !added[name] {
			added[name] = true
			c.TransportSocketMatches = append(c.TransportSocketMatches, &clusterv3.Cluster_TransportSocketMatch{Name: name, Match: match, TransportSocket: own})
		}
	}
}

// hostNamed returns the TLS settings of a socket that sends each endpoint's hostname as the SNI, and nil for any other.
func hostNamed(socket *corev3.TransportSocket) *tlsv3.UpstreamTlsContext {
	context := &tlsv3.UpstreamTlsContext{}
	if socket.GetTypedConfig().UnmarshalTo(context) != nil || !context.GetAutoHostSni() {
		return nil
	}
	return context
}

// hostnameOf returns what Envoy takes for a node's hostname.
func hostnameOf(node *endpointv3.LocalityLbEndpoints) string {
	e := node.GetLbEndpoints()[0].GetEndpoint()
	return cmp.Or(e.GetHostname(), e.GetAddress().GetSocketAddress().GetAddress())
}

// serverNameOf returns a node's DNS name, or "" for an IP address.
func serverNameOf(node *endpointv3.LocalityLbEndpoints) string {
	if host := node.GetLbEndpoints()[0].GetEndpoint().GetAddress().GetSocketAddress().GetAddress(); resource.IsDNSName(host) {
		return host
	}
	return ""
}
