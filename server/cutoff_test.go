package server

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestCutOff_SendsDataPlanesElsewhere(t *testing.T) {
	t.Parallel()
	c := startTrio(t, func(cfg *Config) { cfg.CutOffAfter = 200 * time.Millisecond })
	c.nodes[0].group("g")
	rev := c.nodes[0].commit("g", put(serviceOf("pay", 8080))).GetRevision()
	// The leader remains: a follower would lead for a moment after the leader's stop.
	n := c.nodes[c.leader()]
	dp := n.dataPlane("dp", "g")
	n.until("g", "dp", synced, rev)
	for _, other := range c.followers() {
		if err := other.stop(); err != nil {
			t.Fatal(err)
		}
	}
	eventually(t, "the stream ends", func() bool { return dp.ended() != nil })
	if err := dp.ended(); status.Code(err) != codes.Unavailable || !strings.Contains(err.Error(), "cut off from its cluster") {
		t.Errorf("it ended with %v", err)
	}
	if !n.srv.route().GetCutOff() {
		t.Error("relays get no report")
	}
	n.dataPlane("dp", "g")
	n.until("g", "dp", synced, rev)
}

func TestCutOff_RemovedServerServesNobody(t *testing.T) {
	t.Parallel()
	c := startTrio(t, func(cfg *Config) { cfg.CutOffAfter = 200 * time.Millisecond })
	c.nodes[0].group("g")
	rev := c.nodes[0].commit("g", put(serviceOf("pay", 8080))).GetRevision()
	leader := c.leader()
	gone := (leader + 1) % 3
	n := c.nodes[gone]
	dp := n.dataPlane("dp", "g")
	n.until("g", "dp", synced, rev)
	if _, err := c.nodes[leader].ops.RemovePeer(n.ctx(), &musterv1.RemovePeerRequest{Id: c.cfgs[gone].ServerID}); err != nil {
		t.Fatal(err)
	}
	eventually(t, "it knows", func() bool { return n.srv.Ready() != nil })
	eventually(t, "the stream ends", func() bool { return dp.ended() != nil })
	again := n.dataPlane("dp", "g")
	eventually(t, "the next stream ends", func() bool { return again.ended() != nil })
	if err := again.ended(); status.Code(err) != codes.Unavailable || !strings.Contains(err.Error(), "removed") || again.responses > 0 {
		t.Errorf("%d responses and %v", again.responses, err)
	}
}
