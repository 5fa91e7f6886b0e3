//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/interop"
	testgrpc "google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/grpc/status"
)

// interopConfig takes a certificate, its key and the server's address. The route sleeping keeps a deadline in nanoseconds from the server,
// which timeout_on_sleeping_server expects to stay silent. A server that knows the deadline resets the stream, and on a busy machine
// the proxy's UNAVAILABLE for that can overtake the client's timer.
const interopConfig = `
ssls: [{id: a, snis: [a.test], cert: %q, key: %q}]
upstreams: [{id: a, scheme: grpc, nodes: {%q: 1}}]
routes:
- {id: a, uri: /*, upstream_id: a}
- id: sleeping
  uri: /*
  priority: 1
  vars: [[http_grpc_timeout, "~~", "n$"]]
  plugins: {proxy-rewrite: {headers: {remove: [grpc-timeout]}}}
  upstream_id: a
`

func TestGRPCInterop_PassesThroughDataPlanes(t *testing.T) {
	t.Parallel()
	program := filepath.Join(t.TempDir(), "grpcinterop")
	if out, err := exec.CommandContext(t.Context(), "go", "build", "-o", program, "./internal/grpcinterop").CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer()
	testgrpc.RegisterTestServiceServer(server, interop.NewTestServer())
	served := make(chan error, 1)
	go func() { served <- server.Serve(l) }()
	t.Cleanup(func() {
		server.Stop()
		if err := <-served; err != nil {
			t.Error(err)
		}
	})

	leaf, err := authority.Leaf("a.test")
	if err != nil {
		t.Fatal(err)
	}
	s := newSite(t, 0)
	revision, err := s.sync(t.Context(), "default", fmt.Sprintf(interopConfig, leaf.CertPEM, leaf.KeyPEM, l.Addr()))
	if err != nil {
		t.Fatal(err)
	}
	planes := s.planes(t, "default")
	if err := s.wait(t.Context(), "default", revision, len(planes)); err != nil {
		t.Fatal(err)
	}
	for _, p := range planes {
		if err := p.settled(t.Context()); err != nil {
			t.Fatal(err)
		}
		for _, args := range [][]string{{p.gate.HTTP}, {p.gate.HTTPS, authority.CertPEM}} {
			if out, err := exec.CommandContext(t.Context(), program, args...).CombinedOutput(); err != nil {
				t.Errorf("%s at %s: %v\n%s", p.name, args[0], err, out)
			} else {
				t.Logf("%s at %s: %d tests pass", p.name, args[0], strings.Count(string(out), "\n"))
			}
		}
		if err := endedByServer(t.Context(), p.gate.HTTP); status.Code(err) != codes.Unauthenticated {
			t.Errorf("%s: a call that the server ends first: %v", p.name, err)
		}
	}
}

// endedByServer returns the result of a bidirectional call whose client stays silent after one exchange. The
// interoperability tests always close their side.
func endedByServer(ctx context.Context, addr string) error {
	ctx, cancel := context.WithTimeout(ctx, ackTimeout)
	defer cancel()
	conn, err := grpc.NewClient(addr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return err
	}
	defer conn.Close()
	call, err := testgrpc.NewTestServiceClient(conn).FullDuplexCall(ctx)
	if err != nil {
		return err
	}
	for _, req := range []*testgrpc.StreamingOutputCallRequest{
		{ResponseParameters: []*testgrpc.ResponseParameters{{Size: 1}}},
		{ResponseStatus: &testgrpc.EchoStatus{Code: int32(codes.Unauthenticated), Message: "token expired"}},
	} {
		if err := call.Send(req); err != nil {
			return err
		}
		if _, err := call.Recv(); err != nil {
			return err
		}
	}
	return nil
}
