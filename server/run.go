package server

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"

	"github.com/musterhq/muster/server/auth"
	"github.com/musterhq/muster/server/ops"
	"github.com/musterhq/muster/server/xdsport"
)

// ports holds the servers of the admin and ops ports.
type ports struct {
	mux       *portMux
	admin     *grpc.Server
	adminHTTP *http.Server
	inMemory  *inMemory
	ops       *http.Server // nil without an ops port
	health    *health.Server
	running   []*child
}

// Run serves until ctx ends, and then returns nil, or until a part fails, and returns that
// error. Everything that it started has ended by then.
func (s *Server) Run(ctx context.Context) error {
	parts := newChildren(ctx)
	store := parts.start("store", s.store.Run)
	files := s.followFiles(parts)
	// Until their groups are published, the ports answer UNAVAILABLE, which sends clients to another
	// server.
	publisher := parts.start("publisher", s.pub.Run)
	// Presence loads the saved data planes, which need their groups.
	present := parts.start("presence", func(ctx context.Context) error {
		if !s.pub.WaitReady(ctx) {
			return nil
		}
		return s.present.run(ctx)
	})
	leases := parts.start("leases", s.leases.Run)
	p := s.openPorts(parts)
	readiness := parts.start("readiness", func(ctx context.Context) error { return s.reportReadiness(ctx, p.health) })
	progress := parts.start("publisher watch", s.watchPublisher)
	links := parts.start("link watch", s.watchLinks)
	rebalancing := parts.start("rebalancing", s.rebalance)
	spreading := parts.start("spreading", func(ctx context.Context) error {
		s.xds.XDS().Spread(ctx, s.fleet.Load)
		return nil
	})
	s.cfg.Logger.Info("server started", "server", s.cfg.ServerID, "admin", s.adminLn.Addr().String(), "xds", s.xdsLn.Addr().String())

	var failure error
	select {
	case <-ctx.Done():
	case failure = <-parts.failed:
		s.cfg.Logger.Error("a server component failed, shutting down", "error", failure)
	}
	grace, cancel := context.WithTimeout(context.WithoutCancel(ctx), s.cfg.ShutdownGrace)
	defer cancel()

	// 1. Report not ready: load balancers and clients move while everything still works.
	p.health.Shutdown()
	readiness.stop()
	rebalancing.stop()
	spreading.stop()
	progress.stop()
	links.stop()
	// 2. Hand leadership over: writes are forwarded to the new leader from now on, and the others
	// need no election timeout.
	if err := s.store.Drain(grace); err != nil && failure == nil {
		s.cfg.Logger.Warn("could not transfer leadership before shutdown", "error", err)
	}
	// 3. Close the ports: running calls finish, and data planes are sent to other servers.
	s.fleet.Stopping()
	s.closePorts(grace, p)
	// 4. All streams have ended, so presence saves their final state.
	present.stop()
	leases.stop()
	// 5. The publisher uses the store.
	publisher.stop()
	for _, c := range files {
		c.stop()
	}
	// 6. The store comes last.
	store.stop()
	parts.wg.Wait()
	return parts.outcome(failure)
}

// httpIdle is how long an HTTP connection may stay open between two requests.
const httpIdle = 2 * time.Minute

// maxHTTPHeaders bounds the request line and headers, in bytes. An ID token with many groups has about 16 KiB.
const maxHTTPHeaders = 64 << 10

func (s *Server) httpServer(h http.Handler) *http.Server {
	return &http.Server{
		Handler: h, ReadHeaderTimeout: sniffTimeout, IdleTimeout: httpIdle, MaxHeaderBytes: maxHTTPHeaders,
		ErrorLog: slog.NewLogLogger(s.cfg.Logger.Handler(), slog.LevelDebug), // errors of connections
	}
}

// openPorts starts a server on every listener.
func (s *Server) openPorts(parts *children) *ports {
	checks := health.NewServer()
	checks.SetServingStatus("", grpc_health_v1.HealthCheckResponse_NOT_SERVING)
	local := newInMemory(func(opts ...grpc.ServerOption) *grpc.Server { return s.adminServer(checks, opts...) })
	p := &ports{
		mux:       newPortMux(s.adminLn, tlsConfig(s.adminTLS)),
		admin:     s.adminServer(checks, networkOptions()...),
		adminHTTP: s.httpServer(s.httpHandler(local.conn)),
		inMemory:  local,
		health:    checks,
	}
	p.running = []*child{
		parts.start("xDS port", serving(s.xds.Serve)),
		parts.start("admin gRPC", serving(func() error { return p.admin.Serve(p.mux.grpc) })),
		parts.start("in-memory gRPC", serving(func() error { return local.server.Serve(local.listener) })),
		parts.start("admin HTTP", serving(func() error { return p.adminHTTP.Serve(p.mux.http) })),
		parts.start("admin port", serving(p.mux.serve)),
	}
	if s.opsLn != nil {
		handler := s.opsHandler(auth.PermissionPublic)
		if s.cfg.Profiles {
			handler = ops.WithProfiles(handler)
		}
		p.ops = s.httpServer(handler)
		p.running = append(p.running, parts.start("ops port", serving(func() error { return p.ops.Serve(s.opsLn) })))
	}
	return p
}

