package ops

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/reflection"
	"google.golang.org/grpc/status"
)

// RegisterTools adds health checks and reflection to the gRPC server of an xDS port. Call it
// after all other registrations, which reflection describes.
func RegisterTools(srv *grpc.Server, ready func() error) {
	grpc_health_v1.RegisterHealthServer(srv, healthChecks{ready: ready})
	reflection.Register(srv)
}

// healthChecks implements Check only: streams of Watch would belong to no data plane.
type healthChecks struct {
	grpc_health_v1.UnimplementedHealthServer
	ready func() error
}

func (h healthChecks) Check(_ context.Context, req *grpc_health_v1.HealthCheckRequest) (*grpc_health_v1.HealthCheckResponse, error) {
	switch {
	case req.GetService() != "":
		return nil, status.Error(codes.NotFound, "only the health of the whole port is reported: leave the service name empty")
	case h.ready() != nil:
		return &grpc_health_v1.HealthCheckResponse{Status: grpc_health_v1.HealthCheckResponse_NOT_SERVING}, nil
	}
	return &grpc_health_v1.HealthCheckResponse{Status: grpc_health_v1.HealthCheckResponse_SERVING}, nil
}
