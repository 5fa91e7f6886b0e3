package gateway

import (
	"crypto/x509"
	"net"
	"net/netip"
	"slices"
	"sync"
)

// admitted is what decided that a connection of a stream route may pass.
type admitted struct {
	chain      *streamChain
	serverName string
	from, to   netip.Addr
	peer       []*x509.Certificate
	validation *validation // that accepted peer
}

// stillIn reports whether a table would admit the connection too, apart from limits. The connections of a
// listener that the table lacks are being drained, and stay.
func (a admitted) stillIn(t *table, listener string) bool {
	l := t.streams[listener]
	if l == nil {
		return true
	}
	// If another route takes precedence now, it can refuse the client, but not admit it to this one's upstream.
	own := streamConfig{chains: slices.DeleteFunc(slices.Clone(l.chains), func(c *streamChain) bool { return !c.continues(a.chain) })}
	return a.passes(t, own.find(a.serverName, a.from, a.to)) && a.passes(t, l.find(a.serverName, a.from, a.to))
}

// passes reports whether a chain, which may be nil, admits the connection.
func (a admitted) passes(t *table, chain *streamChain) bool {
	if chain == nil || slices.ContainsFunc(chain.filtersIn(t), func(f *streamFilter) bool { return f == nil || !f.allows(a.from) }) {
		return false
	}
	_, ok := chain.tls.stillTrusts(t, a.peer, a.validation)
	return ok
}

// continues reports whether the chain is a later form of another: it has its upstream or its conditions.
func (c *streamChain) continues(old *streamChain) bool {
	return c.cluster == old.cluster || (slices.Equal(c.names, old.names) && slices.Equal(c.from, old.from) && slices.Equal(c.to, old.to))
}

// openStreams are the connections of a streamServer. The zero value has none.
type openStreams struct {
	mu    sync.Mutex
	conns map[net.Conn]admitted
}

// track has the connection closed when its access is withdrawn, until untrack is called. That may be at once,
// if the table has changed since the connection was admitted.
func (s *streamServer) track(conn net.Conn, a admitted) (untrack func()) {
	s.open.mu.Lock()
	defer s.open.mu.Unlock()
	if s.open.conns == nil {
		s.open.conns = map[net.Conn]admitted{}
	}
	s.open.conns[conn] = a
	if !a.stillIn(s.gw.table.Load(), s.name) {
		_ = conn.Close()
	}
	return func() {
		s.open.mu.Lock()
		defer s.open.mu.Unlock()
		delete(s.open.conns, conn)
	}
}

// closeWithdrawnStreams closes the connections of stream routes that the current table does not admit.
func (g *Gateway) closeWithdrawnStreams() {
	g.mu.Lock()
	defer g.mu.Unlock()
	t := g.table.Load()
	for _, s := range g.streams {
		s.open.mu.Lock()
		for conn, a := range s.open.conns {
			if !a.stillIn(t, s.name) {
				_ = conn.Close()
			}
		}
		s.open.mu.Unlock()
	}
}
