package cli

import (
	"context"

	"github.com/musterhq/muster/internal/failover"
	"github.com/musterhq/muster/internal/release"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// preferLed selects the first server that has a leader and is ready, or else one that has a leader:
// the others may have an outdated view of the cluster.
func (c *client) preferLed(ctx context.Context) { c.preferLedOf(ctx, 0) }

// preferLedOf is preferLed among the servers of a release or a later one. It returns false if none of them responds.
func (c *client) preferLedOf(ctx context.Context, n release.Number) bool {
	servers := c.Servers.Servers()
	if len(servers) == 1 {
		return true
	}
	var best *failover.Server
	bestLed := false
	for _, s := range servers {
		answer, err := c.statusAt(ctx, s)
		if err == nil && n != 0 && c.releaseAt(ctx, s) < n {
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
	return best != nil
}

// releaseAt returns the release of a server, or 0 if it does not respond.
func (c *client) releaseAt(ctx context.Context, s *failover.Server) release.Number {
	ctx, cancel := context.WithTimeout(ctx, min(failover.ResponseTimeout, c.App.RequestTimeout))
	defer cancel()
	info, _ := musterv1.NewAdminServiceClient(s).GetServerInfo(ctx, &musterv1.GetServerInfoRequest{})
	return release.Number(info.GetLevel())
}

func (c *client) statusAt(ctx context.Context, s *failover.Server) (*musterv1.GetClusterStatusResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, min(failover.ResponseTimeout, c.App.RequestTimeout))
	defer cancel()
	return musterv1.NewClusterServiceClient(s).GetClusterStatus(ctx, &musterv1.GetClusterStatusRequest{})
}