// closePorts closes every port. Running calls may finish until grace ends.
func (s *Server) closePorts(grace context.Context, p *ports) {
	for _, c := range p.running {
		c.cancel() // from now on, the end of a port is no failure
	}
	s.admin.Drain()
	var xdsPort, admin sync.WaitGroup
	xdsPort.Go(func() { s.xds.Stop(grace, s.Status().DataPlanes) })
	admin.Go(func() { xdsport.GracefulStop(grace, p.admin) })
	if err := p.adminHTTP.Shutdown(grace); err != nil {
		_ = p.adminHTTP.Close()
	}
	_ = p.inMemory.conn.Close() // after the requests that use it
	xdsport.GracefulStop(grace, p.inMemory.server)
	admin.Wait()
	if p.ops != nil {
		_ = p.ops.Close()
	}
	_ = p.mux.close()
	xdsPort.Wait()
	for _, c := range p.running {
		<-c.done
	}
}

// cutOff reports whether this server gets no changes: it has had no leader for CutOffAfter, or
// was removed from the cluster.
func (s *Server) cutOff() bool {
	return s.store.Removed() || s.store.Leaderless() >= s.cfg.CutOffAfter
}

// serving adapts a Serve call, which ends when its server stops, not with ctx.
func serving(serve func() error) func(context.Context) error {
	return func(ctx context.Context) error {
		err := serve()
		if ctx.Err() != nil && (errors.Is(err, http.ErrServerClosed) || errors.Is(err, grpc.ErrServerStopped) || errors.Is(err, net.ErrClosed)) {
			return nil
		}
		return err
	}
}

// followFiles reloads certificates and API keys when their files change.
func (s *Server) followFiles(parts *children) (running []*child) {
	if s.cfg.KeysFile != "" {
		running = append(running, parts.start("API key reload", func(ctx context.Context) error {
			return s.cfg.Keys.Follow(ctx, s.cfg.KeysFile, reloadInterval, s.cfg.Logger)
		}), parts.start("API key expiry", s.expireOwnKeys))
	}
	if s.people != nil {
		running = append(running, parts.start("identity provider", func(ctx context.Context) error { return s.people.Run(ctx, reloadInterval) }))
	}
	for _, t := range []*auth.TLS{s.adminTLS, s.xdsTLS} {
		if t != nil {
			running = append(running, parts.start("certificate reload", func(ctx context.Context) error {
				return t.Run(ctx, reloadInterval)
			}))
		}
	}
	if s.own != nil {
		running = append(running, parts.start("own certificate", s.keepCertificate))
	}
	if s.backups != nil {
		running = append(running, parts.start("backups", s.takeBackups))
	}
	running = append(running, parts.start("discovery documents", s.refreshDocuments), parts.start("rollouts", s.rollouts.run))
	running = append(running, parts.start("rollout traffic", s.traffic.Run), parts.start("notifications", s.notifier.Run))
	running = append(running, parts.start("ACME", s.acme.Run), parts.start("old groups", s.raiseGroups))
	running = append(running, parts.start("offer to relays", s.refreshOffer), parts.start("traffic watches", s.leadWatches))
	return append(running, parts.start("secrets", s.refreshSecrets), parts.start("use of API keys", s.recordKeysUsed), parts.start("audit", s.records.Run))
}

// usedInterval is how often the use of API keys is recorded, in one log entry for all.
const usedInterval = time.Minute

// every calls work at an interval until ctx ends.
func every(ctx context.Context, interval time.Duration, work func()) error {
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
			work()
		}
	}
}

func (s *Server) recordKeysUsed(ctx context.Context) error {
	return every(ctx, usedInterval, func() {
		if used := s.auth.TakeUsed(); len(used) > 0 {
			if err := s.admin.KeysUsed(ctx, used); err != nil && ctx.Err() == nil {
				s.cfg.Logger.Debug("the last use of API keys could not be recorded", "error", err) // the next use will
			}
		}
	})
}

// secretsInterval is how often the leader looks up the groups' secrets again.
const secretsInterval = 30 * time.Second

func (s *Server) refreshSecrets(ctx context.Context) error {
	var renewals sync.WaitGroup
	renewals.Go(func() { s.renewManagerTokens(ctx) })
	defer renewals.Wait()
	return every(ctx, secretsInterval, func() {
		if err := s.lookUpSecrets(ctx); err != nil && ctx.Err() == nil {
			s.cfg.Logger.Warn("secrets were deleted, or cannot be refreshed", "error", err)
		}
	})
}

// documentsInterval is how often the leader reads the groups' discovery documents again.
const documentsInterval = time.Minute

func (s *Server) refreshDocuments(ctx context.Context) error {
	return every(ctx, documentsInterval, func() {
		if err := s.admin.RefreshDocuments(ctx); err != nil && ctx.Err() == nil {
			s.cfg.Logger.Warn("cannot refresh discovery documents; groups keep their current ones", "error", err)
		}
	})
}

// The intervals of readiness checks. A start takes fractions of a second; a server becomes unready
// only after problems of several seconds.
const (
	unreadyInterval = 50 * time.Millisecond
	readyInterval   = time.Second
)

// reportReadiness updates the health service from Ready.
func (s *Server) reportReadiness(ctx context.Context, checks *health.Server) error {
	ticker := time.NewTicker(unreadyInterval)
	defer ticker.Stop()
	serving := false
	for {
		if now := s.Ready() == nil; now != serving {
			serving = now
			st := grpc_health_v1.HealthCheckResponse_NOT_SERVING
			ticker.Reset(unreadyInterval)
			if now {
				st = grpc_health_v1.HealthCheckResponse_SERVING
				ticker.Reset(readyInterval)
			}
			checks.SetServingStatus("", st)
			s.cfg.Logger.Info("readiness changed", "ready", now)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}
	}
}
