package gateway

import (
	"context"
	"time"

	"github.com/musterhq/muster/internal/sleep"
)

const (
	// drainInterval is how often the connections of a draining listener are looked at.
	drainInterval = 20 * time.Millisecond
	// handoverGrace replaces idleGrace when another process has taken over, as nobody waits for this one then.
	// It is bounded because a request on such a connection gets the old configuration.
	handoverGrace = 10 * time.Second
)

// leaving reports whether responses tell the client to use another connection next.
func (s *listenerServer) leaving() bool { return s.closing.Load() || s.gw.stopping.Load() }

// drain closes a listener's socket, which frees the address. In the background it waits until the
// connections have ended, for at most the drain timeout.
func (g *Gateway) drain(s *listenerServer) {
	s.closing.Store(true)
	_ = s.socket.Close()
	g.tasks.Go(func() {
		ctx, cancel := g.drainContext()
		defer cancel()
		s.awaitClients(ctx)
		s.cut()
		if left := g.admission.clients.of(s.acceptor); len(left) > 0 {
			g.log.Warn("connections were cut at the end of the drain time", "listener", s.name, "connections", len(left))
			for _, c := range left {
				_ = c.Close()
			}
		}
		_ = s.http.Close()
		_ = s.http2.Close()
		<-s.done
		s.requests.wait()
		g.stats.release(s.name)
	})
}

// awaitClients returns when no connection is open or ctx has ended. A client that is using its connection
// learns from its next response that the connection ends. Closing it any earlier could lose a request.
func (s *listenerServer) awaitClients(ctx context.Context) {
	began, goneAway := time.Now(), false
	<-s.stopped
	for s.connected.Load() > 0 && sleep.For(ctx, drainInterval) {
		waited, silent := time.Since(began), true
		mayClose := !s.gw.replaced.Load() || waited > min(handoverGrace, s.gw.cfg.HandoverDrainTimeout-idleGrace)
		for _, c := range s.admission.clients.of(s.acceptor) {
			switch quiet := c.silentFor() >= idleGrace; {
			case c.multiplexed.Load():
				silent = silent && quiet
			case quiet && mayClose:
				_ = c.Close()
			}
		}
		if !goneAway && (silent || waited >= min(idleGrace, s.gw.cfg.DrainTimeout/2)) {
			goneAway = true
			s.http2.goAway(ctx)
		}
	}
}

// goAway makes the server send GOAWAY on its connections and take no new ones. It does not wait.
func (h *handoff) goAway(ctx context.Context) {
	ended, cancel := context.WithCancel(ctx)
	cancel()
	_ = h.Shutdown(ended)
}
