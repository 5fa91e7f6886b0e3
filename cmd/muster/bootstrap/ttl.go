package bootstrap

import (
	bootstrapv3 "github.com/envoyproxy/go-control-plane/envoy/config/bootstrap/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

	"github.com/musterhq/muster/internal/ttlguard"
)

// Linux's numbers of the socket options. The bootstrap may be written on another system.
const (
	ipTTL    = 2
	ipMinTTL = 21
)

// guardByTTL guards the admin port, and lets only the bootstrap's own clusters reach guarded ports.
// A cluster's bind configuration takes precedence over the cluster manager's, and Envoy ignores both
// for Unix sockets.
func guardByTTL(b *bootstrapv3.Bootstrap) {
	b.ClusterManager.UpstreamBindConfig = &corev3.BindConfig{SocketOptions: ipOption(ipTTL, ttlguard.Upstream)}
	for _, c := range b.GetStaticResources().GetClusters() {
		c.UpstreamBindConfig = &corev3.BindConfig{SocketOptions: ipOption(ipTTL, ttlguard.Min)}
	}
	if b.GetAdmin().GetAddress().GetPipe() == nil {
		b.Admin.SocketOptions = ipOption(ipMinTTL, ttlguard.Min)
	}
}

// ipOption returns a socket option of the level IPPROTO_IP, which is 0.
func ipOption(name, value int64) []*corev3.SocketOption {
	return []*corev3.SocketOption{{Name: name, Value: &corev3.SocketOption_IntValue{IntValue: value}}}
}
