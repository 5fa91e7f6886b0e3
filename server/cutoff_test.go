package server

import (
	"errors"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/testwait"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestCutOff_SendsDataPlanesElsewhere(t *testing.T) {
	t.Parallel()
	c := startTrio(t, func(cfg *Config) { cfg.CutOffAfter = 200 * time.Millisecond })
	c.nodes[0].group("g")
	rev := c.nodes[0].commit("g", put(serviceOf("pay", 8080))).GetRevision()
	// The leader remains: a follower would lead for a moment after the leader's stop.
	n := c.nodes[c.leader()]
	dp := n.returningDataPlane("dp", "g", rev)
	for _, other := range c.followers() {
		if err := other.stop(); err != nil {
			t.Fatal(err)
		}
	}
	testwait.Until(t, "the stream ends", func() bool { return dp.ended() != nil })
	if err := dp.ended(); status.Code(err) != codes.Unavailable || !strings.Contains(err.Error(), "cut off from its cluster") {
		t.Errorf("it ended with %v", err)
	}
	if !n.srv.route().GetCutOff() {
		t.Error("relays get no report")
	}
	n.returningDataPlane("dp", "g", rev)
}

// returningDataPlane connects a group's only data plane until it is synced. A server that is cut off or
// behind ends its streams several times, and a data plane that knows no other server returns.
func (n *node) returningDataPlane(id, group string, revision uint64) *adsClient {
	n.t.Helper()
	dp := n.dataPlane(id, group)
	testwait.Until(n.t, "a data plane that returns is served", func() bool {
		if dp.ended() != nil {
			dp = n.dataPlane(id, group)
		}
		resp, err := n.dps.ListDataPlanes(n.ctx(), &musterv1.ListDataPlanesRequest{Group: group})
		planes := resp.GetDataPlanes()
		return err == nil && len(planes) == 1 && planes[0].GetState() == synced && planes[0].GetRevision() == revision
	})
	return dp
}

func TestCutOff_RemovedServerServesNobody(t *testing.T) {
	t.Parallel()
	c := startTrio(t, func(cfg *Config) { cfg.CutOffAfter = 200 * time.Millisecond })
	c.nodes[0].group("g")
	rev := c.nodes[0].commit("g", put(serviceOf("pay", 8080))).GetRevision()
	leader := c.leader()
	gone := (leader + 1) % 3
	n := c.nodes[gone]
	dp := n.returningDataPlane("dp", "g", rev)
	if _, err := c.nodes[leader].ops.RemovePeer(n.ctx(), &musterv1.RemovePeerRequest{Id: c.cfgs[gone].ServerID}); err != nil {
		t.Fatal(err)
	}
	testwait.Until(t, "it knows", func() bool { return errors.Is(n.srv.serves(), errRemoved) && n.srv.Ready() != nil })
	testwait.Until(t, "the stream ends", func() bool { return dp.ended() != nil })
	again := n.dataPlane("dp", "g")
	testwait.Until(t, "the next stream ends", func() bool { return again.ended() != nil })
	if err := again.ended(); status.Code(err) != codes.Unavailable || !strings.Contains(err.Error(), "removed") || again.responses > 0 {
		t.Errorf("%d responses and %v", again.responses, err)
	}
}
