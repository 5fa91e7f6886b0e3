package gateway

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"strings"
	"sync"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	tcpproxyv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/tcp_proxy/v3"
	"google.golang.org/protobuf/types/known/anypb"
)

// streamPrefix begins the names of listeners other than http and https.
const streamPrefix = "stream/"

// streamConfig is a compiled Listener of that kind. It is immutable.
type streamConfig struct {
	socket   *corev3.SocketAddress
	inspects bool // the beginning of connections, for their server names
	chains   []*streamChain
}

// streamChain forwards the connections that it matches.
type streamChain struct {
	names       []string // of servers; none for all connections
	from, to    []netip.Prefix
	tls         *downstreamTLS // nil to forward the bytes as they are
	filters     []*streamFilter
	discovered  []string // the names of further filters, which ECDS delivers
	cluster     string
	idle        time.Duration // 0 is no limit
	maxAttempts int
	fingerprint string // equal for the same configuration
}

// helloTimeout bounds the wait for a client's first bytes and for its handshake. Envoy's
// default too.
const helloTimeout = 15 * time.Second

// forwardsConnections reports whether a Listener forwards connections instead of requests.
func forwardsConnections(body *anypb.Any) bool {
	m := &listenerv3.Listener{}
	if body.UnmarshalTo(m) != nil || len(m.GetFilterChains()) == 0 {
		return false
	}
	filters := m.GetFilterChains()[0].GetFilters()
	return len(filters) > 0 && filters[len(filters)-1].GetTypedConfig().MessageIs((*tcpproxyv3.TcpProxy)(nil))
}

// decodeStream keeps the chains that are as before, with their connections counted.
func (g *Gateway) decodeStream(body *anypb.Any, previous *streamConfig) (*streamConfig, error) {
	m := &listenerv3.Listener{}
	if err := g.checker.decode(body, m); err != nil {
		return nil, err
	}
	out := &streamConfig{socket: m.GetAddress().GetSocketAddress(), inspects: len(m.GetListenerFilters()) > 0}
	before := map[string]*streamChain{}
	if previous != nil {
		for _, c := range previous.chains {
			before[c.fingerprint] = c
		}
	}
	for i, fc := range m.GetFilterChains() {
		chain, kept := before[fingerprintOf(fc)]
		if !kept {
			var err error
			if chain, err = newStreamChain(fc); err != nil {
				return nil, fmt.Errorf("filter_chains[%d]: %w", i, err)
			}
		}
		out.chains = append(out.chains, chain)
	}
	return out, nil
}

func newStreamChain(m *listenerv3.FilterChain) (*streamChain, error) {
	match := m.GetFilterChainMatch()
	c := &streamChain{names: match.GetServerNames(), idle: time.Hour, maxAttempts: 1, fingerprint: fingerprintOf(m)}
	var err error
	if c.from, err = newPrefixes(match.GetSourcePrefixRanges()); err != nil {
		return nil, fmt.Errorf("source_prefix_ranges: %w", err)
	}
	if c.to, err = newPrefixes(match.GetPrefixRanges()); err != nil {
		return nil, fmt.Errorf("prefix_ranges: %w", err)
	}
	last := len(m.GetFilters()) - 1
	proxy := &tcpproxyv3.TcpProxy{}
	if last < 0 || m.GetFilters()[last].GetTypedConfig().UnmarshalTo(proxy) != nil {
		return nil, errors.New("the last filter of a stream has to be a TCP proxy")
	}
	for _, f := range m.GetFilters()[:last] {
		if f.GetConfigDiscovery() != nil {
			c.discovered = append(c.discovered, f.GetName())
			continue
		}
		filter, err := newStreamFilter(f.GetTypedConfig())
		if err != nil {
			return nil, fmt.Errorf("filter %q: %w", f.GetName(), err)
		}
		c.filters = append(c.filters, filter)
	}
	c.cluster = proxy.GetCluster()
	if proxy.GetIdleTimeout() != nil {
		c.idle = proxy.GetIdleTimeout().AsDuration()
	}
	if n := proxy.GetMaxConnectAttempts(); n != nil {
		c.maxAttempts = int(n.GetValue())
	}
	c.tls, err = newDownstreamTLS(m.GetTransportSocket())
	return c, err
}

