package dataplane

import (
	"context"
	"os"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// healthInterval is how often a client checks whether its upstream health has changed.
const healthInterval = 2 * time.Second

// reportHealth reports the upstream health to the server of a stream, once and after each change, until ctx
// ends.
func (c *Client) reportHealth(ctx context.Context, conn grpc.ClientConnInterface, server string) {
	if c.cfg.UpstreamHealth == nil {
		return
	}
	hostname, _ := os.Hostname() // empty if unknown
	tick := time.NewTicker(healthInterval)
	defer tick.Stop()
	var reported *musterv1.ReportHealthRequest
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		req := &musterv1.ReportHealthRequest{Group: c.cfg.Group, Node: c.cfg.NodeID, Hostname: hostname, UpstreamHealth: c.cfg.UpstreamHealth()}
		if proto.Equal(req, reported) || c.Status().Server != server {
			continue
		}
		reported = nil // a failed call may have had an effect
		switch _, err := musterv1.NewDataPlaneServiceClient(conn).ReportHealth(ctx, req); status.Code(err) {
		case codes.OK:
			reported = req
		case codes.Unimplemented:
			return // the upstream is older, or not muster
		}
	}
}
