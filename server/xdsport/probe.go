package xdsport

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// sourceService implements muster.v1.SourceService.
type sourceService struct {
	musterv1.UnimplementedSourceServiceServer
	port *Port
}

// Probe implements SourceService. It gives no reason, which could name other tenants' groups.
func (s sourceService) Probe(context.Context, *musterv1.ProbeRequest) (*musterv1.ProbeResponse, error) {
	cfg := &s.port.cfg
	route := cfg.Route()
	if route.GetCutOff() || cfg.Serves() != nil || cfg.Ready() != nil {
		return nil, status.Error(codes.Unavailable, "this source is not ready, or receives no changes")
	}
	return &musterv1.ProbeResponse{Hops: uint32(len(route.GetRelays())), Spread: durationpb.New(s.port.xds.MoveTime())}, nil
}
