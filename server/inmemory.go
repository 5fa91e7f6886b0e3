package server

import (
	"context"
	"math"
	"net"
	"net/netip"
	"strconv"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/test/bufconn"

	"github.com/musterhq/muster/server/internal/httpapi"
	"github.com/musterhq/muster/server/internal/weight"
)

// inMemoryBuffer is the size of each direction's buffer, in bytes.
const inMemoryBuffer = 256 << 10

// inMemory connects the HTTP handlers to the services and interceptors of the admin port.
//
// It has a grpc.Server of its own for two reasons. No other connection can reach the interceptors that
// trust a stated client address. And all HTTP clients share one connection, so a limit on its streams
// would let watchers and delayed wrong keys block everybody; maxAdminConns bounds the calls instead.
type inMemory struct {
	server   *grpc.Server
	listener *bufconn.Listener
	conn     *grpc.ClientConn
}

// newInMemory takes the function that builds the admin port's gRPC server.
func newInMemory(build func(...grpc.ServerOption) *grpc.Server) *inMemory {
	m := &inMemory{listener: bufconn.Listen(inMemoryBuffer)}
	m.server = build(
		grpc.ChainUnaryInterceptor(func(ctx context.Context, req any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
			return next(withOutlineMark(withHTTPClient(ctx)), req)
		}),
		grpc.ChainStreamInterceptor(func(srv any, ss grpc.ServerStream, _ *grpc.StreamServerInfo, next grpc.StreamHandler) error {
			return next(srv, streamWithContext{ss, withHTTPClient(ss.Context())})
		}),
	)
	var err error
	m.conn, err = grpc.NewClient("passthrough:///in-memory", // vet:allow there is no network
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return m.listener.DialContext(ctx) }),
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32)),
		grpc.WithUnaryInterceptor(httpapi.BoundCall),
	)
	if err != nil {
		panic(err) // vet:allow the target and the options are constant
	}
	return m
}

// withHTTPClient makes the HTTP client the peer of a call.
func withHTTPClient(ctx context.Context) context.Context {
	for _, stated := range metadata.ValueFromIncomingContext(ctx, httpapi.AddressKey) {
		if from, err := netip.ParseAddrPort(stated); err == nil {
			return peer.NewContext(ctx, &peer.Peer{Addr: net.TCPAddrFromAddrPort(from)})
		}
	}
	return ctx
}

// withOutlineMark marks the calls of httpapi.CheckReader.
func withOutlineMark(ctx context.Context) context.Context {
	for _, stated := range metadata.ValueFromIncomingContext(ctx, httpapi.OutlineKey) {
		values, _ := strconv.ParseUint(stated, 10, 64) // CheckReader wrote it
		ctx = weight.AsOutline(ctx, values)
	}
	return ctx
}

type streamWithContext struct {
	grpc.ServerStream
	ctx context.Context
}

func (s streamWithContext) Context() context.Context { return s.ctx }
