package server

import (
	"context"
	"errors"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/musterhq/muster/raftstore"
	"github.com/musterhq/muster/server/xds"
)

var errPublisherBehind = errors.New("this server is behind: it has applied changes, but has not published them")

// watchPublisher sets publisherBehind while applied changes are not published in time, until ctx ends. The
// limit is longer than the store's, because a large compilation delays all servers alike.
func (s *Server) watchPublisher(ctx context.Context) error {
	ticker := time.NewTicker(max(s.cfg.CutOffAfter/5, time.Millisecond))
	defer ticker.Stop()
	limit := 3 * s.cfg.CutOffAfter
	target, since := s.store.State(), time.Now()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}
		behind := s.pub.Ready() && !(*s.published.Load())(target)
		if behind && time.Since(since) < limit {
			continue
		}
		if was := s.publisherBehind.Swap(behind); behind && !was {
			s.cfg.Logger.Warn("this server does not publish the changes that it applies, and is not ready", "limit", limit)
		}
		target, since = s.store.State(), time.Now()
	}
}

// behind reports whether this server keeps serving older configurations than the cluster has committed.
func (s *Server) behind() bool { return s.store.Behind() || s.publisherBehind.Load() }

// anotherReady reports whether data planes would be better off at another server.
func (s *Server) anotherReady(ctx context.Context) bool {
	peers, _ := s.store.Peers(ctx) // none if the store stops
	return slices.ContainsFunc(peers, func(p raftstore.Peer) bool { return p.Ready && !p.Self })
}

// rebalance asks data planes to try other servers while this one is cut off, behind or diverged, until ctx
// ends. Unless it has diverged, it serves those that return, as they may know no other server.
func (s *Server) rebalance(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	ask := func(why string, after time.Duration, times int, when func() bool) {
		s.xds.XDS().Rebalance(ctx, xds.Rebalancing{
			CutOff: when, After: after, Times: times, Why: why,
			Asked: func() { s.cfg.Logger.Warn("asking data planes to try other servers", "reason", why) },
		})
	}
	wg.Go(func() { ask("this server is cut off from its cluster", s.cfg.CutOffAfter, 5, s.cutOff) })
	wg.Go(func() {
		ask("this server's state differs from its cluster's", 0, 2, func() bool { return s.store.Diverged() != nil })
	})
	// Another server is known to be better, so this never gives up: new data planes may arrive at any time.
	ask("this server is behind its cluster", s.cfg.CutOffAfter/5, math.MaxInt, func() bool { return s.behind() && s.anotherReady(ctx) })
	return nil
}
