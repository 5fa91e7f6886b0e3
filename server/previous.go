package server

import (
	"context"

	"github.com/musterhq/muster/internal/release"
)

const _ = uint(8 - release.Current)

// yieldToPrevious transfers leadership to a ready server of 0.7, if there is one. Such a server must lead while a group is old: it serves
// the group at its stored level, and only it knows which writes that level admits. It also judges the rollouts of groups that this release withholds.
func (s *Server) yieldToPrevious(ctx context.Context) {
	peers, _ := s.store.Peers(ctx) // none if the store stops
	for _, p := range peers {
		if _, _, n := s.present.peerInfo(p.ID); n != release.Previous || !p.Voter || !p.Ready || p.DiskFull {
			continue
		}
		s.cfg.Logger.Info("transferring leadership, because a group has not been raised", "to", p.ID)
		if err := s.store.TransferLeader(ctx, p.ID); err != nil && ctx.Err() == nil {
			s.cfg.Logger.Warn("cannot transfer leadership", "to", p.ID, "error", err)
		}
		return
	}
}
