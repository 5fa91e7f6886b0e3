package compile

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	proxyprotocolv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/listener/proxy_protocol/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	setfilterstatev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/set_filter_state/v3"
	tcpproxyv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/tcp_proxy/v3"
	earlyheadersv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/http/early_header_mutation/header_mutation/v3"
	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/musterhq/muster/wire"
)

// Envoy builds every HTTP filter, with all API keys and counters, once for each filter chain. From
// level 4 the listener https is therefore compiled in a compact form, in which [wire.SharedFilters]
// replaces the filters of most chains. This file converts that form for Envoys.

// compactMetadata is the key of the listener metadata that marks the compact form.
const compactMetadata = "muster.compact"

// compact removes the filters from the chains that can share them. The chains of the oldest such
// ssl keep theirs and come first: a new ssl never takes that place. A chain that requires client
// certificates keeps its filters too, because they need the TLS connection.
func compact(chains []*listenerv3.FilterChain, offers []offer) []*listenerv3.FilterChain {
	shareable := slices.DeleteFunc(slices.Clone(offers), func(o offer) bool { return o.ssl.GetClient().GetCa() != "" })
	if len(shareable) == 0 {
		return chains
	}
	oldest := slices.MinFunc(shareable, func(a, b offer) int {
		return cmp.Or(cmp.Compare(a.created, b.created), cmp.Compare(a.ssl.GetId(), b.ssl.GetId()))
	})
	var first, rest []*listenerv3.FilterChain
	for i, c := range chains {
		if offers[i].ssl == oldest.ssl {
			first = append(first, c)
			continue
		}
		if c.GetName() == "" {
			c.Filters = []*listenerv3.Filter{{Name: wire.SharedFilters}}
		}
		rest = append(rest, c)
	}
	return append(first, rest...)
}

// sharesFilters reports whether a chain has the filters of the chain before it.
func sharesFilters(c *listenerv3.FilterChain) bool {
	return len(c.GetFilters()) == 1 && c.GetFilters()[0].GetName() == wire.SharedFilters
}

// SharesTLS reports whether requests to a compiled listener https pass the internal listener of an Envoy that has one.
func SharesTLS(https []byte) bool { return bytes.Contains(https, []byte(wire.SharedFilters)) }

// SharesTLS is the same for the group's listener https. c may be nil.
func (c *Compiled) SharesTLS() bool {
	if c == nil {
		return false
	}
	https := c.effective(Key{wire.ListenerType, ListenerHTTPS})
	return https != nil && SharesTLS(https.Body)
}

// FitsSeparateSSLs reports whether the listener https is small enough for Envoys that need a connection
// manager for each ssl.
func (c *Compiled) FitsSeparateSSLs() bool {
	https := c.effective(Key{wire.ListenerType, ListenerHTTPS})
	return https == nil || len(https.Body)+https.expansion <= maxListener
}

// HTTPSForEnvoy converts the listener https for an Envoy. If the Envoy's bootstrap has
// [wire.InternalTLSCluster], certificates share one connection manager in [wire.InternalTLS], which
// is returned as internal unless it is not needed. Otherwise each gets its own. A listener that is
// not in the compact form is returned unchanged.
func HTTPSForEnvoy(base []byte, hasInternal bool) (https, internal []byte, err error) {
	if !bytes.Contains(base, []byte(compactMetadata)) {
		return base, nil, nil
	}
	l := &listenerv3.Listener{}
	if err := proto.Unmarshal(base, l); err != nil {
		return nil, nil, fmt.Errorf("compile: listener: %w", err)
	}
	if l.GetMetadata().GetFilterMetadata()[compactMetadata] == nil {
		return base, nil, nil
	}
	if !hasInternal {
		return marshal(expanded(l)), nil, nil
	}
	chains := l.GetFilterChains()
	l.FilterChains = nil
	inner, err := internalListener(l, chains)
	if err == nil {
		l.FilterChains, l.FilterChainMatcher, err = terminating(chains)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("compile: listener: %w", err)
	}
	if inner != nil {
		internal = marshal(inner)
	}
	return marshal(l), internal, nil
}

