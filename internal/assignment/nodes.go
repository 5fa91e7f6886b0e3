package assignment

import (
	"fmt"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// NodeRegion is the region of a locality that stands for one node. The addresses of the node's name share its weight.
const NodeRegion = "muster/node"

// ByNode gives each endpoint of an assignment a locality of its own, with the endpoint's weight.
func ByNode(a *endpointv3.ClusterLoadAssignment) {
	var nodes []*endpointv3.LocalityLbEndpoints
	for _, tier := range a.GetEndpoints() {
		for _, e := range tier.GetLbEndpoints() {
			nodes = append(nodes, &endpointv3.LocalityLbEndpoints{
				// Envoy sorts localities by their names, and the order affects a hash ring.
				Locality: &corev3.Locality{Region: NodeRegion, SubZone: fmt.Sprintf("%06d", len(nodes))},
				Priority: tier.GetPriority(), LbEndpoints: []*endpointv3.LbEndpoint{e},
				LoadBalancingWeight: wrapperspb.UInt32(max(1, e.GetLoadBalancingWeight().GetValue())),
			})
		}
	}
	a.Endpoints = nodes
}

// IsNode reports whether a locality is one of [ByNode].
func IsNode(l *endpointv3.LocalityLbEndpoints) bool {
	return l.GetLocality().GetRegion() == NodeRegion && len(l.GetLbEndpoints()) == 1
}

// FullShares returns the policy by which Envoy gives a priority or a locality its full share while any of its addresses is healthy.
func FullShares() *endpointv3.ClusterLoadAssignment_Policy {
	return &endpointv3.ClusterLoadAssignment_Policy{OverprovisioningFactor: wrapperspb.UInt32(100000)}
}
