package server

import (
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testwait"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

func TestBehind_StuckPublisherSendsDataPlanesElsewhere(t *testing.T) {
	t.Parallel()
	c := startTrio(t, func(cfg *Config) { cfg.CutOffAfter = 300 * time.Millisecond })
	c.nodes[0].group("g")
	rev := c.nodes[0].commit("g", put(serviceOf("pay", 8080))).GetRevision()
	n := c.followers()[0]
	dp := n.returningDataPlane("dp", "g", rev)
	published := n.srv.published.Swap(new(func(*state.State) bool { return false }))
	testwait.Until(t, "it is not ready", func() bool { return n.srv.Ready() != nil && n.srv.route().GetBehind() })
	testwait.Until(t, "its status says why", func() bool {
		st, err := n.ops.GetClusterStatus(n.ctx(), &musterv1.GetClusterStatusRequest{})
		return err == nil && !st.GetReady() && strings.Contains(st.GetNotReadyReason(), "not published")
	})
	testwait.Until(t, "the stream ends", func() bool { return dp.ended() != nil })
	// A data plane that has no other server is still served.
	testwait.Until(t, "a data plane is served", func() bool { return n.srv.serves() == nil })
	n.srv.published.Store(published)
	testwait.Until(t, "it is ready again", func() bool { return n.srv.Ready() == nil })
}
