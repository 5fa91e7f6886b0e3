package agent

import (
	"context"
	"errors"
	"io"
	"net"
	"testing"

	extprocv3 "github.com/envoyproxy/go-control-plane/envoy/service/ext_proc/v3"
	"go.uber.org/goleak"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/wire"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

type stepFunc func(context.Context)

func (f stepFunc) Request(ctx context.Context, _ *extension.Request) *extension.Response {
	f(ctx)
	return nil
}

func TestServer_SurvivesItsPlugins(t *testing.T) {
	t.Chdir(t.TempDir()) // for a short path
	left, err := net.ListenUnix("unix", &net.UnixAddr{Name: "socket"})
	if err != nil {
		t.Fatal(err)
	}
	left.SetUnlinkOnClose(false) // as after a kill
	_ = left.Close()

	steps := map[string]stepFunc{"panics": func(context.Context) { panic("a bug") }, "waits": func(ctx context.Context) { <-ctx.Done() }}
	host := extension.New(extension.Env{})
	host.Add(extension.Plugin{Name: "p", New: func(id string, _ []byte) (any, error) { return steps[id], nil }})
	s := Start(host)
	defer s.Stop()
	if err := errors.Join(host.Configure("p", "panics", nil), host.Configure("p", "waits", nil), s.Listen("socket")); err != nil {
		t.Fatal(err)
	}
	if s.Listen("socket") == nil {
		t.Error("it takes a socket that is in use")
	}
	conn, err := grpc.NewClient("unix:socket", grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	call := func(id string) (*extprocv3.ProcessingResponse, error) {
		stream, err := extprocv3.NewExternalProcessorClient(conn).Process(metadata.AppendToOutgoingContext(t.Context(), wire.RouteStep+"p", id))
		if err != nil {
			t.Fatal(err)
		}
		_ = stream.Send(&extprocv3.ProcessingRequest{Request: &extprocv3.ProcessingRequest_RequestHeaders{RequestHeaders: &extprocv3.HttpHeaders{}}})
		return stream.Recv()
	}
	for _, id := range []string{"panics", "unknown"} {
		if reply, err := call(id); errors.Is(err, io.EOF) || reply.GetResponse() != nil {
			t.Errorf("%s: Envoy would let the request pass: %v, %v", id, reply, err)
		}
	}
	if reply, err := call("waits"); reply.GetOverrideMessageTimeout() == nil {
		t.Errorf("a slow step asks for no more time: %v, %v", reply, err)
	}
}
