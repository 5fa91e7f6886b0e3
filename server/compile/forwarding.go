package compile

import (
	"bytes"
	"math"
	"slices"
	"strings"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	mutationrulesv3 "github.com/envoyproxy/go-control-plane/envoy/config/common/mutation_rules/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	filterstatev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/common/set_filter_state/v3"
	headermutationv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/header_mutation/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	setfilterstatev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/set_filter_state/v3"
	tcpproxyv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/tcp_proxy/v3"
	internalupstreamv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/internal_upstream/v3"
	proxyprotocolv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/proxy_protocol/v3"
	rawbufferv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/raw_buffer/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/musterhq/muster/wire"
)

// This file has the way from a chain that ends TLS to an internal listener. The PROXY protocol carries the addresses, and filter
// state what the handshake has verified.

const (
	// forwardedIdle closes a forwarded connection without traffic. Before Envoy 1.40 a close by the connection
	// manager only half-closes it, and after a refused upload nothing else releases it and its buffers.
	// It leaves room for the common timeout of one hour on WebSockets.
	forwardedIdle = 65 * time.Minute
	// handshakeTimeout bounds a handshake with a client CA, during which no connection manager has the connection yet.
	handshakeTimeout = time.Minute
	// forwardedBuffer is the size of each buffer on the way, as in the bootstrap.
	forwardedBuffer = 64 << 10

	// The keys of the filter state for the client's certificate and the SNI.
	peerCertKey, sniKey = "muster.peer_cert", "muster.sni"
	// hideHandshake names the filter that keeps both from upstreams.
	hideHandshake = "hide-handshake"
)

// forwarding holds the filters of a listener's chains that only end TLS. Each change resends all of them, so names are short.
type forwarding struct{ open, verifying []*listenerv3.Filter }

// forwardingOf returns those of a listener, whose id is needed unless it is https.
//
// A port can pass to another listener object, with other certificates and routes, while handshakes are under way. So the id comes
// from the chain that has verified the client, not from the internal listener.
func forwardingOf(listener, id string) forwarding {
	filter := func(config proto.Message) *listenerv3.Filter {
		return &listenerv3.Filter{Name: "t", ConfigType: &listenerv3.Filter_TypedConfig{TypedConfig: shortened(packed(config))}}
	}
	proxyTo := func(cluster string) *tcpproxyv3.TcpProxy {
		return &tcpproxyv3.TcpProxy{
			StatPrefix: wire.InternalTLSCluster, ClusterSpecifier: &tcpproxyv3.TcpProxy_Cluster{Cluster: cluster}, IdleTimeout: durationpb.New(forwardedIdle),
		}
	}
	open, verifying := []*listenerv3.Filter{filter(proxyTo(wire.InternalTLSCluster))}, proxyTo(internalClusterOf(listener))
	state := &setfilterstatev3.Config{}
	if listener != ListenerHTTPS {
		state.OnNewConnection = []*filterstatev3.FilterStateValue{forwardedState(ListenerKey, id)}
		open = []*listenerv3.Filter{filter(state), filter(proxyTo(internalClusterOf(listener)))}
	}
	// The state is copied when the proxy connects.
	verifying.UpstreamConnectMode = tcpproxyv3.UpstreamConnectMode_ON_DOWNSTREAM_TLS_HANDSHAKE
	verifying.MaxEarlyDataBytes = wrapperspb.UInt32(forwardedBuffer)
	state.OnDownstreamTlsHandshake = []*filterstatev3.FilterStateValue{
		forwardedState(FilterChainKey, sslSecret("%FILTER_CHAIN_NAME%")),
		forwardedState(peerCertKey, "%DOWNSTREAM_PEER_CERT%"),
		forwardedState(sniKey, "%REQUESTED_SERVER_NAME%"),
	}
	return forwarding{open, []*listenerv3.Filter{filter(state), filter(verifying)}}
}

// listenerIDOf returns the id that a chain with filters writes into the filter state.
func listenerIDOf(c *listenerv3.FilterChain) (id string, err error) {
	_, err = editFilter(c.GetFilters(), &setfilterstatev3.Config{}, func(state *setfilterstatev3.Config) error {
		for _, v := range state.GetOnNewConnection() {
			if v.GetObjectKey() == ListenerKey {
				id = v.GetFormatString().GetTextFormatSource().GetInlineString()
			}
		}
		return nil
	})
	return id, err
}

// forwardedState is a value that reaches the internal listener. Envoy's pool gives all its connections the state of
// the first. So the value must be hashable, or two clients with one address in the PROXY protocol would share a pool.
func forwardedState(key, format string) *filterstatev3.FilterStateValue {
	v := stateValue(key, "envoy.hashable_string", format)
	v.SharedWithUpstream = filterstatev3.FilterStateValue_ONCE
	return v
}

// chain returns the forwarding form of a compiled chain, named by the id of its ssl.
func (f forwarding) chain(id string, c *listenerv3.FilterChain) *listenerv3.FilterChain {
	context := shortened(c.GetTransportSocket().GetTypedConfig())
	out := &listenerv3.FilterChain{
		Name:            id,
		Filters:         f.open,
		TransportSocket: &corev3.TransportSocket{Name: "t", ConfigType: &corev3.TransportSocket_TypedConfig{TypedConfig: context}},
	}
	if verifiesClients(c) {
		out.Filters, out.TransportSocketConnectTimeout = f.verifying, durationpb.New(handshakeTimeout)
		out.TransportSocket.Name = c.GetTransportSocket().GetName() // see socketOf
	}
	return out
}

