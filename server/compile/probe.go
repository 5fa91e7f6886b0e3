package compile

import (
	"slices"
	"strings"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	rawbufferv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/raw_buffer/v3"
	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/probesocket"
	"github.com/musterhq/muster/resource"
)

// probeSocket gives the active check a transport socket of its own, unless that of requests is right for it.
func (u *upstream) probeSocket(cluster *clusterv3.Cluster) {
	if len(cluster.GetHealthChecks()) == 0 {
		return
	}
	var socket *corev3.TransportSocket
	if probe := resource.ProbeOf(u.Upstream); probe.TLS {
		socket = socketWith(u.probeTLS(probe))
	}
	if proto.Equal(socket, cluster.GetTransportSocket()) {
		return
	}
	if socket == nil {
		socket = plainSocket()
	}
	probesocket.Set(cluster, socket)
	probesocket.Fold(cluster)
}

func plainSocket() *corev3.TransportSocket {
	return &corev3.TransportSocket{
		Name: "envoy.transport_sockets.raw_buffer", ConfigType: &corev3.TransportSocket_TypedConfig{TypedConfig: packed(&rawbufferv3.RawBuffer{})},
	}
}

// probeTLS returns the TLS settings of probes. They accept the certificates that requests accept, and those for their own server name.
func (u *upstream) probeTLS(probe resource.Probe) *tlsv3.UpstreamTlsContext {
	context := u.tlsContext(probe.HTTP2)
	context.Sni = u.probeName()
	context.AutoHostSni = context.GetSni() == "" && len(u.nodeNames()) > 0
	if resource.ProbeVerifies(u.Upstream) {
		names := u.acceptedNames()
		anyName := len(names) == 0 && resource.UsesTLS(u.Upstream) // each request's Host decides
		if sni := context.GetSni(); sni != "" && !anyName && len(u.GetTls().GetSubjectAltNames()) == 0 && !slices.Contains(names, sni) {
			names = append(names, sni)
		}
		u.trust(context, names)
	}
	return context
}

// probeName returns the SNI of all probes. It is empty if each node has its own name, or if the configuration has none.
func (u *upstream) probeName() string {
	candidates := []string{u.GetChecks().GetActive().GetHost(), u.GetTls().GetSni(), u.rewrittenHost()}
	switch names := u.nodeNames(); {
	case len(names) == 1 && u.GetPassHost() == "node":
		candidates = append(candidates, names[0])
	case len(names) == 0 && u.sendsHost(): // requests have one of these
		candidates = append(candidates, u.hosts...)
	}
	for _, name := range candidates {
		if resource.IsDNSName(name) && !strings.HasPrefix(name, "*") {
			return name
		}
	}
	return ""
}
