package gateway

import (
	"errors"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pires/go-proxyproto"
)

// clientConn is an admitted connection of a client, below TLS. Each write has a deadline. A request's
// context holds it under clientKey.
type clientConn struct {
	net.Conn
	on *acceptor
	handshake

	requests    atomic.Int32 // in flight; a stream counts as one
	writing     atomic.Bool
	multiplexed atomic.Bool  // it carries HTTP/2
	idleSince   atomic.Int64 // by sinceStart: the end of the last request, or else the connection's start
	lastRead    atomic.Int64 // by sinceStart; only outside requests
	headBytes   atomic.Int64 // read since the last request
	patience    atomic.Int64 // how long a write may make no progress; 0 is no limit

	ahead   readAhead
	cork    cork
	windows windowCharge

	mu       sync.Mutex
	deadline time.Time // that others have set for writes
	headCost int64     // charged for headBytes
	closed   bool
}

type clientKey struct{}

const (
	// idleGrace is how long a connection must have been idle before the gateway closes it for its own reasons.
	// A client that is about to send a request would lose it.
	idleGrace = time.Second
	// Heads up to freeHead bytes are part of connectionCost. Longer heads cost headFactor times their
	// length, for the copies that TLS and net/http make, up to that of the longest.
	freeHead, headFactor, longestHead = 8 << 10, 4, 2 * maxHeaderBytes
)

var errOverloaded = errors.New("overflow") // Envoy's text

// Read implements net.Conn. It fails if there is no memory for a long head.
func (c *clientConn) Read(b []byte) (int, error) {
	n, err := c.ahead.read(b, c.Conn, c.on.admission)
	if n == 0 || c.requests.Load() > 0 {
		return n, err
	}
	c.lastRead.Store(c.on.sinceStart())
	if total := c.headBytes.Add(int64(n)); total > freeHead && total-int64(n) < longestHead && !c.chargeHead(headFactor*int64(n)) {
		_ = c.Close()
		return 0, net.ErrClosed
	}
	return n, err
}

func (c *clientConn) chargeHead(n int64) bool {
	a := c.on.admission
	if !a.charge(n) {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		a.charged.Add(-n)
	} else {
		c.headCost += n
	}
	return true
}

// Write implements net.Conn.
func (c *clientConn) Write(b []byte) (int, error) {
	if c.multiplexed.Load() {
		return c.cork.write(b, c.write)
	}
	return c.write(b)
}

func (c *clientConn) write(b []byte) (int, error) {
	c.writing.Store(true)
	defer c.writing.Store(false)
	for written := 0; ; {
		c.mu.Lock()
		deadline, own := c.deadline, false
		if patience := time.Duration(c.patience.Load()); patience > 0 {
			if t := time.Now().Add(patience); deadline.IsZero() || t.Before(deadline) {
				deadline, own = t, true
			}
		}
		_ = c.Conn.SetWriteDeadline(deadline) // if it fails, so does Write
		c.mu.Unlock()
		n, err := c.Conn.Write(b[written:])
		written += n
		if n == 0 || !own || !errors.Is(err, os.ErrDeadlineExceeded) {
			return written, err
		}
	}
}

// SetWriteDeadline implements net.Conn. It can only shorten a write.
func (c *clientConn) SetWriteDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.deadline = t
	if t.IsZero() || !c.writing.Load() {
		return nil
	}
	return c.Conn.SetWriteDeadline(t)
}

// SetDeadline implements net.Conn.
func (c *clientConn) SetDeadline(t time.Time) error {
	return errors.Join(c.SetReadDeadline(t), c.SetWriteDeadline(t))
}

// CloseWrite tells the client that nothing more will be written.
func (c *clientConn) CloseWrite() error { return closeWrite(c.Conn) }

// closeWrite ends one direction of a connection, if the connection can do that.
func closeWrite(c net.Conn) error {
	if proxied, ok := c.(*proxyproto.Conn); ok {
		c = proxied.Raw()
	}
	if half, ok := c.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return errors.ErrUnsupported
}

// Close implements net.Conn.
func (c *clientConn) Close() error {
	c.mu.Lock()
	first, cost := !c.closed, connectionCost+c.headCost
	c.closed, c.headCost = true, 0
	c.mu.Unlock()
	if first {
		c.ahead.close(c.on.admission)
		c.on.admission.charged.Add(-cost)
		c.on.admission.clients.remove(c)
		c.on.connected.Add(-1)
		c.on.stats.connections.Add(-1)
	}
	return c.Conn.Close()
}

// begin counts a request, whose own cost replaces that of the head.
func (c *clientConn) begin() {
	c.requests.Add(1)
	if c.headBytes.Swap(0) > freeHead {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.on.admission.charged.Add(-c.headCost)
		c.headCost = 0
	}
}

func (c *clientConn) end() {
	c.idleSince.Store(c.on.sinceStart())
	c.requests.Add(-1)
}

// waitFor sets how long a write may make no progress. Requests that share a connection get the longest time.
func (c *clientConn) waitFor(d time.Duration) {
	if old := c.patience.Load(); !c.multiplexed.Load() || (old != 0 && (d == 0 || int64(d) > old)) {
		c.patience.Store(int64(d))
	}
}

// idleFor returns for how long the connection has been without a request. An unfinished head is none.
func (c *clientConn) idleFor() time.Duration {
	if c.requests.Load() > 0 || c.writing.Load() {
		return 0
	}
	return time.Duration(c.on.sinceStart() - c.idleSince.Load())
}

// silentFor is idleFor, but also counts from the last byte that has arrived.
func (c *clientConn) silentFor() time.Duration {
	return min(c.idleFor(), time.Duration(c.on.sinceStart()-c.lastRead.Load()))
}
