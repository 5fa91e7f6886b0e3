package fleet

import (
	"testing"
	"time"

	"github.com/musterhq/muster/server/xds"
)

func TestHasGRPCClients_FollowsReportsAndTheSavedFleet(t *testing.T) {
	n := newNetwork(t, always)
	connect(n.c, 1, "gateway")
	n.flush()
	if n.c.HasGRPCClients("g") || n.follower.HasGRPCClients("g") {
		t.Fatal("a gateway counts as a gRPC client")
	}
	connect(n.a, 1, "client", func(s *xds.Stream) { s.UserAgent = "gRPC Go/1.70.0" }).disconnect()
	n.flush()
	restarted, _ := newRegistry(t)
	restarted.Created("g", time.Unix(1, 0))
	restarted.Import(n.server.Export())
	for _, r := range []*Registry{n.a, n.mid, n.server, n.follower, restarted} {
		if !r.HasGRPCClients("g") {
			t.Errorf("%s knows no gRPC client", r.cfg.Server)
		}
	}
	restarted.Created("g", time.Unix(2, 0))
	if restarted.HasGRPCClients("g") {
		t.Error("a new group has the gRPC clients of the deleted one")
	}
}