// receivingHandshake returns the filters of a listener's internal one, which rely on the forwarded state.
func receivingHandshake(listener string, filters []*listenerv3.Filter) ([]*listenerv3.Filter, error) {
	filters, err := editFilter(filters, &setfilterstatev3.Config{}, func(state *setfilterstatev3.Config) error {
		state.OnNewConnection = slices.DeleteFunc(state.OnNewConnection, func(v *filterstatev3.FilterStateValue) bool {
			return v.GetObjectKey() == FilterChainKey || (v.GetObjectKey() == ListenerKey && listener != ListenerHTTPS)
		})
		return nil
	})
	if err != nil {
		return nil, err
	}
	return editFilter(filters, &hcmv3.HttpConnectionManager{}, describeClient)
}

// ReceivesHandshakes reports whether a listener is an internal one of [SharedForEnvoy] that serves chains with a client CA.
func ReceivesHandshakes(name string, listener []byte) bool {
	return strings.HasPrefix(name, wire.InternalTLS) && bytes.Contains(listener, []byte(hideHandshake))
}

// describeClient writes the headers of client-cert-auth. Its routes take them from the connection, which leaves them as they are
// here, because an empty value does nothing. So one route serves both kinds of chain. A last filter removes the headers for all other routes.
func describeClient(m *hcmv3.HttpConnectionManager) error {
	removal := &headermutationv3.HeaderMutation{Mutations: &headermutationv3.Mutations{
		RequestMutations: []*mutationrulesv3.HeaderMutation{removeHeader(wire.PeerCertHeader), removeHeader(wire.SNIHeader)},
	}}
	router := len(m.GetHttpFilters()) - 1
	m.HttpFilters = slices.Insert(m.HttpFilters, max(router, 0), &hcmv3.HttpFilter{Name: hideHandshake, ConfigType: &hcmv3.HttpFilter_TypedConfig{TypedConfig: packed(removal)}})
	return appendEarly(m,
		setHeader(wire.PeerCertHeader, "%FILTER_STATE("+peerCertKey+":PLAIN)%"),
		setHeader(wire.SNIHeader, "%FILTER_STATE("+sniKey+":PLAIN)%"),
	)
}

func internalClusterOf(listener string) string {
	return wire.InternalClusterPrefix + strings.TrimPrefix(listener, streamPrefix)
}

// needsInternalCluster reports whether a compiled listener has chains that forward through another cluster than that of the bootstrap.
// It does not depend on the number of ssls, because a handshake that began beside other ssls can end after their removal.
func needsInternalCluster(l *listenerv3.Listener) bool {
	all := l.GetMetadata().GetFilterMetadata()[compactMetadata].GetFields()[allShare].GetBoolValue()
	return all && (l.GetName() != ListenerHTTPS || slices.ContainsFunc(l.GetFilterChains(), verifiesClients))
}

// internalCluster leads to the internal listener of a listener. Unlike the bootstrap's cluster it carries filter state.
// It has the statistics of that cluster, by which an agent counts the forwarded connections.
func internalCluster(listener string) Resource {
	socket := func(name string, config proto.Message) *corev3.TransportSocket {
		return &corev3.TransportSocket{Name: name, ConfigType: &corev3.TransportSocket_TypedConfig{TypedConfig: packed(config)}}
	}
	name, unlimited := internalClusterOf(listener), wrapperspb.UInt32(math.MaxUint32) // the overload manager limits connections
	address := &corev3.Address{Address: &corev3.Address_EnvoyInternalAddress{EnvoyInternalAddress: &corev3.EnvoyInternalAddress{
		AddressNameSpecifier: &corev3.EnvoyInternalAddress_ServerListenerName{ServerListenerName: InternalListenerOf(listener)},
	}}}
	return Resource{Key: Key{wire.ClusterType, name}, Body: marshal(&clusterv3.Cluster{
		Name:                          name,
		AltStatName:                   wire.InternalTLSCluster,
		ConnectTimeout:                durationpb.New(time.Minute),
		PerConnectionBufferLimitBytes: wrapperspb.UInt32(forwardedBuffer),
		CircuitBreakers: &clusterv3.CircuitBreakers{Thresholds: []*clusterv3.CircuitBreakers_Thresholds{{
			MaxConnections: unlimited, MaxPendingRequests: unlimited, MaxRequests: unlimited,
		}}},
		LoadAssignment: &endpointv3.ClusterLoadAssignment{
			ClusterName: name,
			Endpoints: []*endpointv3.LocalityLbEndpoints{{LbEndpoints: []*endpointv3.LbEndpoint{{
				HostIdentifier: &endpointv3.LbEndpoint_Endpoint{Endpoint: &endpointv3.Endpoint{Address: address}},
			}}}},
		},
		TransportSocket: socket("proxy-protocol", &proxyprotocolv3.ProxyProtocolUpstreamTransport{
			Config: &corev3.ProxyProtocolConfig{Version: corev3.ProxyProtocolConfig_V2},
			TransportSocket: socket("internal", &internalupstreamv3.InternalUpstreamTransport{
				TransportSocket: socket("raw", &rawbufferv3.RawBuffer{}),
			}),
		}),
	})}
}
