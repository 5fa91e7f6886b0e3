package raftstore

import (
	"context"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/sleep"
)

// All connections with a certificate close when it expires, and between distant servers a new one takes most of the
// lease. So a leader keeps one unused connection to each follower, and replaces it before its certificates expire.

// keepSpares keeps the followers' spare connections, until ctx ends.
func (s *Store) keepSpares(ctx context.Context) {
	for sleep.For(ctx, s.cfg.Autopilot.interval) {
		var wg sync.WaitGroup
		for _, server := range s.servers() {
			// A server that does not respond would hold up the others.
			if s.leads() && time.Since(s.wire.followers.confirmedAt(server.Address)) < s.cfg.LeaderLease {
				wg.Go(func() { s.wire.renewSpare(ctx, server) })
			}
		}
		wg.Wait()
	}
}

// renewSpare opens a spare connection if there is none, or if half of the time to its first expiry has passed.
func (w *wire) renewSpare(ctx context.Context, server raft.Server) {
	slot := &w.followers.at(server.Address).spare
	if old := slot.Load(); old != nil && time.Now().Before(old.renewAt) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	ownLife := time.Until(w.certs.current().cert.Leaf.NotAfter)
	c, err := w.dial(ctx, string(server.Address), protoRaft, string(server.ID))
	if err != nil {
		return // heartbeats report why
	}
	renewAt := time.Now().Add(min(ownLife, time.Until(c.cert.NotAfter)) / 2)
	if old := slot.Swap(&spareConn{c, renewAt}); old != nil {
		_ = old.Close()
	}
}

// spareConn is an unused connection, which its peer may have closed.
type spareConn struct {
	*peerConn
	renewAt time.Time
}
