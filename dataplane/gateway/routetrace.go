package gateway

import (
	"crypto/tls"
	"fmt"
	"iter"
	"net/http"
	"net/netip"
	"strings"
	"time"

	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/musterhq/muster/internal/routing"
	"github.com/musterhq/muster/wire"
)

// MatchRequest finds the routes of a request as a gateway would, for the server's TraceRequest. It runs
// no filter and does no I/O.
func MatchRequest(cfg routing.Config, req routing.Request) (routing.Match, error) {
	g := &Gateway{filterTypes: filterTypes(), now: time.Now, localAddress: "127.0.0.1"}
	g.checker = newChecker(g.filterTypes)
	l, err := g.routingListener(cfg.Listener)
	if err != nil {
		return routing.Match{}, fmt.Errorf("listener: %w", err)
	}
	x := tracedExchange(g, l, req)
	chain := l.from(x.peer.Addr()).find(req.ServerName)
	if chain == nil {
		return routing.Match{NoChain: true}, nil
	}
	m := routing.Match{ProxyProtocol: l.proxyProtocol}
	if chain.tls != nil && len(chain.tls.common.certificateSecrets) > 0 {
		m.Certificate, m.ClientCertificate = chain.tls.common.certificateSecrets[0], chain.tls.require
		chain.tls = nil // the handshake is taken to succeed
	}
	routes := &routev3.RouteConfiguration{}
	if err := proto.Unmarshal(cfg.RouteConfiguration, routes); err != nil {
		return m, fmt.Errorf("route configuration: %w", err)
	}
	x.table.routeConfigs[chain.routeConfigName] = &routeConfig{name: chain.routeConfigName, vhostHeader: headerName(routes.GetVhostHeader())}
	bad := x.refusal()
	switch h := x.in.Header; { // as in http1.FramedConn and handle
	case h["Content-Length"] != nil && h["Transfer-Encoding"] != nil:
		bad = badRequest
	case x.method == http.MethodConnect:
		bad = &reply{status: http.StatusNotFound}
	}
	if bad == nil {
		x.prepareHeaders()
		bad = (&listenerServer{name: l.name}).routeIn(x)
	}
	if bad != noRoute { // which is certain otherwise: the table has no virtual hosts
		m.Rejected = bad.status
		return m, nil
	}
	host, _ := splitPort(x.host)
	m.Host, m.Path = strings.ToLower(host), x.path
	m.Meets = func(conditions *routev3.RouteMatch) bool {
		match, err := newRouteMatch(conditions)
		return err == nil && match.matches(x)
	}
	if x.in.Header[slashesHeader] != nil && !x.admitReadings(func() slashesMark { return x.tracedMark(cfg.VirtualHosts) }) {
		m.AmbiguousSlashes = true
		return m, nil
	}
	m.Path = x.path // which admitReadings may have merged
	var vhost []byte
	if m.VirtualHost, vhost, err = findVirtualHost(cfg.VirtualHosts, x.vhostKey()); err != nil {
		return m, err
	}
	if m.Routes, err = x.matchingRoutes(vhost); err != nil {
		return m, fmt.Errorf("virtual host %s: %w", m.VirtualHost, err)
	}
	return m, nil
}

// tracedMark returns the mark of the request's route.
func (x *exchange) tracedMark(hosts func(string) iter.Seq2[string, []byte]) slashesMark {
	_, vhost, err := findVirtualHost(hosts, x.vhostKey())
	if err != nil {
		return slashesMark{}
	}
	routes, err := x.matchingRoutes(vhost)
	if err != nil || len(routes) == 0 {
		return slashesMark{}
	}
	return newSlashesMark(routes[0].GetName(), routes[0].GetMetadata().GetFilterMetadata()[wire.SlashesFilter])
}

// routingListener compiles a listener without its HTTP filters, logs and tracer, which start tasks, and without
// the formats of local replies, which are slow to compile and do not affect routing.
func (g *Gateway) routingListener(body []byte) (*listenerConfig, error) {
	m := &listenerv3.Listener{}
	if err := proto.Unmarshal(body, m); err != nil {
		return nil, err
	}
	reduced := map[string][]byte{} // thousands of chains may have the same manager
	for _, chain := range m.GetFilterChains() {
		for _, f := range chain.GetFilters() {
			config, manager := f.GetTypedConfig(), &hcmv3.HttpConnectionManager{}
			if !config.MessageIs(manager) {
				continue
			}
			if reduced[string(config.Value)] == nil {
				err := config.UnmarshalTo(manager)
				if err != nil {
					return nil, err
				}
				manager.AccessLog, manager.Tracing, manager.LocalReplyConfig = nil, nil, nil
				manager.HttpFilters = manager.HttpFilters[max(0, len(manager.HttpFilters)-1):] // the router
				if reduced[string(config.Value)], err = proto.Marshal(manager); err != nil {
					return nil, err
				}
			}
			config.Value = reduced[string(config.Value)]
		}
	}
	packed, err := anypb.New(m)
	if err != nil {
		return nil, err
	}
	return g.decodeListener(packed, nil)
}

