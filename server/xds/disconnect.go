package xds

import (
	"errors"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/musterhq/muster/internal/slowlink"
)

// disconnectReason is why a connection ended. gRPC does not say, so it is inferred from what
// can be seen on the connection.
type disconnectReason string

const (
	disconnectPeer      disconnectReason = "peer"      // the peer closed it
	disconnectAge       disconnectReason = "age"       // ConnectionAge
	disconnectShutdown  disconnectReason = "shutdown"  // of this server
	disconnectMoved     disconnectReason = "moved"     // its data plane was asked to connect elsewhere
	disconnectDead      disconnectReason = "dead_peer" // no answer to the keepalive
	disconnectViolation disconnectReason = "violation" // too many pings, broken HTTP/2, TLS that failed
)

// limitedConn is an open connection of a limited listener.
type limitedConn struct {
	net.Conn
	l      *limited
	began  time.Time
	readAt atomic.Int64 // since began, when something was last read
	closed atomic.Bool  // the peer closed the connection
	dead   atomic.Bool  // the kernel gave the peer up
	// sentAway is when a data plane on it was last asked to connect elsewhere; nil if none was.
	sentAway atomic.Pointer[time.Time]
	moved    atomic.Bool // it was closed because that data plane came back on it
	once     sync.Once
	in, out  slowlink.Meter
}

func newLimitedConn(c net.Conn, l *limited) *limitedConn {
	slowlink.LimitUnsent(c)
	return &limitedConn{Conn: c, l: l, began: time.Now()}
}

// Read implements net.Conn.
func (c *limitedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if n > 0 {
		c.readAt.Store(int64(time.Since(c.began)))
		c.in.Add(n)
	}
	c.noteError(err)
	return n, err
}

// Write implements net.Conn.
func (c *limitedConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	c.out.Add(n)
	c.noteError(err)
	return n, err
}

func (c *limitedConn) noteError(err error) {
	switch {
	case err == nil, errors.Is(err, net.ErrClosed), errors.Is(err, os.ErrDeadlineExceeded): // this side's doing
	case errors.Is(err, syscall.ETIMEDOUT):
		c.dead.Store(true)
	default:
		c.closed.Store(true)
	}
}

// Close closes the connection, counts the reason and makes room for another.
func (c *limitedConn) Close() error {
	c.once.Do(func() {
		age := time.Since(c.began)
		reason := c.reason(age)
		c.l.srv.metrics.ended.WithLabelValues(string(reason)).Inc()
		c.l.srv.cfg.Logger.Debug("connection ended", "address", c.RemoteAddr().String(), "reason", string(reason), "age", age)
		c.l.srv.sockets.CompareAndDelete(c.RemoteAddr().String(), c)
		c.l.leave(address(c.RemoteAddr()))
	})
	return c.Conn.Close()
}

// reason returns why the connection ends at an age.
func (c *limitedConn) reason(age time.Duration) disconnectReason {
	limits := c.l.srv.cfg.Limits
	timeout := limits.Keepalive + limits.KeepaliveTimeout
	silent := age - time.Duration(c.readAt.Load())
	switch {
	case c.l.closed.Load():
		return disconnectShutdown
	case c.moved.Load():
		return disconnectMoved
	case c.dead.Load():
		return disconnectDead
	case !c.closed.Load() && limits.Keepalive > 0 && limits.KeepaliveTimeout > 0 && silent >= timeout:
		return disconnectDead
	case limits.ConnectionAge > 0 && age >= limits.ConnectionAge/10*9:
		// gRPC asks the client to leave up to a tenth earlier. A client with no open stream
		// then closes the connection itself.
		return disconnectAge
	case c.closed.Load():
		return disconnectPeer
	}
	return disconnectViolation
}
