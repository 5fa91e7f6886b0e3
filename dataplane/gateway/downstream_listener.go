package gateway

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	proxyprotocolv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/listener/proxy_protocol/v3"
	tlsinspectorv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/listener/tls_inspector/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	setfilterstatev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/set_filter_state/v3"
	headermutationv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/http/early_header_mutation/header_mutation/v3"
	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/wire"
)

// The listeners that the gateway has.
const (
	listenerHTTP  = "http"
	listenerHTTPS = "https"
)

// listenerConfig is a compiled Listener. It is immutable.
type listenerConfig struct {
	name          string
	socket        *corev3.SocketAddress
	encrypted     bool
	proxyProtocol bool // each connection begins with a header of the PROXY protocol
	// proxyPeers may send that header; nil is everybody.
	proxyPeers []netip.Prefix
	chainSet
	// Connections from these addresses have filter chains of their own.
	proxies     []netip.Prefix
	fromProxies chainSet
	// sampling says which requests of routes that do not say so are traced, nil for none.
	sampling *structpb.Struct
}

// chainSet are filter chains by server name.
type chainSet struct {
	exact    map[string]*filterChain // by SNI
	wildcard map[string]*filterChain // by the suffix behind `*`, with its dot
	fallback *filterChain            // for any other SNI; nil closes the connection
}

// filterChain is a compiled FilterChain with its connection manager.
type filterChain struct {
	name      string
	tls       *downstreamTLS    // nil for plaintext
	stateKeys []string          // filter state keys that hold the peer's address
	nameKeys  []string          // filter state keys that hold the chain's name
	state     map[string]string // further filter state, by key
	filters   []chainFilter
	index     filterIndex
	router    *router

	routeConfigName string

	stripPort, stripDot                          bool
	normalizePath, unescapeSlashes, mergeSlashes bool
	http10                                       bool
	http10Host                                   string // of HTTP/1.0 requests without one
	useRemoteAddress, skipForwardedFor           bool
	trustedHops                                  int // the client's place in X-Forwarded-For, from the end; 0 is the connection's peer
	generateRequestID                            bool
	early                                        mutations
	upgrades                                     map[string]bool // enabled, by lower-case type; a route's own come first
	notFound                                     string          // the body of a 404 for a missing cluster
	denials                                      []denial
	brokenStatus                                 int    // of wire.BreakerExpression, 0 without that mapper
	stalePage                                    string // of openid.StaleExpression, empty without that mapper
	logs                                         []accessLog
	tracer                                       *tracer // nil for none
	texts                                        bool    // replies have the texts of refusals that the route has
	streamIdle                                   time.Duration
}

// downstreamTLS is a compiled DownstreamTlsContext.
type downstreamTLS struct {
	common  *commonTLS
	require bool // a client certificate
	cached  atomic.Pointer[tlsConfigAt]
}

// tlsConfigAt is a tls.Config made of a table's secrets.
type tlsConfigAt struct {
	secrets []*secret
	config  *tls.Config
}

// Envoy's default for stream_idle_timeout.
const defaultStreamIdle = 5 * time.Minute

func (f *filterChain) filterNamed(name string) httpFilter {
	if f == nil {
		return nil
	}
	for _, cf := range f.filters {
		if cf.name == name {
			return cf.filter
		}
	}
	return nil
}

// admitsProxy reports whether a peer may send the header of the PROXY protocol.
func (l *listenerConfig) admitsProxy(peer net.Addr) bool {
	addr, _ := netip.ParseAddrPort(peer.String()) // the zero address is in no range
	return l.proxyPeers == nil || slices.ContainsFunc(l.proxyPeers, func(p netip.Prefix) bool { return p.Contains(addr.Addr().Unmap().WithZone("")) })
}

