package bootstrap

import (
	"fmt"
	"time"

	bootstrapv3 "github.com/envoyproxy/go-control-plane/envoy/config/bootstrap/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	caresv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/network/dns_resolver/cares/v3"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// boundDNS configures the resolver of all clusters that have none of their own, as muster's do.
//
// Envoy listens only after the first lookup of every cluster has ended, which takes minutes with its defaults
// while DNS is silent. It also reads resolv.conf only when it renews the resolver's channel.
func boundDNS(b *bootstrapv3.Bootstrap) error {
	config, err := anypb.New(&caresv3.CaresDnsResolverConfig{
		QueryTimeoutSeconds:   wrapperspb.UInt64(2),
		QueryTries:            wrapperspb.UInt32(2),
		MaxUdpChannelDuration: durationpb.New(30 * time.Second),
	})
	if err != nil {
		return fmt.Errorf("envoy bootstrap: %w", err)
	}
	b.TypedDnsResolverConfig = &corev3.TypedExtensionConfig{Name: "envoy.network.dns_resolver.cares", TypedConfig: config}
	return nil
}
