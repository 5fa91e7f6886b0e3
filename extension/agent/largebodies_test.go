package agent

import (
	"context"
	"errors"
	"net/http"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	extprocv3 "github.com/envoyproxy/go-control-plane/envoy/service/ext_proc/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/wire"
)

// reader reads the body, and follows the response as code does.
type reader struct{}

func (reader) Request(_ context.Context, r *extension.Request) *extension.Response {
	if _, err := r.Body(); err != nil {
		return extension.Unreadable(err)
	}
	r.OnDone(func() {})
	return nil
}

// post plays Envoy, and returns the status of the agent's answer, or 0 if the request passes. The call stays open.
func post(t *testing.T, conn *grpc.ClientConn, limit string, size int, declared bool) int {
	t.Helper()
	ctx := metadata.AppendToOutgoingContext(t.Context(), wire.RouteStep+"p", "reader")
	if limit != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, wire.BodyLimitKey, limit)
	}
	stream, err := extprocv3.NewExternalProcessorClient(conn).Process(ctx)
	if err != nil {
		t.Fatal(err)
	}
	headers := &corev3.HeaderMap{}
	if declared {
		headers.Headers = append(headers.Headers, &corev3.HeaderValue{Key: "content-length", RawValue: []byte(strconv.Itoa(size))})
	}
	_ = stream.Send(&extprocv3.ProcessingRequest{Request: &extprocv3.ProcessingRequest_RequestHeaders{RequestHeaders: &extprocv3.HttpHeaders{Headers: headers}}})
	for {
		switch reply, err := stream.Recv(); {
		case err != nil:
			t.Fatal(err)
		case reply.GetRequestHeaders() != nil:
			_ = stream.Send(&extprocv3.ProcessingRequest{Request: &extprocv3.ProcessingRequest_RequestBody{RequestBody: &extprocv3.HttpBody{Body: make([]byte, size), EndOfStream: true}}})
		case reply.GetResponse() != nil:
			return int(reply.GetImmediateResponse().GetStatus().GetCode())
		}
	}
}

func TestServer_LargeBodies(t *testing.T) {
	t.Chdir(t.TempDir()) // for a short path
	const longest = 4 << 20
	host := extension.New(extension.Env{Memory: 32 * longest})
	host.Add(extension.Plugin{Name: "p", Step: func(string) extension.Step { return reader{} }})
	s := Start(host)
	defer s.Stop()
	if err := s.Listen("socket"); err != nil {
		t.Fatal(err)
	}
	conn, err := grpc.NewClient("unix:socket", grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	for _, c := range []struct {
		limit        string
		size, status int
	}{
		{"", wire.MaxBody, 0},
		{"", wire.MaxBody + 1, http.StatusRequestEntityTooLarge},
		{"no number", wire.MaxBody + 1, http.StatusRequestEntityTooLarge},
		{"2000000", 10, 0},
		{"2000000", 2000000, 0},
		{"2000000", 2000001, http.StatusRequestEntityTooLarge},
		// Together these exceed the room, so calls that stay open must have given it back.
		{"100000000", longest, 0},
		{"100000000", longest, 0},
		{"100000000", longest + 1, http.StatusRequestEntityTooLarge},
		{"100000000", 10 * longest, http.StatusRequestEntityTooLarge},
	} {
		for _, declared := range []bool{true, false} {
			if got := post(t, conn, c.limit, c.size, declared); got != c.status {
				t.Errorf("%+v, declared %v: got %d", c, declared, got)
			}
		}
	}
}

func TestBodyRoom_HasABoundedQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const memory = waitingDivisor * streamWindow // one may wait
		room, began := newBodyRoom(memory), time.Now()
		take := func() error { return room.take(t.Context(), memory/heldDivisor) }
		if err := take(); err != nil {
			t.Fatal(err)
		}
		waited := make(chan error)
		go func() { waited <- take() }()
		synctest.Wait()
		if err := take(); !errors.Is(err, errNoRoom) || time.Since(began) > 0 {
			t.Errorf("beside a full queue: %v after %v", err, time.Since(began))
		}
		room.bytes.Release(memory / heldDivisor)
		if err := <-waited; err != nil {
			t.Errorf("after a release: %v", err)
		}
		if err := take(); !errors.Is(err, errNoRoom) || time.Since(began) != maxWait {
			t.Errorf("without a release: %v after %v", err, time.Since(began))
		}
	})
}