func (g *Gateway) decodeListener(body *anypb.Any, previous *listenerConfig) (*listenerConfig, error) {
	m := &listenerv3.Listener{}
	if err := g.checker.decode(body, m); err != nil {
		return nil, err
	}
	if m.GetName() != listenerHTTP && m.GetName() != listenerHTTPS && !strings.HasPrefix(m.GetName(), streamPrefix) {
		return nil, fmt.Errorf("a listener of this name is not supported; there are %q, %q and those with %s before the port", listenerHTTP, listenerHTTPS, streamPrefix)
	}
	l := &listenerConfig{name: m.GetName(), socket: m.GetAddress().GetSocketAddress(), chainSet: newChainSet(), fromProxies: newChainSet()}
	l.sampling = m.GetMetadata().GetFilterMetadata()[wire.TraceMetadata]
	l.encrypted = l.name == listenerHTTPS || l.name != listenerHTTP && len(m.GetFilterChains()) > 0 && m.GetFilterChains()[0].GetTransportSocket() != nil
	for _, lf := range m.GetListenerFilters() {
		switch config := lf.GetTypedConfig(); {
		case config.MessageIs((*tlsinspectorv3.TlsInspector)(nil)):
		case config.MessageIs((*proxyprotocolv3.ProxyProtocol)(nil)):
			l.proxyProtocol = true
		default:
			return nil, fmt.Errorf("listener filter %q is not supported", lf.GetName())
		}
	}
	if peers := m.GetMetadata().GetFilterMetadata()[wire.ProxyPeers]; peers != nil {
		l.proxyPeers = wire.ParseProxyPeers(peers)
	}
	built := map[string]*filterChain{} // equal filters are compiled once
	before := previous.anyChain()
	var chain *filterChain
	for i, fc := range m.GetFilterChains() {
		var err error
		if f := fc.GetFilters(); len(f) == 1 && isShared(f[0]) && chain != nil {
			chain, err = chain.withSocketOf(fc)
		} else {
			chain, err = g.newFilterChain(fc, before, built)
		}
		if err == nil {
			err = l.add(fc.GetFilterChainMatch(), chain)
		}
		if err != nil {
			return nil, fmt.Errorf("filter_chains[%d] %q: %w", i, fc.GetName(), err)
		}
	}
	return l, l.validate()
}

// isShared reports whether a filter stands for those of the chain before.
func isShared(f *listenerv3.Filter) bool {
	return f.GetName() == wire.SharedFilters || f.GetName() == wire.SharedManager
}

func (l *listenerConfig) validate() error {
	for _, c := range l.chains() {
		if (c.tls != nil) != l.encrypted {
			return fmt.Errorf("listener %q mixes plaintext and TLS", l.name)
		}
	}
	return nil
}

func (l *listenerConfig) chains() []*filterChain {
	var out []*filterChain
	for _, set := range []*chainSet{&l.chainSet, &l.fromProxies} {
		out = slices.AppendSeq(out, maps.Values(set.exact))
		out = slices.AppendSeq(out, maps.Values(set.wildcard))
		if set.fallback != nil {
			out = append(out, set.fallback)
		}
	}
	return out
}

// anyChain returns one of the chains, which all have the same filters.
func (l *listenerConfig) anyChain() *filterChain {
	if l == nil {
		return nil
	}
	if chains := l.chains(); len(chains) > 0 {
		return chains[0]
	}
	return nil
}

// add adds a chain by its match.
func (l *listenerConfig) add(match *listenerv3.FilterChainMatch, chain *filterChain) error {
	if len(match.GetPrefixRanges()) > 0 {
		return errors.New("prefix_ranges are supported for streams only")
	}
	if len(match.GetSourcePrefixRanges()) == 0 {
		return l.chainSet.add(match.GetServerNames(), chain)
	}
	from, err := newPrefixes(match.GetSourcePrefixRanges())
	if err != nil {
		return fmt.Errorf("source_prefix_ranges: %w", err)
	}
	if l.proxies != nil && !slices.Equal(l.proxies, from) {
		return errors.New("source_prefix_ranges that differ from another filter chain's are not supported")
	}
	l.proxies = from
	return l.fromProxies.add(match.GetServerNames(), chain)
}

