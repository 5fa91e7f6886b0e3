package xdsport

import (
	"crypto/x509"
	"maps"
	"net"
	"sync"
	"time"

	"google.golang.org/grpc/credentials"

	"github.com/musterhq/muster/server/auth"
	"github.com/musterhq/muster/server/xds"
)

// sweepInterval is how long the connection of a revoked certificate may last.
const sweepInterval = time.Second

// holders are the open connections with a client certificate.
type holders struct {
	mu    sync.Mutex
	certs map[net.Conn]*holder // by the connection below TLS, whose Close does not wait for the client
}

// holder is the client of a connection.
type holder struct {
	chain []*x509.Certificate // as presented, the leaf first
	// roots are the CAs that chain was last verified against. Only sweep uses it.
	roots *x509.CertPool
}

// chainsTo reports whether the certificate chains to roots. It verifies once for each set of CAs.
func (h *holder) chainsTo(roots *x509.CertPool) bool {
	if h.roots == roots {
		return true
	}
	rest := x509.NewCertPool()
	for _, cert := range h.chain[1:] {
		rest.AddCert(cert)
	}
	if _, err := h.chain[0].Verify(x509.VerifyOptions{Roots: roots, Intermediates: rest, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}); err != nil {
		return false
	}
	h.roots = roots
	return true
}

// sweep closes the connections whose certificate check refuses, or whose CA is no longer trusted, until
// done is closed.
func (h *holders) sweep(done <-chan struct{}, files *auth.TLS, check func(*x509.Certificate) error) {
	var roots *x509.CertPool
	ticker := time.NewTicker(sweepInterval)
	defer ticker.Stop()
	for {
		select {
		case <-done:
			return
		case <-ticker.C:
		}
		h.mu.Lock()
		certs := maps.Clone(h.certs)
		h.mu.Unlock()
		if now := files.Current().ClientCAs; !now.Equal(roots) { // a renewal reloads the same CAs
			roots = now
		}
		for conn, client := range certs {
			if check(client.chain[0]) != nil || !client.chainsTo(roots) {
				_ = conn.Close()
			}
		}
	}
}

// tracking are credentials that enter their connections into holders.
type tracking struct {
	credentials.TransportCredentials
	in *holders
}

// ServerHandshake implements credentials.TransportCredentials.
func (t tracking) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	conn, info, err := t.TransportCredentials.ServerHandshake(raw)
	cert := xds.ClientCertificate(info)
	if err != nil || cert == nil {
		return conn, info, err
	}
	t.in.mu.Lock()
	defer t.in.mu.Unlock()
	t.in.certs[raw] = &holder{chain: info.(credentials.TLSInfo).State.PeerCertificates}
	return &trackedConn{conn, raw, t.in, closeWhenOverdue(raw, cert)}, info, nil
}

// Clone implements credentials.TransportCredentials.
func (t tracking) Clone() credentials.TransportCredentials {
	return tracking{t.TransportCredentials.Clone(), t.in}
}

type trackedConn struct {
	net.Conn
	raw       net.Conn
	in        *holders
	stopTimer func() bool
}

// Close implements net.Conn.
func (c *trackedConn) Close() error {
	c.stopTimer()
	c.in.mu.Lock()
	delete(c.in.certs, c.raw)
	c.in.mu.Unlock()
	return c.Conn.Close()
}
