package bootstrap

import (
	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/musterhq/muster/wire"
)

// agent is the static cluster of the agent's socket. It speaks HTTP/2 as that of the servers does.
func (e Envoy) agent(servers *clusterv3.Cluster) *clusterv3.Cluster {
	// A call may last as long as its request. By default Envoy fails those beyond 1,024.
	many := wrapperspb.UInt32(1 << 20)
	socket := pipeAddress(e.AgentSocket, 0)
	return &clusterv3.Cluster{
		Name:           wire.AgentCluster,
		ConnectTimeout: servers.GetConnectTimeout(),
		LoadAssignment: &endpointv3.ClusterLoadAssignment{
			ClusterName: wire.AgentCluster,
			Endpoints: []*endpointv3.LocalityLbEndpoints{{LbEndpoints: []*endpointv3.LbEndpoint{{
				HostIdentifier: &endpointv3.LbEndpoint_Endpoint{Endpoint: &endpointv3.Endpoint{Address: socket}},
			}}}},
		},
		CircuitBreakers: &clusterv3.CircuitBreakers{
			Thresholds: []*clusterv3.CircuitBreakers_Thresholds{{MaxRequests: many, MaxPendingRequests: many}},
		},
		TypedExtensionProtocolOptions: servers.GetTypedExtensionProtocolOptions(),
	}
}