// from returns the chains for connections from an address.
func (l *listenerConfig) from(peer netip.Addr) *chainSet {
	if anyContains(l.proxies, peer) {
		return &l.fromProxies
	}
	return &l.chainSet
}

func newChainSet() chainSet {
	return chainSet{exact: map[string]*filterChain{}, wildcard: map[string]*filterChain{}}
}

func (l *chainSet) add(names []string, chain *filterChain) error {
	if len(names) == 0 {
		if l.fallback != nil {
			return errors.New("another filter chain matches the same connections")
		}
		l.fallback = chain
		return nil
	}
	for _, name := range names {
		where, key := l.exact, strings.ToLower(name)
		if strings.HasPrefix(key, "*.") {
			where, key = l.wildcard, key[1:]
		} else if strings.Contains(key, "*") {
			return fmt.Errorf("server name %q is invalid", name)
		}
		if where[key] != nil {
			return fmt.Errorf("server name %q is also in another filter chain", name)
		}
		where[key] = chain
	}
	return nil
}

// find returns the chain for an SNI: exactly, then by the longest wildcard.
func (l *chainSet) find(sni string) *filterChain {
	sni = strings.ToLower(sni)
	if c, ok := l.exact[sni]; ok {
		return c
	}
	for rest := sni; ; {
		dot := strings.IndexByte(rest, '.')
		if dot < 0 {
			return l.fallback
		}
		if c, ok := l.wildcard[rest[dot:]]; ok {
			return c
		}
		rest = rest[dot+1:]
	}
}

func (g *Gateway) newFilterChain(m *listenerv3.FilterChain, previous *filterChain, built map[string]*filterChain) (*filterChain, error) {
	key := fingerprintOf(&listenerv3.FilterChain{Filters: m.GetFilters()})
	shared, ok := built[key]
	if !ok {
		var err error
		if shared, err = g.newNetworkFilters(m.GetFilters(), previous); err != nil {
			return nil, err
		}
		built[key] = shared
	}
	return shared.withSocketOf(m)
}

// withSocketOf returns a copy of the chain with the name and TLS of another.
func (f *filterChain) withSocketOf(m *listenerv3.FilterChain) (*filterChain, error) {
	chain := *f
	chain.name = m.GetName()
	var err error
	chain.tls, err = newDownstreamTLS(m.GetTransportSocket())
	return &chain, err
}

// newDownstreamTLS returns nil for plaintext.
func newDownstreamTLS(m *corev3.TransportSocket) (*downstreamTLS, error) {
	if m == nil {
		return nil, nil
	}
	d := &tlsv3.DownstreamTlsContext{}
	if err := m.GetTypedConfig().UnmarshalTo(d); err != nil {
		return nil, fmt.Errorf("transport_socket: %w", err)
	}
	common, err := newCommonTLS(d.GetCommonTlsContext())
	if err != nil {
		return nil, fmt.Errorf("transport_socket: %w", err)
	}
	return &downstreamTLS{common: common, require: d.GetRequireClientCertificate().GetValue()}, nil
}

func (g *Gateway) newNetworkFilters(list []*listenerv3.Filter, previous *filterChain) (*filterChain, error) {
	c := &filterChain{}
	for i, f := range list {
		m, err := f.GetTypedConfig().UnmarshalNew()
		if err != nil {
			return nil, fmt.Errorf("filter %q: %w", f.GetName(), err)
		}
		switch m := m.(type) {
		case *setfilterstatev3.Config:
			err = c.setFilterState(m)
		case *hcmv3.HttpConnectionManager:
			if i != len(list)-1 {
				err = errors.New("it has to be the last filter")
				break
			}
			err = g.setConnectionManager(c, m, previous)
		default:
			err = fmt.Errorf("%s is not supported", f.GetTypedConfig().MessageName())
		}
		if err != nil {
			return nil, fmt.Errorf("filter %q: %w", f.GetName(), err)
		}
	}
	if c.router == nil {
		return nil, errors.New("it has no HTTP connection manager")
	}
	return c, nil
}

