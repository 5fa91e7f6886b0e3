package gateway

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/internal/sleep"
)

// acceptor is the socket of a listener.
type acceptor struct {
	socket    net.Listener
	admission *admission
	stats     *listenerStats // set by run's caller
	started   time.Time
	connected atomic.Int64  // open connections
	stopped   chan struct{} // closed when run accepts no more
}

func (g *Gateway) newAcceptor(socket net.Listener) *acceptor {
	return &acceptor{socket: socket, admission: g.admission, started: time.Now(), stopped: make(chan struct{})}
}

// sinceStart is a monotonic clock that fits into an atomic integer.
func (l *acceptor) sinceStart() int64 { return int64(time.Since(l.started)) }

// run calls serve in a goroutine for each connection that is admitted, and closes the others. It returns
// when the socket is closed and all calls have returned. serve must see to it that the connection is closed.
func (l *acceptor) run(ctx context.Context, serve func(*clientConn)) {
	var serving sync.WaitGroup
	defer serving.Wait()
	defer close(l.stopped)
	for {
		conn, err := l.socket.Accept()
		switch {
		case errors.Is(err, net.ErrClosed):
			return
		case err != nil:
			if outOfDescriptors(err) { // others have used up the reserve
				l.admission.shed(descriptors)
				if l.admission.clients.closeIdlest() {
					continue
				}
			}
			if !sleep.For(ctx, 50*time.Millisecond) {
				return
			}
		case l.admission.admitClient():
			c := l.track(conn)
			serving.Go(func() { serve(c) })
		default:
			_ = conn.Close()
		}
	}
}

func (l *acceptor) track(conn net.Conn) *clientConn {
	c := &clientConn{Conn: conn, on: l}
	c.idleSince.Store(l.sinceStart())
	c.patience.Store(int64(headerTimeout))
	l.connected.Add(1)
	l.stats.connections.Add(1)
	l.stats.accepted.Add(1)
	l.admission.charged.Add(connectionCost)
	l.admission.clients.add(c)
	return c
}

// clientSet is the open connections of all listeners. The zero value is empty.
type clientSet struct {
	count atomic.Int64

	mu  sync.Mutex
	all map[*clientConn]struct{}
}

func (s *clientSet) add(c *clientConn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.all == nil {
		s.all = map[*clientConn]struct{}{}
	}
	s.all[c] = struct{}{}
	s.count.Add(1)
}

func (s *clientSet) remove(c *clientConn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.all, c)
	s.count.Add(-1)
}

// closeIdlest closes the connection that has been idle longest among a random sample, and reports whether there was one.
func (s *clientSet) closeIdlest() bool {
	var idlest *clientConn
	longest, left := idleGrace, 64
	s.mu.Lock()
	for c := range s.all {
		if idle := c.idleFor(); idle >= longest {
			idlest, longest = c, idle
		}
		if left--; left == 0 {
			break
		}
	}
	s.mu.Unlock()
	if idlest != nil {
		_ = idlest.Close()
	}
	return idlest != nil
}

// of returns the connections of one listener.
func (s *clientSet) of(on *acceptor) []*clientConn {
	s.mu.Lock()
	defer s.mu.Unlock()
	var found []*clientConn
	for c := range s.all {
		if c.on == on {
			found = append(found, c)
		}
	}
	return found
}
