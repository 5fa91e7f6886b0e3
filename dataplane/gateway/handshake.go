package gateway

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"
	"sync/atomic"
)

// handshake is the connection below TLS, with what its handshake established. A request's context
// holds it under handshakeKey.
type handshake struct {
	net.Conn
	chain    string // the name of its filter chain
	verified bool   // that chain demanded a client certificate

	peer       []*x509.Certificate
	validation atomic.Pointer[validation] // the last that accepted peer
}

type handshakeKey struct{}

// secure performs the TLS handshake, and returns the connection for http.Server or nil. http.Server
// would do that itself, but then read HTTP/1 without a framedConn.
func (s *listenerServer) secure(ctx context.Context, conn net.Conn) net.Conn {
	ctx, cancel := context.WithTimeout(ctx, headerTimeout)
	defer cancel()
	h := &handshake{Conn: conn}
	c := tls.Server(h, s.tls)
	if err := c.HandshakeContext(ctx); err != nil {
		s.gw.log.Debug("TLS handshake failed", "listener", s.name, "error", err)
		return nil
	}
	state := c.ConnectionState()
	if h.peer = state.PeerCertificates; state.NegotiatedProtocol == "h2" {
		return c
	}
	return framedTLS{&framedConn{bufferedConn: &bufferedConn{c, bufio.NewReader(c)}}, c}
}

// framedTLS is HTTP/1 over TLS.
type framedTLS struct {
	*framedConn
	tls *tls.Conn
}

// ConnectionState gives http.Server the value of Request.TLS.
func (c framedTLS) ConnectionState() tls.ConnectionState { return c.tls.ConnectionState() }

// NetConn returns the connection below TLS.
func (c framedTLS) NetConn() net.Conn { return c.tls.NetConn() }

// withHandshake is the ConnContext of http.Server.
func withHandshake(ctx context.Context, conn net.Conn) context.Context {
	if c, ok := conn.(interface{ NetConn() net.Conn }); ok {
		return context.WithValue(ctx, handshakeKey{}, c.NetConn())
	}
	return ctx
}
