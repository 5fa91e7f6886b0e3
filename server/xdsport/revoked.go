package xdsport

import (
	"crypto/x509"
	"maps"
	"net"
	"sync"
	"time"

	"google.golang.org/grpc/credentials"
)

// sweepInterval is how long the connection of a revoked certificate may last.
const sweepInterval = time.Second

// holders are the open connections with a client certificate.
type holders struct {
	mu    sync.Mutex
	certs map[net.Conn]*x509.Certificate // by the connection below TLS, whose Close does not wait for the client
}

// sweep closes the connections whose certificate check refuses, until done is closed.
func (h *holders) sweep(done <-chan struct{}, check func(*x509.Certificate) error) {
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
		for conn, cert := range certs {
			if check(cert) != nil {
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
	cert := clientCertificate(info)
	if err != nil || cert == nil {
		return conn, info, err
	}
	t.in.mu.Lock()
	defer t.in.mu.Unlock()
	t.in.certs[raw] = cert
	return &trackedConn{conn, raw, t.in}, info, nil
}

// Clone implements credentials.TransportCredentials.
func (t tracking) Clone() credentials.TransportCredentials {
	return tracking{t.TransportCredentials.Clone(), t.in}
}

type trackedConn struct {
	net.Conn
	raw net.Conn
	in  *holders
}

// Close implements net.Conn.
func (c *trackedConn) Close() error {
	c.in.mu.Lock()
	delete(c.in.certs, c.raw)
	c.in.mu.Unlock()
	return c.Conn.Close()
}