// expanded gives every chain its filters. If the result is too large, it returns a listener that
// Envoy rejects by the name of a filter, so that Envoy keeps the last one and its status says why.
func expanded(l *listenerv3.Listener) *listenerv3.Listener {
	if proto.Size(l)+expansionOf(l) > maxListener {
		l.FilterChains = []*listenerv3.FilterChain{{Filters: []*listenerv3.Filter{{
			Name: "too many ssls for this Envoy's bootstrap: write it again with `muster bootstrap envoy`, without --separate-ssls; below an agent, use Envoy 1.40",
		}}}}
	}
	var filters []*listenerv3.Filter
	for _, c := range l.GetFilterChains() {
		if sharesFilters(c) {
			c.Filters = filters
		}
		filters = c.GetFilters()
	}
	return l
}

// expansionOf returns how many bytes the filters take that the chains of a listener share.
func expansionOf(l *listenerv3.Listener) (size int) {
	each := 0
	for _, c := range l.GetFilterChains() {
		if sharesFilters(c) {
			size += each
		} else {
			each = proto.Size(&listenerv3.FilterChain{Filters: c.GetFilters()})
		}
	}
	return size
}

// internalListener returns the listener that serves HTTP for the outer one, nil if no chain can use it.
func internalListener(outer *listenerv3.Listener, chains []*listenerv3.FilterChain) (*listenerv3.Listener, error) {
	l := &listenerv3.Listener{
		Name:              wire.InternalTLS,
		StatPrefix:        wire.InternalTLS,
		ListenerSpecifier: &listenerv3.Listener_InternalListener{InternalListener: &listenerv3.Listener_InternalListenerConfig{}},
		ListenerFilters:   []*listenerv3.ListenerFilter{listenerFilter("envoy.filters.listener.proxy_protocol", &proxyprotocolv3.ProxyProtocol{})},
	}
	// Only the connection manager can close connections gracefully, so it must drain whenever the
	// outer listener does.
	l.Metadata = withMetadata(proto.CloneOf(outer.GetMetadata()), compactMetadata, digestOf(outer))
	seen := map[bool]bool{} // by whether the chain is for proxies
	for _, c := range chains {
		proxies := c.GetFilterChainMatch().GetSourcePrefixRanges()
		if c.GetName() != "" || sharesFilters(c) || seen[len(proxies) > 0] {
			continue
		}
		seen[len(proxies) > 0] = true
		filters, err := editFilter(c.GetFilters(), &hcmv3.HttpConnectionManager{}, assumeHTTPS)
		if err != nil {
			return nil, err
		}
		l.FilterChains = append(l.FilterChains, &listenerv3.FilterChain{Filters: filters, FilterChainMatch: &listenerv3.FilterChainMatch{SourcePrefixRanges: proxies}})
	}
	if len(l.FilterChains) == 0 {
		return nil, nil
	}
	return l, nil
}

// assumeHTTPS sets the scheme where Envoy would take it from the connection, which has no TLS here.
func assumeHTTPS(m *hcmv3.HttpConnectionManager) error {
	for _, e := range m.GetEarlyHeaderMutationExtensions() {
		early := &earlyheadersv3.HeaderMutation{}
		if err := e.GetTypedConfig().UnmarshalTo(early); err != nil {
			return err
		}
		early.Mutations = append(early.Mutations, addHeader(forwardedProto, ListenerHTTPS))
		e.TypedConfig = packed(early)
	}
	return nil
}

// editFilter returns a copy of filters in which the configuration of config's type is edited.
func editFilter[M proto.Message](filters []*listenerv3.Filter, config M, edit func(M) error) ([]*listenerv3.Filter, error) {
	filters = slices.Clone(filters)
	for i, f := range filters {
		if !f.GetTypedConfig().MessageIs(config) {
			continue
		}
		if err := f.GetTypedConfig().UnmarshalTo(config); err != nil {
			return nil, err
		}
		if err := edit(config); err != nil {
			return nil, err
		}
		filters[i] = &listenerv3.Filter{Name: f.GetName(), ConfigType: &listenerv3.Filter_TypedConfig{TypedConfig: packed(config)}}
	}
	return filters, nil
}