// setFilterState supports the values that the compiler writes: the peer's address, the chain's
// name, the scheme and texts.
func (c *filterChain) setFilterState(m *setfilterstatev3.Config) error {
	for _, v := range m.GetOnNewConnection() {
		text := v.GetFormatString().GetTextFormatSource().GetInlineString()
		if v.GetFactoryKey() == "envoy.string" && !strings.Contains(text, "%") {
			if c.state == nil {
				c.state = map[string]string{}
			}
			c.state[v.GetObjectKey()] = text
			continue
		}
		switch v.GetFactoryKey() + " " + text {
		case "envoy.network.ip %DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT%":
			c.stateKeys = append(c.stateKeys, v.GetObjectKey())
		case "envoy.string %FILTER_CHAIN_NAME%":
			c.nameKeys = append(c.nameKeys, v.GetObjectKey())
		case "envoy.string " + fmt.Sprintf(wire.SchemeExpression, "http"), "envoy.string " + fmt.Sprintf(wire.SchemeExpression, "https"):
			// wire.SchemeFormat needs no state here.
		default:
			return fmt.Errorf("on_new_connection %q: only the remote address as envoy.network.ip and the filter chain's name as envoy.string are supported", v.GetObjectKey())
		}
	}
	return nil
}

// textState returns the string that set_filter_state wrote under a key.
func (c *filterChain) textState(key string) (string, bool) {
	if text, ok := c.state[key]; ok {
		return text, true
	}
	return c.name, slices.Contains(c.nameKeys, key)
}

func (g *Gateway) setConnectionManager(c *filterChain, m *hcmv3.HttpConnectionManager, previous *filterChain) error {
	if m.GetServerHeaderTransformation() != hcmv3.HttpConnectionManager_PASS_THROUGH {
		return fmt.Errorf("server_header_transformation %s is not supported", m.GetServerHeaderTransformation())
	}
	switch m.GetPathWithEscapedSlashesAction() {
	case hcmv3.HttpConnectionManager_KEEP_UNCHANGED, hcmv3.HttpConnectionManager_IMPLEMENTATION_SPECIFIC_DEFAULT:
	case hcmv3.HttpConnectionManager_UNESCAPE_AND_FORWARD:
		c.unescapeSlashes = true
	default:
		return fmt.Errorf("path_with_escaped_slashes_action %s is not supported", m.GetPathWithEscapedSlashesAction())
	}
	c.stripPort, c.stripDot = m.GetStripAnyHostPort(), m.GetStripTrailingHostDot()
	c.http10, c.http10Host = m.GetHttpProtocolOptions().GetAcceptHttp_10(), m.GetHttpProtocolOptions().GetDefaultHostForHttp_10()
	c.normalizePath, c.mergeSlashes = m.GetNormalizePath().GetValue(), m.GetMergeSlashes()
	c.useRemoteAddress, c.skipForwardedFor = m.GetUseRemoteAddress().GetValue(), m.GetSkipXffAppend()
	c.trustedHops = int(m.GetXffNumTrustedHops())
	c.generateRequestID = m.GetGenerateRequestId() == nil || m.GetGenerateRequestId().GetValue()
	c.streamIdle = defaultStreamIdle
	if m.GetStreamIdleTimeout() != nil {
		c.streamIdle = m.GetStreamIdleTimeout().AsDuration()
	}
	for _, u := range m.GetUpgradeConfigs() {
		if c.upgrades == nil {
			c.upgrades = map[string]bool{}
		}
		c.upgrades[strings.ToLower(u.GetUpgradeType())] = u.GetEnabled() == nil || u.GetEnabled().GetValue()
	}
	for _, e := range m.GetEarlyHeaderMutationExtensions() {
		hm := &headermutationv3.HeaderMutation{}
		if err := e.GetTypedConfig().UnmarshalTo(hm); err != nil {
			return fmt.Errorf("early_header_mutation_extensions %q: %w", e.GetName(), err)
		}
		early, err := newMutations(hm.GetMutations())
		if err != nil {
			return fmt.Errorf("early_header_mutation_extensions %q: %w", e.GetName(), err)
		}
		c.early = append(c.early, early...)
	}
	var err error
	if err = c.setReplies(m.GetLocalReplyConfig()); err != nil {
		return fmt.Errorf("local_reply_config: %w", err)
	}
	if c.logs, err = g.newAccessLogs(m.GetAccessLog()); err != nil {
		return err
	}
	if c.tracer, err = g.newTracer(m.GetTracing()); err != nil {
		return fmt.Errorf("tracing: %w", err)
	}
	if c.filters, c.router, err = g.newHTTPFilters(m.GetHttpFilters(), previous); err != nil {
		return err
	}
	c.index = newFilterIndex(c.filters)
	return c.setRoutes(m)
}