// find returns the chain for a connection, nil for none. As in Envoy the address that it came
// to counts first, then the server name, then the address that it came from.
func (l *streamConfig) find(name string, from, to netip.Addr) *streamChain {
	chains := nearest(l.chains, func(c *streamChain) int { return prefixRank(c.to, to) })
	chains = nearest(chains, func(c *streamChain) int { return nameRank(c.names, strings.ToLower(name)) })
	chains = nearest(chains, func(c *streamChain) int { return prefixRank(c.from, from) })
	if len(chains) == 0 {
		return nil
	}
	return chains[0]
}

// nearest returns the chains of the highest rank, without those of a negative one.
func nearest(chains []*streamChain, rank func(*streamChain) int) []*streamChain {
	var out []*streamChain
	highest := 0
	for _, c := range chains {
		switch r := rank(c); {
		case r < 0 || len(out) > 0 && r < highest:
		case r > highest:
			out, highest = []*streamChain{c}, r
		default:
			out = append(out, c)
		}
	}
	return out
}

// prefixRank is 0 for no ranges, which match all addresses, and else rises with the length of
// the one that matches.
func prefixRank(ranges []netip.Prefix, addr netip.Addr) int {
	if len(ranges) == 0 {
		return 0
	}
	rank := -1
	for _, p := range ranges {
		if p.Contains(addr) {
			rank = max(rank, 1+p.Bits())
		}
	}
	return rank
}

func nameRank(names []string, name string) int {
	if len(names) == 0 {
		return 0
	}
	rank := -1
	for _, n := range names {
		switch suffix, wildcard := strings.CutPrefix(n, "*"); {
		case n == name:
			return 1 << 16
		case wildcard && strings.HasSuffix(name, suffix):
			rank = max(rank, len(suffix))
		}
	}
	return rank
}

// streamServer is the bound listener of a streamConfig.
type streamServer struct {
	*acceptor
	gw   *Gateway
	name string
	ctx  context.Context // ends connections
	cut  context.CancelFunc
	done chan struct{} // closed after the last connection
	open openStreams
}

func (g *Gateway) bindStream(name string, at *corev3.SocketAddress) (*streamServer, error) {
	addr, err := g.addressOf(at)
	if err != nil {
		return nil, err
	}
	socket, err := g.cfg.Listen("tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("it cannot be bound: %w", err)
	}
	s := &streamServer{acceptor: g.newAcceptor(socket), gw: g, name: name, done: make(chan struct{})}
	s.ctx, s.cut = context.WithCancel(g.ctx)
	return s, nil
}

// start accepts connections in the background until drain.
func (s *streamServer) start() {
	s.stats = s.gw.stats.acquire(s.name)
	s.gw.tasks.Go(func() {
		defer close(s.done)
		defer s.gw.stats.release(s.name)
		s.run(s.ctx, s.serve)
	})
}

// drain closes the socket, and after the drain timeout the connections that are left.
func (s *streamServer) drain() {
	_ = s.socket.Close()
	s.gw.tasks.Go(func() {
		defer s.cut()
		ctx, cancel := s.gw.drainContext()
		defer cancel()
		select {
		case <-s.done:
		case <-ctx.Done():
		}
	})
}