// forwardedIdle closes a forwarded connection without traffic. Before Envoy 1.40 a close by the connection
// manager only half-closes it, and after a refused upload nothing else releases it and its buffers.
// It leaves room for the common timeout of one hour on WebSockets.
const forwardedIdle = 65 * time.Minute

// forwarding is a chain that only terminates TLS. Each change resends all of them, so names are short.
func forwarding(id string, socket *corev3.TransportSocket, proxy *anypb.Any) *listenerv3.FilterChain {
	return &listenerv3.FilterChain{
		Name:            id,
		Filters:         []*listenerv3.Filter{{Name: "t", ConfigType: &listenerv3.Filter_TypedConfig{TypedConfig: proxy}}},
		TransportSocket: &corev3.TransportSocket{Name: "t", ConfigType: &corev3.TransportSocket_TypedConfig{TypedConfig: shortened(socket.GetTypedConfig())}},
	}
}

// terminating returns the chains of the outer listener and the matcher that selects them.
//
// The only ssl without a client CA is served by a chain with its own connection manager, which
// costs less per request. The oldest ssl always has both kinds of chain, and only the matcher
// changes with the number of ssls, which drains nothing.
func terminating(chains []*listenerv3.FilterChain) ([]*listenerv3.FilterChain, *chainMatcher, error) {
	proxy := shortened(packed(&tcpproxyv3.TcpProxy{
		StatPrefix: wire.InternalTLSCluster, ClusterSpecifier: &tcpproxyv3.TcpProxy_Cluster{Cluster: wire.InternalTLSCluster}, IdleTimeout: durationpb.New(forwardedIdle),
	}))
	several := slices.ContainsFunc(chains, sharesFilters)
	var out []*listenerv3.FilterChain
	var proxies []*corev3.CidrRange
	var choices []chainChoice
	added := map[string]bool{} // the default certificate may have names too, and so two chains
	add := func(c *listenerv3.FilterChain) {
		if !added[c.GetName()] {
			added[c.GetName()], out = true, append(out, c)
		}
	}
	for _, c := range chains {
		id, err := sslOf(c)
		if err != nil {
			return nil, nil, err
		}
		// No id has a slash.
		direct := &listenerv3.FilterChain{Name: cmp.Or(c.GetName(), "direct/"+id), TransportSocket: c.GetTransportSocket()}
		if !sharesFilters(c) {
			if direct.Filters, err = editFilter(c.GetFilters(), &setfilterstatev3.Config{}, namedChain(c.GetName())); err != nil {
				return nil, nil, err
			}
		}
		if ranges := c.GetFilterChainMatch().GetSourcePrefixRanges(); len(ranges) > 0 {
			proxies = ranges
			direct.Name += proxiesSuffix
		} else {
			choice := chainChoice{names: c.GetFilterChainMatch().GetServerNames(), chain: direct.Name, direct: true}
			if c.GetName() == "" {
				add(forwarding(id, c.GetTransportSocket(), proxy))
				if several {
					choice.chain, choice.direct = id, false
				}
			}
			choices = append(choices, choice)
		}
		if len(direct.Filters) > 0 {
			add(direct)
		}
	}
	return out, byServerName(choices, proxies), nil
}

// namedChain writes a chain's name in the compiled listener into the filter state. With a matcher,
// names must be unique, so Envoy knows the chain by another.
func namedChain(name string) func(*setfilterstatev3.Config) error {
	return func(state *setfilterstatev3.Config) error {
		for i, v := range state.GetOnNewConnection() {
			if v.GetObjectKey() == FilterChainKey && name != "" {
				state.OnNewConnection[i] = stateValue(FilterChainKey, "envoy.string", strings.ReplaceAll(name, "%", "%%"))
			}
		}
		return nil
	}
}

// sslOf returns the id of a chain's ssl.
func sslOf(c *listenerv3.FilterChain) (string, error) {
	context := &tlsv3.DownstreamTlsContext{}
	if err := c.GetTransportSocket().GetTypedConfig().UnmarshalTo(context); err != nil {
		return "", err
	}
	secrets := context.GetCommonTlsContext().GetTlsCertificateSdsSecretConfigs()
	if len(secrets) == 0 {
		return "", fmt.Errorf("filter chain %q has no certificate", c.GetName())
	}
	return sslOfSecret(secrets[0].GetName()), nil
}
