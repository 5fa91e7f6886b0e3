package gateway

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"sync/atomic"

	"github.com/musterhq/muster/dataplane/gateway/internal/http1"
)

// handshake is what the TLS handshake of a connection established.
type handshake struct {
	chain    string // the name of its filter chain
	verified bool   // that chain demanded a client certificate

	peer       []*x509.Certificate
	validation atomic.Pointer[validation] // the last that accepted peer
}

// secure performs the TLS handshake, and returns nil if that fails. http.Server would do that itself, but
// then read HTTP/1 without a http1.FramedConn.
func (s *listenerServer) secure(client *clientConn) *tls.Conn {
	growStack(0)
	ctx, cancel := context.WithTimeout(s.upgrades, headerTimeout)
	defer cancel()
	c := tls.Server(client, s.tls)
	err := c.HandshakeContext(ctx)
	state := c.ConnectionState()
	if client.headBytes.Load() > 0 { // load balancers check a port by connecting to it
		s.stats.countHandshake(state.DidResume, err)
	}
	if err != nil {
		s.gw.log.Debug("TLS handshake failed", "listener", s.name, "error", err)
		return nil
	}
	client.peer = state.PeerCertificates
	return c
}

// framedTLS is HTTP/1 over TLS.
type framedTLS struct {
	*http1.FramedConn
	tls *tls.Conn
}

// ConnectionState gives http.Server the value of Request.TLS.
func (c framedTLS) ConnectionState() tls.ConnectionState { return c.tls.ConnectionState() }
