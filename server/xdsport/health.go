package xdsport

import (
	"context"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// ReportHealth implements musterv1.DataPlaneServiceServer.
func (s dataPlaneService) ReportHealth(ctx context.Context, req *musterv1.ReportHealthRequest) (*musterv1.ReportHealthResponse, error) {
	group, err := s.port.authorizeDataPlane(ctx, &corev3.Node{Id: req.GetNode(), Cluster: req.GetGroup()})
	if err != nil {
		return nil, err
	}
	if !s.port.cfg.Fleet.SetHealth(group, req.GetNode(), req.GetHostname(), req.GetUpstreamHealth()) {
		return nil, status.Error(codes.NotFound, "the data plane has no xDS stream here")
	}
	return &musterv1.ReportHealthResponse{}, nil
}
