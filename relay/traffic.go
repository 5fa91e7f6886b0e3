package relay

import (
	"context"
	"errors"

	"github.com/musterhq/muster/internal/traffic"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// trafficUpstream passes on what a group's data planes counted for a rollout, where the relay follows that group.
func (r *Relay) trafficUpstream(ctx context.Context, t *musterv1.RolloutTraffic) error {
	r.groups.mu.Lock()
	sub := r.groups.groups[t.GetGroup()]
	r.groups.mu.Unlock()
	// Two relays that follow each other would pass the same report back and forth.
	if sub == nil || r.control.Route().GetCutOff() {
		return errors.New("this relay has no route to a server with the group")
	}
	return traffic.Report(ctx, sub.client.Conn, &musterv1.ReportTrafficRequest{Node: r.cfg.ID, Relay: true, Traffic: t})
}
