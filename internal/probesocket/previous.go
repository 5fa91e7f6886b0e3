package probesocket

import (
	"encoding/base64"
	"fmt"
	"slices"
	"strings"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/release"
)

// A gateway of release 0.7 refuses transport_socket_matches. Like Envoy, it ignores the name of a transport socket, so the socket
// of probes travels there. Data planes of 0.7 then probe with the socket and the protocol of requests, as they did.
const _ = uint(8 - release.Current)

// Folded is part of every encoded cluster that [Unfold] changes.
const Folded = ";probes="

// Fold moves the socket of [Set] into the name of the cluster's own. A cluster without one stays as it is: 0.7 has no upstream
// whose probes alone use TLS.
func Fold(c *clusterv3.Cluster) {
	if c.GetTransportSocket() == nil {
		return
	}
	encoded, _ := proto.MarshalOptions{Deterministic: true}.Marshal(Of(c)) // the compiler's strings are valid UTF-8
	c.TransportSocket.Name += Folded + base64.StdEncoding.EncodeToString(encoded)
	c.TransportSocketMatches, c.HealthChecks[0].TransportSocketMatchCriteria = nil, nil
	setCodec(c, c.GetTransportSocket())
}

// Unfold reverses [Fold].
func Unfold(c *clusterv3.Cluster) error {
	name, text, folded := strings.Cut(c.GetTransportSocket().GetName(), Folded)
	if !folded {
		return nil
	}
	socket := &corev3.TransportSocket{}
	encoded, err := base64.StdEncoding.DecodeString(text)
	if err == nil {
		err = proto.Unmarshal(encoded, socket)
	}
	if err != nil {
		return fmt.Errorf("the transport socket of probes: %w", err)
	}
	c.TransportSocket.Name = name
	Set(c, socket)
	setCodec(c, socket)
	return nil
}

// setCodec gives a cluster's HTTP checks the protocol that a socket negotiates.
func setCodec(c *clusterv3.Cluster, socket *corev3.TransportSocket) {
	context, codec := &tlsv3.UpstreamTlsContext{}, typev3.CodecClientType_HTTP1
	if socket.GetTypedConfig().UnmarshalTo(context) == nil && slices.Contains(context.GetCommonTlsContext().GetAlpnProtocols(), "h2") {
		codec = typev3.CodecClientType_HTTP2
	}
	for _, check := range c.GetHealthChecks() {
		if http := check.GetHttpHealthCheck(); http != nil {
			http.CodecClientType = codec
		}
	}
}
