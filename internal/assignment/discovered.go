package assignment

import (
	"cmp"
	"maps"
	"slices"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/musterhq/muster/internal/discovery"
	"github.com/musterhq/muster/wire"
)

// FirstWait is how long a new cluster waits for its registry. Envoy applies no other change of clusters meanwhile.
const FirstWait = 3 * time.Second

// Config is the configuration of the plugin discovery.Plugin for one cluster. Its id is the cluster's EDS service name.
type Config struct {
	discovery.Query
	Form
	discovery.Rules
}

// Assignment returns the endpoints of a cluster whose query has some nodes.
func (c Config) Assignment(id string, nodes []discovery.Node) *endpointv3.ClusterLoadAssignment {
	byPriority := map[uint16][]*endpointv3.LbEndpoint{}
	for _, n := range nodes {
		address := n.Addr.String()
		byPriority[n.Priority] = append(byPriority[n.Priority], c.Endpoint(cmp.Or(n.Host, address), address, uint32(n.Port), n.Weight))
	}
	var tiers [][]*endpointv3.LbEndpoint
	for _, priority := range slices.Sorted(maps.Keys(byPriority)) {
		tiers = append(tiers, byPriority[priority])
	}
	return Of(id, tiers)
}

// FromAgent returns the source of the endpoints of a cluster that follows a registry.
func FromAgent() *corev3.ConfigSource {
	agent := &corev3.GrpcService{TargetSpecifier: &corev3.GrpcService_EnvoyGrpc_{EnvoyGrpc: &corev3.GrpcService_EnvoyGrpc{
		ClusterName: wire.AgentCluster,
		// By default Envoy may take 30 s to return to an agent that has restarted.
		RetryPolicy: &corev3.RetryPolicy{RetryBackOff: &corev3.BackoffStrategy{BaseInterval: durationpb.New(time.Second / 2), MaxInterval: durationpb.New(3 * time.Second)}},
	}}}
	return &corev3.ConfigSource{
		// The timeout includes Envoy's own work on up to 1,000 clusters, and when it ends an empty cluster replaces a
		// working one. Only an agent without this plugin lets it run out.
		ResourceApiVersion: corev3.ApiVersion_V3, InitialFetchTimeout: durationpb.New(20 * time.Second),
		ConfigSourceSpecifier: &corev3.ConfigSource_ApiConfigSource{ApiConfigSource: &corev3.ApiConfigSource{
			ApiType: corev3.ApiConfigSource_GRPC, TransportApiVersion: corev3.ApiVersion_V3,
			SetNodeOnFirstMessageOnly: true, GrpcServices: []*corev3.GrpcService{agent},
		}},
	}
}
