package cli

import (
	"context"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"

	releases "github.com/musterhq/muster/internal/release"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// slowServer misses the deadline of the first request for its xDS port.
type slowServer struct {
	musterv1.UnimplementedAdminServiceServer
	musterv1.UnimplementedJoinTokenServiceServer
	asked atomic.Bool
}

func (s *slowServer) GetServerInfo(ctx context.Context, _ *musterv1.GetServerInfoRequest) (*musterv1.GetServerInfoResponse, error) {
	if !s.asked.Swap(true) {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return &musterv1.GetServerInfoResponse{Level: uint32(releases.Current), Xds: &musterv1.XDSPort{Address: "127.0.0.1:8501", Tls: true}}, nil
}

func (*slowServer) CreateJoinToken(_ context.Context, req *musterv1.CreateJoinTokenRequest) (*musterv1.CreateJoinTokenResponse, error) {
	kept := &musterv1.JoinToken{Role: req.GetRole(), Sha256: make([]byte, 32)}
	return &musterv1.CreateJoinTokenResponse{Token: strings.Join(req.GetServers(), ","), Kept: kept}, nil
}

func TestJoinToken_HasTheAddressOfASlowServer(t *testing.T) {
	t.Parallel()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server, slow := grpc.NewServer(), &slowServer{}
	musterv1.RegisterAdminServiceServer(server, slow)
	musterv1.RegisterJoinTokenServiceServer(server, slow)
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(listener) })
	t.Cleanup(func() { server.Stop(); serving.Wait() })

	vars := map[string]string{"MUSTER_ADDR": listener.Addr().String(), "MUSTER_API_KEY": "key"}
	if _, token, said := run(t, t.TempDir(), vars, "join-token", "create", "--for", "server"); token != "127.0.0.1:8501\n" {
		t.Errorf("the token is for %q: %s", token, said)
	}
}
