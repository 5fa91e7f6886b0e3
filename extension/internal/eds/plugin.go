package eds

import (
	"context"
	"errors"
	"io"
	"strconv"
	"sync"

	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	edsv3 "github.com/envoyproxy/go-control-plane/envoy/service/endpoint/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/internal/discovery"
	"github.com/musterhq/muster/wire"
)

// Plugin returns the plugin for a host with Env.Nodes.
func Plugin(h *extension.Host) extension.Plugin {
	h.Metrics.MustRegister(h.Nodes)
	return extension.Plugin{
		Name: discovery.Plugin, Run: h.Nodes.Run, Failing: h.Nodes.Failing,
		New: func(id string, text []byte) (any, error) {
			return h.Nodes.Open(id, text)
		},
		Register: func(s grpc.ServiceRegistrar) { edsv3.RegisterEndpointDiscoveryServiceServer(s, service{host: h}) },
	}
}

type service struct {
	edsv3.UnimplementedEndpointDiscoveryServiceServer
	host *extension.Host
}

// StreamEndpoints serves the endpoints of one cluster.
func (s service) StreamEndpoints(stream edsv3.EndpointDiscoveryService_StreamEndpointsServer) error {
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	if len(first.GetResourceNames()) != 1 {
		return status.Error(codes.InvalidArgument, "a stream must name one cluster")
	}
	id := first.GetResourceNames()[0]
	var sending sync.WaitGroup
	defer sending.Wait()
	ctx, cancel := context.WithCancel(stream.Context())
	defer cancel()
	sending.Go(func() {
		sent := 0
		s.host.Nodes.Follow(ctx, id, first.GetVersionInfo() != "", func(a *endpointv3.ClusterLoadAssignment) {
			sent++
			body, _ := anypb.New(a) // its strings are valid UTF-8
			version := strconv.Itoa(sent)
			// After an error Recv fails too.
			_ = stream.Send(&discoveryv3.DiscoveryResponse{TypeUrl: wire.EndpointType, VersionInfo: version, Nonce: version, Resources: []*anypb.Any{body}})
		})
	})
	for {
		request, err := stream.Recv()
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return err
		case request.GetErrorDetail() != nil:
			s.host.ReportDependency(discovery.ServiceKind, id, errors.New("the nodes were rejected by Envoy: "+request.GetErrorDetail().GetMessage()))
		default:
			s.host.ReportDependency(discovery.ServiceKind, id, nil)
		}
	}
}
