package cli

import (
	"context"

	"github.com/musterhq/muster/internal/failover"
	"github.com/musterhq/muster/internal/level"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// preferLed selects the first server that has a leader and is ready, or else one that has a leader:
// the others may have an outdated view of the cluster.
func (c *client) preferLed(ctx context.Context) { c.preferLedWith(ctx, 0) }

// preferLedWith is preferLed among the servers that have a feature; among all if need is 0.
func (c *client) preferLedWith(ctx context.Context, need level.Feature) {
	servers := c.Servers.Servers()
	if len(servers) == 1 {
		return
	}
	var best *failover.Server
	bestLed := false
	for _, s := range servers {
		answer, err := c.statusAt(ctx, s)
		if err == nil && need != 0 && !c.hasFeature(ctx, s, need) {
			continue
		}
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

func (c *client) hasFeature(ctx context.Context, s *failover.Server, need level.Feature) bool {
	ctx, cancel := context.WithTimeout(ctx, min(failover.ResponseTimeout, c.App.RequestTimeout))
	defer cancel()
	return failover.Require(ctx, s, need, "") == nil
}

func (c *client) statusAt(ctx context.Context, s *failover.Server) (*musterv1.GetClusterStatusResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, min(failover.ResponseTimeout, c.App.RequestTimeout))
	defer cancel()
	return musterv1.NewClusterServiceClient(s).GetClusterStatus(ctx, &musterv1.GetClusterStatusRequest{})
}
