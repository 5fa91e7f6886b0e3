package xdsport

import (
	"context"
	"errors"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/extension/limits/lease"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/wire"
)

// leaseService gives leases of a group to whoever may subscribe to it.
type leaseService struct {
	musterv1.UnimplementedLeaseServiceServer
	port *Port
}

// Lease implements musterv1.LeaseServiceServer.
func (s leaseService) Lease(ctx context.Context, req *musterv1.LeaseRequest) (*musterv1.LeaseResponse, error) {
	node := &corev3.Node{Id: req.GetNode(), Cluster: req.GetGroup()}
	if req.GetRelay() {
		node.UserAgentName = wire.RelayAgent
	}
	group, err := s.port.authorizeDataPlane(ctx, node)
	if err != nil {
		return nil, err
	}
	resp, err := s.port.cfg.Leases.Lease(group, req)
	switch {
	case errors.Is(err, lease.ErrFull):
		return nil, status.Error(codes.ResourceExhausted, err.Error())
	case err != nil:
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	return resp, nil
}
