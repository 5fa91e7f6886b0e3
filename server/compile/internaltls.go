package compile

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	mutationrulesv3 "github.com/envoyproxy/go-control-plane/envoy/config/common/mutation_rules/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	proxyprotocolv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/listener/proxy_protocol/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	setfilterstatev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/set_filter_state/v3"
	earlyheadersv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/http/early_header_mutation/header_mutation/v3"
	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/wire"
)

// This file converts listeners in the compact form for Envoys. With an internal listener, the chains only end TLS
// and forward their connections to its connection manager.

// HTTPSForEnvoy converts a listener with TLS for an Envoy that cannot use [SharedForEnvoy]: every certificate gets its own
// connection manager. A listener that is not in the compact form is returned unchanged.
func HTTPSForEnvoy(base []byte) ([]byte, error) {
	l, _, err := decodeCompact(base)
	if l == nil {
		return base, err
	}
	expand(l)
	return marshal(l), nil
}

// SharedForEnvoy converts a listener with TLS for an Envoy from 1.40 whose bootstrap has [wire.InternalTLSCluster].
// All its certificates share the connection manager of the listener that is returned as internal. In an old cache, which lacks
// allShare, those with a client CA keep their own.
func SharedForEnvoy(base []byte) (outer, internal []byte, err error) {
	l, all, err := decodeCompact(base)
	if l == nil {
		return base, nil, err
	}
	return forwarder{listener: l.GetName(), all: all}.split(l)
}

// InternalListenerOf returns the name of the internal listener that a listener can have, and "" if it can have none.
func InternalListenerOf(listener string) string {
	if listener == ListenerHTTPS {
		return wire.InternalTLS
	}
	if place, found := strings.CutPrefix(listener, streamPrefix); found {
		return wire.InternalTLSPrefix + place
	}
	return ""
}

// forwarder divides a listener into one that ends TLS and an internal one that serves HTTP.
type forwarder struct {
	listener string
	// all is set if chains with a client CA are forwarded too.
	all bool
}

func (f forwarder) forwards(c *listenerv3.FilterChain) bool { return f.all || !verifiesClients(c) }

func (f forwarder) split(l *listenerv3.Listener) (outer, internal []byte, err error) {
	chains := l.GetFilterChains()
	l.FilterChains = nil
	several := f.hasSeveral(chains)
	// A group can have hundreds of other listeners with one ssl each, which would all have a second connection manager.
	if several || f.listener == ListenerHTTPS {
		if internal, err = f.internalListener(l, chains); err != nil {
			return nil, nil, fmt.Errorf("compile: listener: %w", err)
		}
	}
	if l.FilterChains, l.FilterChainMatcher, err = f.terminating(chains, several); err != nil {
		return nil, nil, fmt.Errorf("compile: listener: %w", err)
	}
	return marshal(l), internal, nil
}

// hasSeveral reports whether more than one ssl can use the internal listener.
func (f forwarder) hasSeveral(chains []*listenerv3.FilterChain) bool {
	otherKind := func(c *listenerv3.FilterChain) bool { return verifiesClients(c) != verifiesClients(chains[0]) }
	return slices.ContainsFunc(chains, sharesFilters) || (f.all && slices.ContainsFunc(chains, otherKind))
}

// internalListener returns the listener that serves HTTP for the outer one, nil if no chain can use it.
func (f forwarder) internalListener(outer *listenerv3.Listener, chains []*listenerv3.FilterChain) ([]byte, error) {
	l := &listenerv3.Listener{
		Name:              InternalListenerOf(f.listener),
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
		if !f.forwards(c) || sharesFilters(c) || seen[len(proxies) > 0] {
			continue
		}
		seen[len(proxies) > 0] = true
		filters, err := editFilter(c.GetFilters(), &hcmv3.HttpConnectionManager{}, assumeHTTPS)
		if err == nil && f.all {
			filters, err = receivingHandshake(f.listener, filters)
		}
		if err != nil {
			return nil, err
		}
		l.FilterChains = append(l.FilterChains, &listenerv3.FilterChain{Filters: filters, FilterChainMatch: &listenerv3.FilterChainMatch{SourcePrefixRanges: proxies}})
	}
	if len(l.FilterChains) == 0 {
		return nil, nil
	}
	return marshal(l), nil
}

// assumeHTTPS sets the scheme where Envoy would take it from the connection, which has no TLS here.
func assumeHTTPS(m *hcmv3.HttpConnectionManager) error {
	return appendEarly(m, addHeader(forwardedProto, ListenerHTTPS))
}

// appendEarly adds to the mutations that precede routing.
func appendEarly(m *hcmv3.HttpConnectionManager, mutations ...*mutationrulesv3.HeaderMutation) error {
	return editEarly(m, func(early *earlyheadersv3.HeaderMutation) { early.Mutations = append(early.Mutations, mutations...) })
}

func editEarly(m *hcmv3.HttpConnectionManager, edit func(*earlyheadersv3.HeaderMutation)) error {
	for _, e := range m.GetEarlyHeaderMutationExtensions() {
		early := &earlyheadersv3.HeaderMutation{}
		if err := e.GetTypedConfig().UnmarshalTo(early); err != nil {
			return err
		}
		edit(early)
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

// terminating returns the chains of the outer listener and the matcher that selects them.
//
// Unless there are several that can be forwarded, an ssl is served by a chain with its own connection manager, which
// costs less per request. The oldest ssl always has both kinds of chain, and only the matcher
// changes with the number of ssls, which drains nothing.
func (f forwarder) terminating(chains []*listenerv3.FilterChain, several bool) ([]*listenerv3.FilterChain, *chainMatcher, error) {
	if len(chains) == 0 {
		return nil, nil, errors.New("it has no filter chain")
	}
	listenerID, err := listenerIDOf(chains[0])
	if err != nil {
		return nil, nil, err
	}
	forwarding := forwardingOf(f.listener, listenerID)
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
			if f.forwards(c) {
				add(forwarding.chain(id, c))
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
