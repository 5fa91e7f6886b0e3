package server

import (
	"context"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/internal/top"
)

// trafficToLeader passes on what this server's data planes and relays counted for a rollout.
func (s *Server) trafficToLeader(ctx context.Context, t *musterv1.RolloutTraffic) error {
	m := &musterv1.PeerMessage{Message: &musterv1.PeerMessage_RolloutTraffic{RolloutTraffic: t}}
	_, err := askLeader(ctx, s.store, false, m, (*musterv1.PeerMessage).GetRolloutTraffic)
	return err
}

// watchedToLeader passes on what they counted for a watch.
func (s *Server) watchedToLeader(ctx context.Context, t *musterv1.WatchedTraffic) error {
	m := &musterv1.PeerMessage{Message: &musterv1.PeerMessage_WatchedTraffic{WatchedTraffic: t}}
	_, err := askLeader(ctx, s.store, false, m, (*musterv1.PeerMessage).GetWatchedTraffic)
	return err
}

// trafficFromLeader is for admin.Config.Traffic.
func (s *Server) trafficFromLeader(ctx context.Context, req *musterv1.GetTrafficRequest) (*musterv1.GetTrafficResponse, error) {
	m := &musterv1.PeerMessage{Message: &musterv1.PeerMessage_TrafficRequest{TrafficRequest: req}}
	return askLeader(ctx, s.store, true, m, (*musterv1.PeerMessage).GetTrafficResponse)
}

// newBoard returns the watches of this server as the leader. They reach its own port directly, and the other servers
// with its presence.
func (s *Server) newBoard() *top.Board {
	b := top.New(top.Config{
		Group: func(id string) (*state.Group, bool) {
			g, found := s.store.State().Group(id)
			return g, found && g.ID() == id && s.leads()
		},
		Connected: s.fleet.Live, Renew: s.xds.WatchTraffic, Now: time.Now,
	})
	s.present.ownWatches, s.present.watchTraffic = b.Watches, s.xds.WatchTraffic
	return b
}

func (s *Server) leadWatches(ctx context.Context) error { return every(ctx, top.Tick, s.top.Advance) }
