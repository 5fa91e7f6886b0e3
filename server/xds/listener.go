package xds

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/peer"

	"github.com/musterhq/muster/internal/slowlink"
)

// Listener wraps a listener with the limits of connections: it closes those above a limit
// at once, and counts them. It also counts, by reason, the connections that end.
func (s *Server) Listener(l net.Listener) net.Listener {
	return &limited{Listener: l, srv: s, open: map[string]int{}}
}

type limited struct {
	net.Listener
	srv *Server
	// closed: the gRPC server is stopping. It closes its listeners before its connections.
	closed atomic.Bool

	mu    sync.Mutex
	total int
	open  map[string]int // by address
}

// Accept returns the next connection that is within the limits.
func (l *limited) Accept() (net.Conn, error) {
	for {
		c, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		from := address(c.RemoteAddr())
		reason := l.enter(from)
		if reason == "" {
			l.srv.metrics.connections.Inc()
			conn := newLimitedConn(c, l)
			if addr, ok := c.RemoteAddr().(*net.TCPAddr); ok {
				l.srv.sockets.Store(addr.String(), conn)
			}
			return conn, nil
		}
		l.srv.metrics.refused(reason)
		l.srv.cfg.Logger.Warn("connection refused", "address", from, "reason", string(reason))
		_ = c.Close() // nothing was sent
	}
}

// Close closes the listener. Connections that end later end because of that.
func (l *limited) Close() error {
	l.closed.Store(true)
	return l.Listener.Close()
}

func (l *limited) enter(from string) reason {
	l.mu.Lock()
	defer l.mu.Unlock()
	limits := l.srv.cfg.Limits
	switch {
	case limits.Connections > 0 && l.total >= limits.Connections:
		return reasonConnections
	case limits.ConnectionsPerAddress > 0 && l.open[from] >= limits.ConnectionsPerAddress:
		return reasonAddress
	}
	l.total++
	l.open[from]++
	return ""
}

func (l *limited) leave(from string) {
	l.srv.metrics.connections.Dec()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.total--
	if l.open[from]--; l.open[from] == 0 {
		delete(l.open, from)
	}
}

// meters returns those of a call's connection; nil unless that is a TCP connection of Listener.
func (s *Server) meters(ctx context.Context) (in, out *slowlink.Meter) {
	if p, ok := peer.FromContext(ctx); ok {
		socket, _ := s.sockets.Load(p.Addr.String())
		if c, ok := socket.(*limitedConn); ok {
			return &c.in, &c.out
		}
	}
	return nil, nil
}

// ReceivedAt returns when data last arrived on a call's connection at the rate that extends timeouts.
func (s *Server) ReceivedAt(ctx context.Context) time.Time {
	in, _ := s.meters(ctx)
	return in.Busy()
}