func tracedExchange(g *Gateway, l *listenerConfig, req routing.Request) *exchange {
	peer := plainAddrPort(netip.AddrPortFrom(req.Client, 49152))
	x := &exchange{
		gw: g, conn: &clientConn{}, table: emptyTable(), started: g.now(), method: req.Method, host: req.Host, scheme: "http", peer: peer,
		local: netip.AddrPortFrom(netip.IPv4Unspecified(), uint16(l.socket.GetPortValue())),
		in: &http.Request{
			Method: req.Method, Host: req.Host, RequestURI: req.Target, RemoteAddr: peer.String(), Header: http.Header{},
			Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1,
		},
	}
	x.table.listeners[l.name] = l
	for _, h := range req.Headers {
		x.in.Header.Add(h[0], h[1])
	}
	if req.TLS {
		x.scheme, x.in.TLS = "https", &tls.ConnectionState{ServerName: req.ServerName}
	}
	return x
}

// findVirtualHost returns the name and encoding of the virtual host for a key; nil if there is none. It decodes
// only domains, and indexes only those that could match, because a group may have thousands of raw ones.
func findVirtualHost(candidates func(string) iter.Seq2[string, []byte], key string) (string, []byte, error) {
	const domainsField = 2
	bodies, txn := map[*virtualHost][]byte{}, newDomains().txn()
	for name, body := range candidates(key) {
		var domains []string
		for rest := body; len(rest) > 0; {
			number, _, size := protowire.ConsumeField(rest)
			if size < 0 {
				return "", nil, fmt.Errorf("virtual host %s: %w", name, protowire.ParseError(size))
			}
			if number == domainsField {
				domain, _ := protowire.ConsumeString(rest[protowire.SizeTag(number):])
				domain = strings.ToLower(domain)
				if start, _, _ := strings.Cut(domain, "*"); strings.HasPrefix(key, start) {
					domains = append(domains, domain)
				}
			}
			rest = rest[size:]
		}
		if domains != nil {
			v := &virtualHost{name: name, domains: domains}
			bodies[v] = body
			txn.addFree(v)
		}
	}
	if v := txn.commit().find(key); v != nil {
		return v.name, bodies[v], nil
	}
	return "", nil, nil
}

// matchingRoutes returns the routes of a virtual host that take the request, for all random numbers.
func (x *exchange) matchingRoutes(vhost []byte) ([]routing.Route, error) {
	m := &routev3.VirtualHost{}
	if err := proto.Unmarshal(vhost, m); err != nil {
		return nil, err
	}
	path := x.path
	defer func() { x.random = 0 }()
	var found []routing.Route
	for i := 0; i < len(m.GetRoutes()) && x.random < 1; i++ {
		one := m.GetRoutes()[i]
		if err := x.gw.checker.check(one.GetMatch()); err != nil {
			return nil, fmt.Errorf("routes[%d]: %w", i, err)
		}
		match, err := newRouteMatch(one.GetMatch())
		if err != nil {
			return nil, fmt.Errorf("routes[%d]: %w", i, err)
		}
		if !match.matches(x) {
			continue
		}
		r, err := x.gw.newRoute(&routev3.Route{Match: one.GetMatch(), Action: one.GetAction()})
		if err != nil {
			return nil, fmt.Errorf("routes[%d]: %w", i, err)
		}
		x.route = r
		taken := routing.Route{Route: one, Share: min(match.share, 1) - x.random, RefusesUpgrade: !x.chooseUpgrade()}
		switch {
		case x.keepOriginalPath() != nil:
			taken.Status = ambiguousPath.status
		case r.direct != nil:
			taken.Status = r.direct.status
		case r.redirect != nil:
			taken.Status = r.redirect.status
		default:
			r.rewritePath(x)
			taken.UpstreamPath, x.path = x.path, path
		}
		found, x.random = append(found, taken), match.share
	}
	return found, nil
}
