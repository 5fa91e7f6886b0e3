//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"net"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"

	"github.com/musterhq/muster/internal/sleep"
)

// A gRPC server with default settings ends all calls of a client that pings three times within five minutes of its silence (gRFC A8).
func TestGRPC_QuietCallSurvives(t *testing.T) {
	t.Parallel()
	const quiet = 3 * time.Minute
	ln, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var serving sync.WaitGroup
	defer serving.Wait()
	server, service := grpc.NewServer(), health.NewServer()
	grpc_health_v1.RegisterHealthServer(server, service)
	serving.Go(func() { _ = server.Serve(ln) })
	defer server.Stop()

	s := newSiteHere(t)
	s.group(t, "quiet")
	config := fmt.Sprintf("routes: [{id: feed, uri: /*, upstream: {scheme: grpc, timeout: {connect: 5, send: 3600, read: 3600}, nodes: {%q: 1}}}]", ln.Addr())
	revision, err := s.sync(t.Context(), "quiet", config)
	if err != nil {
		t.Fatal(err)
	}
	planes := s.planes(t, "quiet")
	if err := s.wait(t.Context(), "quiet", revision, len(planes)); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*quiet)
	defer cancel()
	watches := map[string]grpc_health_v1.Health_WatchClient{}
	for _, p := range planes {
		watches[p.name] = watchHealth(ctx, t, p)
	}
	sleep.For(ctx, quiet)
	service.SetServingStatus("", grpc_health_v1.HealthCheckResponse_NOT_SERVING)
	for name, watch := range watches {
		if resp, err := watch.Recv(); resp.GetStatus() != grpc_health_v1.HealthCheckResponse_NOT_SERVING {
			t.Errorf("%s: after %v of silence: %v, %v", name, quiet, resp, err)
		}
	}
}

// watchHealth begins a streaming call through a data plane, and reads its first message.
func watchHealth(ctx context.Context, t *testing.T, p *plane) grpc_health_v1.Health_WatchClient {
	t.Helper()
	if err := p.settled(ctx); err != nil {
		t.Fatal(err)
	}
	conn, err := grpc.NewClient(p.gate.HTTP, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	watch, err := grpc_health_v1.NewHealthClient(conn).Watch(ctx, &grpc_health_v1.HealthCheckRequest{})
	if err == nil {
		_, err = watch.Recv()
	}
	if err != nil {
		t.Fatalf("%s: %v", p.name, err)
	}
	return watch
}
