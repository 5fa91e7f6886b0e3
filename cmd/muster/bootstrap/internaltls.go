package bootstrap

import (
	"errors"
	"fmt"
	"math"
	"time"

	bootstrapv3 "github.com/envoyproxy/go-control-plane/envoy/config/bootstrap/v3"
	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	internallistenerv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/bootstrap/internal_listener/v3"
	proxyprotocolv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/proxy_protocol/v3"
	rawbufferv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/raw_buffer/v3"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/musterhq/muster/wire"
)

// forwardedResets is a runtime guard that must be off. Envoy 1.40 takes each close by the internal listener
// for a reset. With this guard, tcp_proxy passes the reset on and discards the end of the response.
// The reset itself is needed: without it, tcp_proxy never closes a connection whose upload it has paused.
//
// The value has to be the string "0": for a boolean or a number, an Envoy without this guard logs an error
// with a stack trace.
const forwardedResets = "envoy.reloadable_features.propagate_upstream_rst_through_tunneled_tcp_proxy"

// addInternalTLS enables internal listeners and adds the cluster [wire.InternalTLSCluster]. The PROXY
// protocol carries the client's address to the internal listener.
func addInternalTLS(b *bootstrapv3.Bootstrap) error {
	// These buffers come on top of those of the two connections.
	const bufferKB = 64
	extension, extensionErr := anypb.New(&internallistenerv3.InternalListener{BufferSizeKb: wrapperspb.UInt32(bufferKB)})
	raw, rawErr := anypb.New(&rawbufferv3.RawBuffer{})
	socket, socketErr := anypb.New(&proxyprotocolv3.ProxyProtocolUpstreamTransport{
		Config:          &corev3.ProxyProtocolConfig{Version: corev3.ProxyProtocolConfig_V2},
		TransportSocket: &corev3.TransportSocket{Name: "envoy.transport_sockets.raw_buffer", ConfigType: &corev3.TransportSocket_TypedConfig{TypedConfig: raw}},
	})
	if err := errors.Join(extensionErr, rawErr, socketErr); err != nil {
		return fmt.Errorf("envoy bootstrap: %w", err)
	}
	address := &corev3.Address{Address: &corev3.Address_EnvoyInternalAddress{EnvoyInternalAddress: &corev3.EnvoyInternalAddress{
		AddressNameSpecifier: &corev3.EnvoyInternalAddress_ServerListenerName{ServerListenerName: wire.InternalTLS},
	}}}
	unlimited := wrapperspb.UInt32(math.MaxUint32) // the overload manager limits connections
	b.BootstrapExtensions = append(b.BootstrapExtensions, &corev3.TypedExtensionConfig{Name: "envoy.bootstrap.internal_listener", TypedConfig: extension})
	b.StaticResources.Clusters = append(b.StaticResources.Clusters, &clusterv3.Cluster{
		Name:                          wire.InternalTLSCluster,
		ConnectTimeout:                durationpb.New(time.Minute),
		PerConnectionBufferLimitBytes: wrapperspb.UInt32(bufferKB << 10),
		CircuitBreakers: &clusterv3.CircuitBreakers{Thresholds: []*clusterv3.CircuitBreakers_Thresholds{{
			MaxConnections: unlimited, MaxPendingRequests: unlimited, MaxRequests: unlimited,
		}}},
		LoadAssignment: &endpointv3.ClusterLoadAssignment{
			ClusterName: wire.InternalTLSCluster,
			Endpoints: []*endpointv3.LocalityLbEndpoints{{LbEndpoints: []*endpointv3.LbEndpoint{{
				HostIdentifier: &endpointv3.LbEndpoint_Endpoint{Endpoint: &endpointv3.Endpoint{Address: address}},
			}}}},
		},
		TransportSocket: &corev3.TransportSocket{Name: "envoy.transport_sockets.upstream_proxy_protocol", ConfigType: &corev3.TransportSocket_TypedConfig{TypedConfig: socket}},
	})
	return nil
}
