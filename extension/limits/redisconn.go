package limits

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/musterhq/muster/extension/internal/outbound"
	"github.com/musterhq/muster/internal/names"
	"github.com/musterhq/muster/internal/ttlguard"
)

// redisDialer makes the connections of one client, and can make its pools discard them.
type redisDialer struct {
	names   *names.Resolver
	timeout time.Duration
	tls     *tls.Config // nil for plaintext
	seeds   []string    // the configured addresses
	// generation is that of the connections that may be reused.
	generation atomic.Uint64
}

// dial ignores the network, because go-redis takes a host that begins with a slash for a Unix socket.
func (d *redisDialer) dial(ctx context.Context, _, address string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, d.timeout)
	defer cancel()
	generation := d.generation.Load()
	conn, err := ttlguard.Dial(ctx, d.names, "tcp", address, outbound.ForMember(d.tls, address, d.seeds))
	if err != nil {
		return nil, err
	}
	return &redisConn{conn, d, generation}, nil
}

type redisConn struct {
	net.Conn
	dialer     *redisDialer
	generation uint64
}

// SyscallConn is called by go-redis before it reuses a connection, to check whether Redis has closed the
// socket. It cannot do that with a tls.Conn. After an error it discards the connection.
func (c *redisConn) SyscallConn() (syscall.RawConn, error) {
	conn := c.Conn
	if secure, ok := conn.(*tls.Conn); ok {
		conn = secure.NetConn()
	}
	socket, ok := conn.(syscall.Conn)
	if !ok || c.generation != c.dialer.generation.Load() {
		return nil, errors.New("the connection must not be reused")
	}
	return socket.SyscallConn()
}
