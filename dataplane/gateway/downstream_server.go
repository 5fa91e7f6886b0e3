package gateway

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"github.com/pires/go-proxyproto"
)

// listenerServer is a bound listener.
type listenerServer struct {
	*acceptor
	gw      *Gateway
	name    string
	handler http.Handler // the listenerServer itself, except in tests of the parsers
	// http2 serves the connections that are known to carry HTTP/2. It is a server of its own because
	// only Shutdown sends GOAWAY, and Shutdown closes HTTP/1 connections too early.
	http, http2 *handoff
	tls         *tls.Config   // nil for plaintext
	closing     atomic.Bool   // drain has begun
	done        chan struct{} // closed when the goroutines of start have returned

	requests inFlight           // those being answered, upgraded connections included
	upgrades context.Context    // ends with the drain, and with it all requests and mirrors
	cut      context.CancelFunc // of upgrades
}

// Limits on clients, the same that the compiler writes for Envoy. They are constants because
// a socket outlives its configuration.
const (
	maxHeaders     = 1000 // lines
	maxHeaderBytes = 60 << 10
	clientIdle     = 620 * time.Second
	headerTimeout  = time.Minute
)

var http2Bounds = &http.HTTP2Config{
	MaxConcurrentStreams: 100, MaxReceiveBufferPerStream: streamWindow, MaxReceiveBufferPerConnection: connectionWindow, MaxReadFrameSize: 16 << 10,
}

var errNoServerName = errors.New("no filter chain matches the server name")

// bind binds a listener, which serves after start. It returns nil if the listener has no
// address.
func (g *Gateway) bind(l *listenerConfig) (*listenerServer, error) {
	name, addr := l.name, g.cfg.HTTPAddr
	switch name {
	case listenerHTTP:
	case listenerHTTPS:
		addr = g.cfg.HTTPSAddr
	default:
		var err error
		if addr, err = g.addressOf(l.socket); err != nil {
			return nil, err
		}
	}
	if addr == "" {
		return nil, nil
	}
	socket, err := g.cfg.Listen("tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("it cannot be bound: %w", err)
	}
	socket = &proxyproto.Listener{Listener: socket, ConnPolicy: func(conn proxyproto.ConnPolicyOptions) (proxyproto.Policy, error) {
		switch l, ok := g.table.Load().listeners[name]; {
		case !ok || !l.proxyProtocol:
			return proxyproto.SKIP, nil
		case l.admitsProxy(conn.Upstream):
			return proxyproto.REQUIRE, nil
		}
		return proxyproto.REJECT, proxyproto.ErrInvalidUpstream // the library closes the connection, and accepts the next
	}}
	s := &listenerServer{acceptor: g.newAcceptor(socket), gw: g, name: name, done: make(chan struct{})}
	s.upgrades, s.cut = context.WithCancel(g.ctx)
	s.handler = s
	s.http, s.http2 = newHandoff(s), newHandoff(s)
	if l.encrypted {
		s.tls = &tls.Config{GetConfigForClient: s.tlsConfig}
	}
	return s, nil
}

// addressOf is where a listener listens that the gateway's own configuration does not place. One
// for all addresses takes that of HTTP.
func (g *Gateway) addressOf(socket *corev3.SocketAddress) (string, error) {
	host := socket.GetAddress()
	if host == "::" {
		var err error
		if host, _, err = net.SplitHostPort(g.cfg.HTTPAddr); err != nil {
			return "", fmt.Errorf("the address for HTTP: %w", err)
		}
	}
	return net.JoinHostPort(host, strconv.FormatUint(uint64(socket.GetPortValue()), 10)), nil
}

// start serves in the background until the listener is drained.
func (s *listenerServer) start() {
	s.stats = s.gw.stats.acquire(s.name)
	s.gw.tasks.Go(func() {
		defer close(s.done)
		var servers sync.WaitGroup
		defer servers.Wait()
		servers.Go(s.http.run)
		servers.Go(s.http2.run)
		s.run(s.upgrades, s.serve)
	})
	s.gw.log.Info("listener bound", "listener", s.name, "address", s.socket.Addr().String())
}

// verifiedBy reports whether a connection meets a filter chain's demand for client certificates. It
// does not if the demand is newer than the connection, or if the chain no longer trusts its certificate.
func (h *handshake) verifiedBy(t *table, chain *filterChain) bool {
	if chain.tls == nil || !chain.tls.require {
		return true
	}
	if !h.verified || h.chain != chain.name {
		return false
	}
	last := h.validation.Load()
	current, trusted := chain.tls.stillTrusts(t, h.peer, last)
	if trusted && current != last {
		h.validation.Store(current)
	}
	return trusted
}

// tlsConfig returns the configuration of the filter chain for a client's SNI.
func (s *listenerServer) tlsConfig(hello *tls.ClientHelloInfo) (*tls.Config, error) {
	t := s.gw.table.Load()
	l, ok := t.listeners[s.name]
	if !ok {
		return nil, errNoServerName
	}
	chain := l.find(hello.ServerName)
	if chain == nil || chain.tls == nil {
		return nil, errNoServerName
	}
	if h, ok := hello.Conn.(*clientConn); ok {
		h.chain, h.verified = chain.name, chain.tls.require
		validation, _ := chain.tls.common.validationIn(t) // configFor reports the error
		h.validation.Store(validation)
	}
	return chain.tls.configFor(t)
}

// inFlight counts requests. The zero value counts none.
type inFlight struct {
	mu   sync.Mutex
	n    int
	none chan struct{} // closed when the last has ended; nil before wait
}

// begin counts a request. It returns false after wait was called.
func (f *inFlight) begin() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.none != nil {
		return false
	}
	f.n++
	return true
}

func (f *inFlight) end() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.n--
	if f.n == 0 && f.none != nil {
		close(f.none)
	}
}

// wait lets no more requests begin and returns when all have ended. It is called once.
func (f *inFlight) wait() {
	f.mu.Lock()
	f.none = make(chan struct{})
	if f.n == 0 {
		close(f.none)
	}
	none := f.none
	f.mu.Unlock()
	<-none
}
