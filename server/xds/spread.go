package xds

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Load says how the data planes that connect to servers directly are distributed.
type Load struct {
	// Here counts those of this server, All those of all servers.
	Here, All int
	// Peers has the other servers that are reachable, by id. A value changes when its server restarts,
	// and is empty while it is not known.
	Peers map[string]string
}

// excess returns how many data planes this server should give up. A small imbalance is not worth it.
func (l Load) excess() int {
	servers := len(l.Peers) + 1
	share := (l.All + servers - 1) / servers
	if l.Here-share <= max(1, share/10) {
		return 0
	}
	return l.Here - share
}

const (
	// After a server has come back, the others shed load in spreadRounds rounds. There are several, as
	// a data plane may pick another full server, and only a few, as it may know no other.
	spreadInterval = 15 * time.Second
	spreadRounds   = 4
	// handOver is how long a data plane that was asked to move still counts as connected.
	handOver = 5 * time.Second
)

var errSpread = status.Error(codes.Unavailable, "this server has more than its share of the data planes: connect to another one")

// Spread asks the data planes above this server's share to connect elsewhere whenever another server has
// come back, until ctx ends. It leaves alone those that choose their server themselves.
func (s *Server) Spread(ctx context.Context, load func() Load) {
	known, rounds := map[string]string{}, 0
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(spreadInterval): // vet:allow an unreferenced timer is garbage collected
		}
		l, peers := load(), map[string]string{}
		for id, instance := range l.Peers {
			peers[id] = known[id]
			if instance != "" && instance != known[id] {
				peers[id], rounds = instance, spreadRounds
			}
		}
		known = peers
		if rounds > 0 {
			rounds--
			s.shed(ctx, l)
		}
	}
}

// shed asks the movable data planes' part of the excess to move.
func (s *Server) shed(ctx context.Context, l Load) {
	if l.excess() == 0 {
		return
	}
	streams := slices.DeleteFunc(s.open(), func(st *stream) bool { return !st.movable.Load() || st.reason.Load() != nil })
	rand.Shuffle(len(streams), func(i, j int) { streams[i], streams[j] = streams[j], streams[i] })
	streams = streams[:(len(streams)*l.excess()+l.Here/2)/l.Here]
	if len(streams) > 0 {
		s.cfg.Logger.Info("asking data planes to move to other servers", "asked", len(streams), "here", l.Here, "all", l.All)
	}
	for _, st := range streams {
		select {
		case <-ctx.Done():
			return
		case <-time.After(goAwayEach): // vet:allow an unreferenced timer is garbage collected
			s.sendAway(st, errSpread)
		}
	}
}

// awaitHandOver gives a data plane that was asked to move the time to appear at another server.
func (s *Server) awaitHandOver() {
	select {
	case <-time.After(handOver): // vet:allow an unreferenced timer is garbage collected
	case <-s.stopped:
	}
}
