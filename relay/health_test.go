package relay

import (
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/dataplane"
	"github.com/musterhq/muster/internal/testwait"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func (c *centre) inspect() musterv1.InspectServiceClient {
	conn, err := grpc.NewClient(c.srv.AdminAddr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { _ = conn.Close() })
	return musterv1.NewInspectServiceClient(conn)
}

func TestHealth_ReachesTheServerThroughARelayAndAfterRestarts(t *testing.T) {
	t.Parallel()
	var recovered atomic.Bool
	health := func() *musterv1.UpstreamHealth {
		if recovered.Load() {
			return &musterv1.UpstreamHealth{}
		}
		return &musterv1.UpstreamHealth{Down: []*musterv1.DownNode{{Cluster: "service/s", Address: "10.0.0.1:80", Since: &timestamppb.Timestamp{Seconds: 1}}}}
	}
	reports := func(cfg *dataplane.Config) { cfg.UpstreamHealth = health }
	c := newCentre(t)
	c.group("g", nil)
	c.service("g", "s", 8080)
	addr := c.addr()
	r := newRelay(t, "relay", []string{addr})
	agent := newRelay(t, "envoy", []string{r.addr()}, func(cfg *Config) { cfg.Agent, cfg.Groups, cfg.UpstreamHealth = true, []string{"g"}, health })
	newPlane(t, "envoy", "g", []string{agent.addr()})
	newPlane(t, "below", "g", []string{r.addr()}, reports)
	newPlane(t, "direct", "g", []string{addr}, reports)
	newPlane(t, "silent", "g", []string{r.addr()})

	ctx, api := metadata.AppendToOutgoingContext(t.Context(), "authorization", "Bearer key"), c.inspect()
	downFor := func(want uint32) func() bool {
		return func() bool {
			resp, _ := api.GetUpstreamStatus(ctx, &musterv1.GetUpstreamStatusRequest{Group: "g"})
			var got uint32
			for _, n := range resp.GetDown() {
				got += n.GetDataPlanes()
			}
			return resp.GetReporting() == 3 && resp.GetUnknown() == 1 && got == want
		}
	}
	testwait.Until(t, "the server knows of the node", downFor(3))
	testwait.Until(t, "the server knows the way to the Envoy", func() bool {
		resp, _ := api.GetDataPlane(ctx, &musterv1.GetDataPlaneRequest{Group: "g", Id: "envoy"})
		way := resp.GetRelays()
		return len(way) == 2 && way[0].GetId() == "relay" && way[1].GetAgent() && way[1].GetConnected() && resp.GetDataPlane().GetHostname() != ""
	})

	if err := c.run.stop(); err != nil {
		t.Fatal(err)
	}
	api = centreIn(t, c.dir, addr).inspect()
	testwait.Until(t, "the restarted server knows of the node", downFor(3))
	recovered.Store(true)
	testwait.Until(t, "the server knows of the recovery", downFor(0))
}
