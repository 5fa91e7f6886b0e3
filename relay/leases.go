package relay

import (
	"context"
	"errors"

	"github.com/musterhq/muster/extension/limits/lease"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// leaseUpstream renews the leases of a group's data planes, where the relay follows that group.
func (r *Relay) leaseUpstream(ctx context.Context, req *musterv1.LeaseRequest) (*musterv1.LeaseResponse, error) {
	r.groups.mu.Lock()
	sub := r.groups.groups[req.GetGroup()]
	r.groups.mu.Unlock()
	// Two relays that follow each other would count the same requests again and again.
	if sub == nil || r.control.Route().GetCutOff() {
		return nil, errors.New("this relay has no route to a server with the group")
	}
	req.Node, req.Relay = r.cfg.ID, true
	return lease.Call(ctx, sub.client.Conn, req)
}
