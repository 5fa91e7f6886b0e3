package compile

import (
	"crypto/sha256"
	"encoding/hex"
	"net/netip"
	"slices"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	proxyprotocolv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/listener/proxy_protocol/v3"
	tlsinspectorv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/listener/tls_inspector/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/wire"
)

// httpListener is a listener without TLS.
func httpListener(object *musterv1.Listener, settings *musterv1.Settings, chain []plugin.ChainFilter, seen telemetry) *listenerv3.Listener {
	l := listener(object)
	l.ListenerFilters, l.Metadata = listenerFilters(settings), listenerMetadata(settings, seen)
	proxies := settings.GetTrustedProxies()
	filters := httpFilters(chain)
	chains := []*listenerv3.FilterChain{{Filters: networkFilters(object, filters, seen, nil)}}
	if proxies != nil {
		chains = append(chains, chainsForProxies(proxies, networkFilters(object, filters, seen, proxies), chains)...)
	}
	l.FilterChains = chains
	return l
}

// httpsListener is a listener with TLS and a filter chain for each offer, nil without one.
func httpsListener(object *musterv1.Listener, settings *musterv1.Settings, plugins []plugin.ChainFilter, seen telemetry, offers []offer) *listenerv3.Listener {
	httpFilters := httpsFilters(plugins)
	filters := networkFilters(object, httpFilters, seen, nil)
	var chains []*listenerv3.FilterChain
	for _, o := range offers {
		c := chainOf(o.ssl, o.names)
		c.Filters = filters
		chains = append(chains, c)
	}
	if len(chains) == 0 {
		return nil
	}
	l := listener(object)
	l.ListenerFilters = append(listenerFilters(settings), listenerFilter("envoy.filters.listener.tls_inspector", &tlsinspectorv3.TlsInspector{}))
	l.FilterChains, l.Metadata = chains, listenerMetadata(settings, seen)
	compact(object, l, offers)
	if proxies := settings.GetTrustedProxies(); proxies != nil {
		l.FilterChains = append(l.FilterChains, chainsForProxies(proxies, networkFilters(object, httpFilters, seen, proxies), l.FilterChains)...)
	}
	return l
}

// listenerMetadata is nil for none. It has a digest of the trusted proxies, so that a change of them
// makes Envoy drain all filter chains. Otherwise the open connections of a new proxy would stay in the
// chain for clients.
func listenerMetadata(settings *musterv1.Settings, seen telemetry) *corev3.Metadata {
	m := seen.metadata()
	if proxies := settings.GetTrustedProxies(); proxies != nil {
		m = withMetadata(m, "muster.proxies", digestOf(proxies))
	}
	if settings.GetProxyProtocol() {
		m = withMetadata(m, wire.ProxyPeers, proxyPeers(settings))
	}
	return m
}

// withMetadata sets an entry of m, which may be nil.
func withMetadata(m *corev3.Metadata, key string, value *structpb.Struct) *corev3.Metadata {
	if m == nil {
		m = &corev3.Metadata{FilterMetadata: map[string]*structpb.Struct{}}
	}
	m.FilterMetadata[key] = value
	return m
}

func digestOf(m proto.Message) *structpb.Struct {
	return &structpb.Struct{Fields: map[string]*structpb.Value{"digest": structpb.NewStringValue(shortDigest(m))}}
}

func shortDigest(m proto.Message) string {
	digest := sha256.Sum256(marshal(m))
	return hex.EncodeToString(digest[:8])
}

// offered reports whether a listener offers the certificates of an ssl.
func offered(l *musterv1.Listener, ssl string) bool {
	return len(l.GetSslIds()) == 0 || slices.Contains(l.GetSslIds(), ssl)
}

// listenerFilters read the beginning of a connection, before TLS.
func listenerFilters(settings *musterv1.Settings) []*listenerv3.ListenerFilter {
	if !settings.GetProxyProtocol() {
		return nil
	}
	return []*listenerv3.ListenerFilter{listenerFilter("envoy.filters.listener.proxy_protocol", &proxyprotocolv3.ProxyProtocol{})}
}

func listenerFilter(name string, config proto.Message) *listenerv3.ListenerFilter {
	return &listenerv3.ListenerFilter{Name: name, ConfigType: &listenerv3.ListenerFilter_TypedConfig{TypedConfig: packed(config)}}
}

// chainsForProxies returns copies of the chains for connections from proxies, with filters
// that trust them.
func chainsForProxies(proxies *musterv1.TrustedProxies, filters []*listenerv3.Filter, chains []*listenerv3.FilterChain) []*listenerv3.FilterChain {
	from := sourceRanges(proxies.GetAddresses())
	out := make([]*listenerv3.FilterChain, len(chains))
	for i, c := range chains {
		out[i] = &listenerv3.FilterChain{
			Name: c.GetName(), TransportSocket: c.GetTransportSocket(), Filters: filters,
			FilterChainMatch: &listenerv3.FilterChainMatch{ServerNames: c.GetFilterChainMatch().GetServerNames(), SourcePrefixRanges: from},
		}
		if sharesFilters(c) {
			out[i].Filters = c.GetFilters()
		}
	}
	return out
}

// sourceRanges converts addresses and ranges for filter chains, without duplicates. /0
// becomes two halves, since Envoy ignores it.
func sourceRanges(addresses []string) []*corev3.CidrRange {
	var out []*corev3.CidrRange
	seen := map[netip.Prefix]bool{}
	add := func(p netip.Prefix) {
		if !seen[p] {
			seen[p] = true
			out = append(out, &corev3.CidrRange{AddressPrefix: p.Addr().String(), PrefixLen: wrapperspb.UInt32(uint32(p.Bits()))})
		}
	}
	for _, address := range addresses {
		p, err := plugin.ParseRange(address)
		switch {
		case err != nil: // refused before
		case p.Bits() > 0:
			add(p)
		case p.Addr().Is4():
			add(netip.MustParsePrefix("0.0.0.0/1"))
			add(netip.MustParsePrefix("128.0.0.0/1"))
		default:
			add(netip.MustParsePrefix("::/1"))
			add(netip.MustParsePrefix("8000::/1"))
		}
	}
	return out
}
