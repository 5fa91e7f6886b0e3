package server

import (
	"context"
	"net/http"
	"runtime/debug"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus/promhttp"
	"google.golang.org/grpc"
	channelz "google.golang.org/grpc/channelz/service"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/reflection"
	"google.golang.org/grpc/status"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/admin"
	"github.com/musterhq/muster/server/auth"
	"github.com/musterhq/muster/server/internal/apisixapi"
	"github.com/musterhq/muster/server/internal/console"
	"github.com/musterhq/muster/server/internal/httpapi"
	"github.com/musterhq/muster/server/ops"
)

const (
	// maxAdminMessage bounds one request of the admin API, in bytes.
	maxAdminMessage = 8 << 20
	// maxAdminStreams bounds the concurrent calls of one connection.
	maxAdminStreams = 256
)

// networkOptions are those of the admin port's gRPC server for clients on the network.
func networkOptions() []grpc.ServerOption {
	return []grpc.ServerOption{
		grpc.Creds(auth.CutAtExpiry(completedHandshake{})),
		grpc.MaxConcurrentStreams(maxAdminStreams),
		// A new goroutine would grow its stack several times in each write. Calls beyond this number still get one.
		grpc.NumStreamWorkers(maxAdminStreams),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: 10 * time.Second, PermitWithoutStream: true}),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: time.Minute, Timeout: 20 * time.Second}),
	}
}

// adminServer returns a gRPC server with the services of the admin port. The interceptors of opts run first.
func (s *Server) adminServer(checks *health.Server, opts ...grpc.ServerOption) *grpc.Server {
	srv := grpc.NewServer(append(opts,
		grpc.MaxRecvMsgSize(maxAdminMessage),
		// The metrics come first, to count refusals and panics, too.
		grpc.ChainUnaryInterceptor(s.calls.unary, s.recoverUnary, s.auth.Unary, admin.StrictUnary),
		grpc.ChainStreamInterceptor(s.calls.stream, s.recoverStream, s.auth.Stream, admin.StrictStream),
	)...)
	bounded := s.auth.Registrar(srv)
	s.admin.Register(bounded)
	musterv1.RegisterDoctorServiceServer(bounded, doctorService{s: s})
	grpc_health_v1.RegisterHealthServer(bounded, checks)
	channelz.RegisterChannelzServiceToServer(bounded)
	// The interceptors authorise it.
	s.xds.XDS().RegisterStatus(bounded, func(context.Context) error { return nil })
	reflection.Register(srv) // describes the services above
	return srv
}

func (s *Server) recoverUnary(ctx context.Context, req any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (resp any, err error) {
	defer s.recovered(info.FullMethod, &err)
	return next(ctx, req)
}

func (s *Server) recoverStream(srv any, ss grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) (err error) {
	defer s.recovered(info.FullMethod, &err)
	return next(srv, ss)
}

// recovered answers a panic with INTERNAL, so that it does not end the process.
func (s *Server) recovered(method string, err *error) {
	if r := recover(); r != nil {
		s.cfg.Logger.Error("call panicked", "method", method, "panic", r, "stack", string(debug.Stack()))
		*err = status.Error(codes.Internal, "internal server error, see the server's log")
	}
}

// httpHandler returns the HTTP handler of the admin port. conn leads to its gRPC services.
func (s *Server) httpHandler(conn grpc.ClientConnInterface) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("/metrics", s.opsHandler(auth.PermissionRead))
	mux.Handle("/healthz", s.opsHandler(auth.PermissionRead))
	mux.Handle("/readyz", s.opsHandler(auth.PermissionRead))
	v1 := httpapi.New(conn)
	mux.Handle("GET /openapi.yaml", httpapi.OpenAPI(apisixapi.OpenAPI()))
	others := console.Mount(s.cfg.ConsolePathPrefix, s.console.Handler(conn, v1), mux)
	return httpapi.Guard(apisixapi.New(conn, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, "/v1/") { // the mux would redirect an empty segment or .. to another operation
			v1.ServeHTTP(w, r)
		} else {
			others.ServeHTTP(w, r)
		}
	})))
}

// opsHandler serves health and readiness to everybody, and the metrics to callers with the
// permission.
func (s *Server) opsHandler(metrics auth.Permission) http.Handler {
	exposition := promhttp.HandlerFor(s.metrics, promhttp.HandlerOpts{})
	return ops.Handler(s.readyz, s.auth.HTTP(metrics, exposition))
}
