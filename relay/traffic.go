package relay

import (
	"context"
	"errors"

	"github.com/musterhq/muster/internal/traffic"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// trafficUpstream passes on what a group's data planes counted for a rollout.
func (r *Relay) trafficUpstream(ctx context.Context, t *musterv1.RolloutTraffic) error {
	return r.reportUpstream(ctx, t.GetGroup(), &musterv1.ReportTrafficRequest{Node: r.cfg.ID, Relay: true, Traffic: t})
}

// watchedUpstream passes on what they counted for a watch.
func (r *Relay) watchedUpstream(ctx context.Context, t *musterv1.WatchedTraffic) error {
	return r.reportUpstream(ctx, t.GetGroup(), &musterv1.ReportTrafficRequest{Node: r.cfg.ID, Relay: true, Watched: t})
}

// reportUpstream sends a report to where the relay follows its group.
func (r *Relay) reportUpstream(ctx context.Context, group string, req *musterv1.ReportTrafficRequest) error {
	r.groups.mu.Lock()
	sub := r.groups.groups[group]
	r.groups.mu.Unlock()
	// Two relays that follow each other would pass the same report back and forth.
	if sub == nil || r.control.Route().GetCutOff() {
		return errors.New("this relay has no route to a server with the group")
	}
	return traffic.Report(ctx, sub.client.Conn, req)
}
