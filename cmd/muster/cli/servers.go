package cli

import (
	"context"

	"github.com/musterhq/muster/internal/failover"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// preferLed selects the first server that has a leader and is ready, or else one that has a leader:
// the others may have an outdated view of the cluster.
func (c *client) preferLed(ctx context.Context) {
	servers := c.Servers.Servers()
	if len(servers) == 1 {
		return
	}
	var best *failover.Server
	bestLed := false
	for _, s := range servers {
		answer, err := c.statusAt(ctx, s)
		led := answer.GetLeaderId() != ""
		if led && answer.GetReady() {
			best = s
			break
		}
		if led && !bestLed || err == nil && best == nil {
			best, bestLed = s, led
		}
	}
	if best != nil {
		c.Servers.Select(best)
	}
}

func (c *client) statusAt(ctx context.Context, s *failover.Server) (*musterv1.GetClusterStatusResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, min(failover.ResponseTimeout, c.App.RequestTimeout))
	defer cancel()
	return musterv1.NewClusterServiceClient(s).GetClusterStatus(ctx, &musterv1.GetClusterStatusRequest{})
}