func (c *filterChain) setRoutes(m *hcmv3.HttpConnectionManager) error {
	if m.GetRds().GetConfigSource().GetAds() == nil {
		return errors.New("only rds by ads is supported")
	}
	c.routeConfigName = m.GetRds().GetRouteConfigName()
	return nil
}

// configFor returns the TLS configuration of a chain with the secrets of a table.
func (d *downstreamTLS) configFor(t *table) (*tls.Config, error) {
	var secrets []*secret
	for _, name := range append([]string{d.common.validationSecret}, d.common.certificateSecrets...) {
		s, _ := t.secrets.Get([]byte(name)) // nil counts as a state too
		secrets = append(secrets, s)
	}
	if c := d.cached.Load(); c != nil && equalSecrets(c.secrets, secrets) {
		return c.config, nil
	}
	certificates, err := d.common.certificatesIn(t)
	if err != nil {
		return nil, err
	}
	validation, err := d.common.validationIn(t)
	if err != nil {
		return nil, err
	}
	if len(certificates) == 0 {
		return nil, errors.New("the filter chain has no certificate")
	}
	cfg := &tls.Config{
		MinVersion: d.common.minVersion, MaxVersion: d.common.maxVersion,
		Certificates: certificates, NextProtos: d.common.alpn, CipherSuites: cipherSuites(),
	}
	if len(certificates) > 1 {
		cfg.GetCertificate = byServerName(certificates)
	}
	if len(d.common.certificateSecrets) > 0 {
		secrets[len(secrets)-1].tickets.protect(cfg)
	}
	if validation != nil || d.require {
		cfg.ClientAuth = tls.RequestClientCert
		if d.require {
			cfg.ClientAuth = tls.RequireAnyClientCert
		}
		cfg.VerifyConnection = func(cs tls.ConnectionState) error {
			if len(cs.PeerCertificates) == 0 && !d.require {
				return nil
			}
			return validation.verify(cs.PeerCertificates, x509.ExtKeyUsageClientAuth)
		}
	}
	d.cached.Store(&tlsConfigAt{secrets: secrets, config: cfg})
	return cfg, nil
}

// stillTrusts reports whether the certificates of an open connection, which last accepted, meet the current
// demand. It also returns the current validation. d may be nil.
func (d *downstreamTLS) stillTrusts(t *table, peer []*x509.Certificate, last *validation) (*validation, bool) {
	if d == nil || !d.require {
		return last, true
	}
	current, err := d.common.validationIn(t)
	return current, err == nil && len(peer) > 0 && (current == last || current.verify(peer, x509.ExtKeyUsageClientAuth) == nil)
}

func equalSecrets(a, b []*secret) bool {
	if len(a) != len(b) {
		return false
	}
	for i := range a {
		if a[i] != b[i] {
			return false
		}
	}
	return true
}