// serve forwards one connection.
func (s *streamServer) serve(accepted *clientConn) {
	defer accepted.Close()
	defer context.AfterFunc(s.ctx, func() { _ = accepted.Close() })()
	var client net.Conn = accepted
	table := s.gw.table.Load()
	l := table.streams[s.name]
	if l == nil {
		return
	}
	_ = client.SetDeadline(time.Now().Add(helloTimeout))
	name := ""
	if l.inspects {
		var err error
		if name, client, err = serverName(client); err != nil {
			return
		}
	}
	a := admitted{serverName: name, from: addrPortOf(client.RemoteAddr().String()).Addr(), to: addrPortOf(client.LocalAddr().String()).Addr()}
	chain := l.find(name, a.from, a.to)
	if chain == nil {
		return
	}
	for _, f := range chain.filtersIn(table) {
		if f == nil || !f.enter(a.from) {
			return
		}
		defer f.open.Add(-1)
	}
	if chain.tls != nil {
		config, err := chain.tls.configFor(table)
		if err != nil {
			return
		}
		encrypted := tls.Server(client, config)
		err = encrypted.HandshakeContext(s.ctx)
		if s.stats.countHandshake(encrypted.ConnectionState().DidResume, err); err != nil {
			return
		}
		client, a.peer = encrypted, encrypted.ConnectionState().PeerCertificates
		a.validation, _ = chain.tls.common.validationIn(table) // configFor has found it
	}
	accepted.begin()
	if !s.admission.charge(requestCost) {
		return
	}
	defer s.admission.charged.Add(-requestCost)
	accepted.waitFor(0) // splice has the idle timeout
	a.chain = chain
	defer s.track(accepted, a)()
	_ = client.SetDeadline(time.Time{})
	upstream, h := s.dial(table, chain)
	if upstream == nil {
		return
	}
	defer h.requests.Add(-1)
	defer upstream.Close()
	defer context.AfterFunc(s.ctx, func() { _ = upstream.Close() })()
	splice(client, upstream, chain.idle, &s.gw.buffers)
}

// dial connects to a host of the chain's cluster. It returns nil if there is none.
func (s *streamServer) dial(t *table, chain *streamChain) (net.Conn, *host) {
	c, found := t.clusters.Get([]byte(chain.cluster))
	if !found {
		return nil, nil
	}
	var tried []*host
	for range chain.maxAttempts {
		h := c.set.Load().pickOther(0, false, tried)
		if h == nil {
			return nil, nil
		}
		tried = append(tried, h)
		h.requests.Add(1)
		d := dialer{gw: s.gw, lifetime: s.ctx, timeout: c.cfg.connectTimeout, tls: c.cfg.transport.tls, traffic: true}
		ctx := s.ctx
		if d.tls != nil && d.tls.autoHost {
			ctx = withTarget(ctx, target{serverName: serverNameOf(h.hostname)})
		}
		conn, err := d.dial(ctx, "tcp", h.address)
		if err == nil {
			h.countConnected()
			return conn, h
		}
		if !errors.Is(err, errOverloaded) {
			h.countConnectFailure()
		}
		h.requests.Add(-1)
	}
	return nil, nil
}

// splice copies both ways until both ends have closed, or nothing has moved for the idle time.
func splice(a, b net.Conn, idle time.Duration, buffers *buffers) {
	progress := func() {}
	if idle > 0 {
		t := time.AfterFunc(idle, func() { _ = a.Close(); _ = b.Close() })
		defer t.Stop()
		progress = func() { t.Reset(idle) }
	}
	var ways sync.WaitGroup
	for _, way := range [][2]net.Conn{{a, b}, {b, a}} {
		ways.Go(func() {
			if copyTunnel(way[1], way[0], buffers, progress) == nil && closeWrite(way[1]) == nil {
				return
			}
			_ = a.Close()
			_ = b.Close()
		})
	}
	ways.Wait()
}

var errSeen = errors.New("the server name is known")

// serverName reads the name that a client asks for in TLS, "" without TLS. The connection that
// it returns begins with the same bytes again.
func serverName(conn net.Conn) (string, net.Conn, error) {
	name := ""
	var read bytes.Buffer
	hello := tls.Server(&replayedConn{conn, io.TeeReader(conn, &read), io.Discard}, &tls.Config{
		MinVersion: tls.VersionTLS10, // only reads the name
		GetConfigForClient: func(h *tls.ClientHelloInfo) (*tls.Config, error) {
			name = h.ServerName
			return nil, errSeen
		},
	})
	if err := hello.Handshake(); read.Len() == 0 {
		return "", nil, err
	}
	return name, &replayedConn{conn, io.MultiReader(&read, conn), conn}, nil
}

// replayedConn is a connection with another way to read and write.
type replayedConn struct {
	net.Conn
	in  io.Reader
	out io.Writer
}

func (c *replayedConn) Read(p []byte) (int, error)  { return c.in.Read(p) }
func (c *replayedConn) Write(p []byte) (int, error) { return c.out.Write(p) }

// CloseWrite says that nothing more will be written.
func (c *replayedConn) CloseWrite() error { return closeWrite(c.Conn) }
