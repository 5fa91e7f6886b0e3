package relay

import (
	"sync/atomic"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/dataplane"
	"github.com/musterhq/muster/internal/testwait"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestDependencies_ReachTheServerThroughARelay(t *testing.T) {
	t.Parallel()
	var healthy atomic.Bool
	failing := func() []*musterv1.FailingDependency {
		if healthy.Load() {
			return nil
		}
		return []*musterv1.FailingDependency{{Kind: "redis", Address: "r:6379", Cause: "refused", Since: &timestamppb.Timestamp{Seconds: 1}}}
	}
	c := newCentre(t)
	c.group("g", nil)
	c.service("g", "s", 8080)
	r := newRelay(t, "relay", []string{c.addr()})
	agent := newRelay(t, "envoy", []string{r.addr()}, func(cfg *Config) { cfg.Agent, cfg.Groups, cfg.FailingDependencies = true, []string{"g"}, failing })
	newPlane(t, "envoy", "g", []string{agent.addr()})
	newPlane(t, "gateway", "g", []string{r.addr()}, func(cfg *dataplane.Config) { cfg.FailingDependencies = failing })
	both := func(want int) func() bool {
		return func() bool {
			planes := c.planes("g").GetDataPlanes()
			return len(planes) == 2 && len(planes[0].GetFailingDependencies()) == want && len(planes[1].GetFailingDependencies()) == want
		}
	}
	testwait.Until(t, "the server knows of the failure", both(1))
	healthy.Store(true)
	testwait.Until(t, "the server knows of the recovery", both(0))
}
