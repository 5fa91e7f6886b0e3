package server

import (
	"context"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// trafficToLeader passes on what this server's data planes and relays counted for a rollout.
func (s *Server) trafficToLeader(ctx context.Context, t *musterv1.RolloutTraffic) error {
	m := &musterv1.PeerMessage{Message: &musterv1.PeerMessage_RolloutTraffic{RolloutTraffic: t}}
	_, err := askLeader(ctx, s.store, false, m, (*musterv1.PeerMessage).GetRolloutTraffic)
	return err
}
