package auth

import (
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/internal/slots"
)

// stalledAdmin holds each commit until release is closed.
type stalledAdmin struct {
	musterv1.UnimplementedAdminServiceServer
	held    atomic.Int32
	release chan struct{}
}

func (s *stalledAdmin) Commit(context.Context, *musterv1.CommitRequest) (*musterv1.CommitResponse, error) {
	s.held.Add(1)
	<-s.release
	return &musterv1.CommitResponse{}, nil
}

func (s *stalledAdmin) CommitInParts(stream musterv1.AdminService_CommitInPartsServer) error {
	for {
		if _, err := stream.Recv(); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return err
		}
	}
	resp, _ := s.Commit(stream.Context(), nil)
	return stream.SendAndClose(&musterv1.CommitInPartsResponse{Commit: resp})
}

func serveBounded(t *testing.T, a *Authenticator, admin musterv1.AdminServiceServer) musterv1.AdminServiceClient {
	t.Helper()
	srv := grpc.NewServer(grpc.UnaryInterceptor(a.Unary), grpc.StreamInterceptor(a.Stream), grpc.MaxRecvMsgSize(2*slots.Large))
	musterv1.RegisterAdminServiceServer(a.Registrar(srv), admin)
	listener := bufconn.Listen(1 << 20)
	var serving sync.WaitGroup
	serving.Go(func() { _ = srv.Serve(listener) })
	conn, err := grpc.NewClient("passthrough:///test", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return listener.DialContext(ctx) }))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = conn.Close()
		srv.Stop()
		serving.Wait()
	})
	return musterv1.NewAdminServiceClient(conn)
}

func withKey(t *testing.T, key string) context.Context {
	t.Helper()
	return metadata.AppendToOutgoingContext(t.Context(), "x-api-key", key)
}

// gRPC refuses a request above its limit when it starts to read it.
func TestRegistrar_ReadsNoRequestOfAStranger(t *testing.T) {
	var audited atomic.Int32
	admin := serveBounded(t, New(Config{Keys: testKeys(), Audit: func(_ context.Context, r Record) {
		if r.Code == codes.Unauthenticated {
			audited.Add(1)
		}
	}}), &stalledAdmin{})
	req := &musterv1.CommitRequest{Group: "g", Message: strings.Repeat("x", 3*slots.Large)}
	for key, want := range map[string]codes.Code{"wrong": codes.Unauthenticated, "editor-key": codes.ResourceExhausted} {
		if _, err := admin.Commit(withKey(t, key), req); status.Code(err) != want {
			t.Errorf("with the key %s: %v, want %s", key, err, want)
		}
	}
	if audited.Load() != 1 {
		t.Errorf("%d refusals were audited, want 1", audited.Load())
	}
}

func TestRegistrar_BoundsTheLargeRequestsOfEachCaller(t *testing.T) {
	const calls = 3 * slots.PerOwner
	commit := func(ctx context.Context, admin musterv1.AdminServiceClient, size int) error {
		_, err := admin.Commit(ctx, &musterv1.CommitRequest{Group: "g", Message: strings.Repeat("x", size)})
		return err
	}
	inParts := func(ctx context.Context, admin musterv1.AdminServiceClient, size int) error {
		stream, err := admin.CommitInParts(ctx)
		for i := 0; i < 4 && err == nil; i++ {
			err = stream.Send(&musterv1.CommitInPartsRequest{Part: &musterv1.CommitRequest{Group: "g", Message: strings.Repeat("x", size/4)}})
		}
		if err == nil {
			_, err = stream.CloseAndRecv()
		}
		return err
	}
	for _, c := range []struct {
		name       string
		send       func(context.Context, musterv1.AdminServiceClient, int) error
		size, held int
	}{
		{"small", commit, 100, calls},
		{"large", commit, slots.Large, slots.PerOwner},
		{"small in parts", inParts, 100, calls},
		{"large in small parts", inParts, slots.Large, slots.PerOwner},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a, stalled := New(Config{Keys: testKeys()}), &stalledAdmin{release: make(chan struct{})}
				admin := serveBounded(t, a, stalled)
				var clients sync.WaitGroup
				for i, key := range []string{"editor-key", "admin-key"} {
					for range calls {
						clients.Go(func() {
							if err := c.send(withKey(t, key), admin, c.size); err != nil {
								t.Error(err)
							}
						})
					}
					synctest.Wait()
					if got, want := int(stalled.held.Load()), (i+1)*c.held; got != want {
						t.Errorf("the server holds %d requests of %d callers, want %d", got, i+1, want)
					}
				}
				close(stalled.release)
				clients.Wait()
				synctest.Wait()
				if n := a.slots.Owners(); n > 0 {
					t.Errorf("the slots of %d owners remain", n)
				}
			})
		})
	}
}
