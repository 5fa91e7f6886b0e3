package dataplane

import (
	"context"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/stats"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/testwait"
)

// picky stands in front of a fakeADS and refuses what some control planes refuse:
// compressed requests and, with only, streams that ask for other types.
type picky struct {
	discoveryv3.UnimplementedAggregatedDiscoveryServiceServer
	ads     *fakeADS
	only    []string
	refused atomic.Int64
}

// choosy ends a stream that asks for a type that is not there.
type choosy struct {
	discoveryv3.AggregatedDiscoveryService_DeltaAggregatedResourcesServer
	only    []string
	lacking error
}

func (c *choosy) Recv() (*discoveryv3.DeltaDiscoveryRequest, error) {
	r, err := c.AggregatedDiscoveryService_DeltaAggregatedResourcesServer.Recv()
	if err == nil && c.only != nil && !slices.Contains(c.only, r.GetTypeUrl()) {
		c.lacking = fmt.Errorf("request type %s does not match cache type %s", r.GetTypeUrl(), c.only[0])
		err = c.lacking
	}
	return r, err
}

type compression struct{ name string }

func (p *picky) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context {
	return context.WithValue(ctx, compression{}, &compression{})
}

func (p *picky) HandleRPC(ctx context.Context, s stats.RPCStats) {
	if h, ok := s.(*stats.InHeader); ok {
		ctx.Value(compression{}).(*compression).name = h.Compression
	}
}

func (p *picky) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context { return ctx }
func (p *picky) HandleConn(context.Context, stats.ConnStats)                       {}

func (p *picky) DeltaAggregatedResources(stream discoveryv3.AggregatedDiscoveryService_DeltaAggregatedResourcesServer) error {
	if c := stream.Context().Value(compression{}).(*compression); c.name != "" {
		p.refused.Add(1)
		return status.Errorf(codes.Unimplemented, "grpc: Decompressor is not installed for grpc-encoding %q", c.name)
	}
	c := &choosy{stream, p.only, nil}
	if err := p.ads.DeltaAggregatedResources(c); err != nil {
		return err
	}
	return c.lacking // Recv has ended
}

func (p *picky) serve(t *testing.T) (addr string) {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	srv := grpc.NewServer(grpc.StatsHandler(p))
	discoveryv3.RegisterAggregatedDiscoveryServiceServer(srv, p)
	var serving sync.WaitGroup
	serving.Go(func() { _ = srv.Serve(ln) }) // ends with Stop
	t.Cleanup(func() { srv.Stop(); serving.Wait() })
	return ln.Addr().String()
}

func TestUpstream_FallsBackToNoCompression(t *testing.T) {
	p := &picky{ads: newFakeADS(t)}
	cfg := config(&gatherer{})
	cfg.Servers, cfg.Compress = []string{p.serve(t)}, true
	c, _ := run(t, cfg)
	testwait.Until(t, "configured", func() bool { return c.Status().Configured })
	if n := p.refused.Load(); n != 1 {
		t.Errorf("it was asked with compression %d times", n)
	}
}

// gRPC's servers end connections that are pinged more often than every five minutes.
func TestUpstream_PingsOtherControlPlanesSeldom(t *testing.T) {
	ads := newFakeADS(t)
	ads.plain = true
	ads.set(map[string][]string{ClusterType: {"a@1"}})
	c, _ := run(t, config(&gatherer{}, ads))
	testwait.Until(t, "a calm connection", func() bool {
		c.upstream.mu.Lock()
		defer c.upstream.mu.Unlock()
		conn := c.upstream.conns[ads.addr]
		return conn != nil && conn.calm
	})
	ads.set(map[string][]string{ClusterType: {"a@2"}})
	testwait.Until(t, "a change over it", func() bool {
		a, _ := c.State().Get(ClusterType, "a")
		return a != nil && a.Version == "2"
	})
	if _, streams := ads.openStreams(); streams != 2 {
		t.Errorf("%d streams, want 2", streams)
	}
}

func TestClient_SkipsTypesThatEndStreams(t *testing.T) {
	ads := newFakeADS(t)
	ads.plain = true
	ads.set(map[string][]string{ClusterType: {"a@1"}, EndpointType: {"e@1"}})
	p := &picky{ads: ads, only: []string{ClusterType, EndpointType}}
	cfg := config(&gatherer{}, ads)
	cfg.Servers = []string{p.serve(t)}
	c, _ := run(t, cfg)
	testwait.Until(t, "both types", func() bool { return c.State().Len(ClusterType) == 1 && c.State().Len(EndpointType) == 1 })
}
