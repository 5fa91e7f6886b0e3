package xdsport

import (
	"context"
	"crypto/x509"
	"log/slog"
	"net"
	"sync"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"github.com/prometheus/client_golang/prometheus"
	collectorv1 "go.opentelemetry.io/proto/otlp/collector/metrics/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/extension/limits/lease"
	"github.com/musterhq/muster/internal/traffic"
	"github.com/musterhq/muster/join/revoked"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/auth"
	"github.com/musterhq/muster/server/fleet"
	"github.com/musterhq/muster/server/ops"
	"github.com/musterhq/muster/server/relayapi"
	"github.com/musterhq/muster/server/xds"
	"github.com/musterhq/muster/wire"
)

// firstPublication is how long a data plane may wait for its group to be served for the first
// time. A new group is there within milliseconds: waiting that long is better than sending the
// data plane into its back-off.
const firstPublication = 2 * time.Second

// Groups are the groups that a port serves.
type Groups interface {
	relayapi.Groups
	xds.Source
	// Name returns the name of a group by its id, empty when it is not known.
	Name(id string) string
	// Find returns the id of the group that a data plane names, once that group is served. It
	// waits until ctx ends. The error is a gRPC status.
	Find(ctx context.Context, name string, node *corev3.Node) (id string, err error)
}

// Config describes a port. All fields but TLS, Limits and Timing are required.
type Config struct {
	Listener net.Listener
	TLS      *auth.TLS // nil for plaintext
	// TrustDomain is the SPIFFE trust domain of the certificates of data planes and relays.
	TrustDomain string
	Groups      Groups
	Fleet       *fleet.Registry
	// Observer, if set, gets the events of data planes in place of Fleet, and passes them on to it.
	Observer xds.Observer
	// Leases, if set, divides the budgets of limits among the data planes.
	Leases *lease.Service
	// Traffic, if set, gets the requests that data planes and relays report for a running rollout.
	Traffic func(*musterv1.RolloutTraffic)
	// WatchedTraffic, if set with Traffic, sends the requests that were counted for [Port.WatchTraffic] towards the leader.
	WatchedTraffic func(context.Context, *musterv1.WatchedTraffic) error
	// Route returns the route to a server that receives changes.
	Route func() *musterv1.RelayRoute
	// Serves returns why nobody can be served at the moment, nil if that is not so.
	Serves func() error
	// ServesEarly, if set, reports whether the data planes of a group, by id or name, can be served
	// although Serves returns an error, because only other groups are missing.
	ServesEarly func(group string) bool
	// Join, if set, serves callers without a client certificate, who may call nothing else.
	Join musterv1.JoinServiceServer
	// Cluster, if set with Join, returns what watchers of the cluster receive; nil while that is unknown.
	Cluster func() *musterv1.WatchClusterResponse
	// Revoked, if set, returns the revocations for relays below.
	Revoked func() *revoked.List
	// CheckRevoked, if set, returns an error for a client certificate that is revoked. The port then
	// refuses its calls and closes its connections.
	CheckRevoked func(*x509.Certificate) error
	// Agent is xds.Config.Agent.
	Agent bool
	// Ready is what the port's health service reports.
	Ready   func() error
	Limits  xds.Limits
	Timing  xds.Timing
	Metrics prometheus.Registerer
	Logger  *slog.Logger
}

// Port is the xDS port of a server or a relay. End Serve with Stop.
type Port struct {
	cfg    Config
	xds    *xds.Server
	relays *relayapi.Service
	grpc   *grpc.Server
	watch  *clusterWatch
	open   holders
	meter  *traffic.Meter
}

// New returns a Port. It accepts no connection before Serve.
func New(cfg Config) *Port {
	if cfg.Observer == nil {
		cfg.Observer = cfg.Fleet
	}
	p := &Port{cfg: cfg, open: holders{certs: map[net.Conn]*holder{}}, meter: traffic.NewMeter(cfg.WatchedTraffic, cfg.Logger)}
	p.xds = xds.NewServer(xds.Config{
		Source: cfg.Groups, Observer: cfg.Observer, Authorize: p.authorizeDataPlane, Admit: admit, TurnedAway: p.turnedAway,
		Agent: cfg.Agent, Limits: cfg.Limits, Timing: cfg.Timing, Metrics: cfg.Metrics, Logger: cfg.Logger,
	})
	p.relays = relayapi.New(relayapi.Config{
		Authorize: p.authorizeRelay, Groups: cfg.Groups, Fleet: cfg.Fleet, Route: cfg.Route, Revoked: cfg.Revoked, Served: p.served,
		ReceivedAt: p.xds.ReceivedAt, TrafficWatches: p.meter.Watches, Logger: cfg.Logger,
	})
	opts := p.xds.ServerOptions()
	if cfg.TLS != nil {
		creds := auth.CutAtExpiry(credentials.NewTLS(cfg.TLS.Config("h2")))
		if cfg.Join != nil {
			creds = auth.CutWithoutCertificate(credentials.NewTLS(cfg.TLS.Open("h2")), joinTime)
		}
		opts = append(opts, grpc.Creds(p.xds.Credentials(tracking{creds, &p.open})),
			grpc.ChainUnaryInterceptor(p.certifiedCall), grpc.ChainStreamInterceptor(p.certifiedStream))
	}
	p.grpc = grpc.NewServer(opts...)
	p.watch = newClusterWatch(cfg.Join, cfg.Cluster)
	if cfg.Join != nil {
		musterv1.RegisterJoinServiceServer(p.grpc, p.watch)
	}
	if cfg.Leases != nil {
		musterv1.RegisterLeaseServiceServer(p.grpc, leaseService{port: p})
	}
	if cfg.Traffic != nil {
		musterv1.RegisterTrafficServiceServer(p.grpc, trafficService{port: p})
		collectorv1.RegisterMetricsServiceServer(p.grpc, trafficService{port: p})
	}
	musterv1.RegisterSourceServiceServer(p.grpc, sourceService{port: p})
	musterv1.RegisterDataPlaneServiceServer(p.grpc, dataPlaneService{port: p})
	p.xds.Register(p.grpc)
	p.relays.Register(p.grpc)
	ops.RegisterTools(p.grpc, cfg.Ready)
	return p
}

// XDS returns the server of the xDS streams.
func (p *Port) XDS() *xds.Server { return p.xds }

// Serve accepts connections until Stop.
func (p *Port) Serve() error {
	var watching sync.WaitGroup
	defer watching.Wait()
	defer p.watch.stop()
	watching.Go(p.watch.run)
	metering, stop := context.WithCancel(context.Background())
	defer stop()
	watching.Go(func() { p.meter.Run(metering, p.xds.WatchTraffic) })
	if p.cfg.TLS != nil && p.cfg.CheckRevoked != nil {
		var sweeping sync.WaitGroup
		defer sweeping.Wait()
		done := make(chan struct{})
		defer close(done)
		sweeping.Go(func() { p.open.sweep(done, p.cfg.TLS, p.cfg.CheckRevoked) })
	}
	return p.grpc.Serve(p.xds.Listener(p.cfg.Listener))
}

// Stop closes the port. It asks the data planes to connect elsewhere, spread over a time that
// depends on how many there are, and cuts off the rest when grace ends.
func (p *Port) Stop(grace context.Context, dataPlanes int) {
	p.watch.stop()
	p.relays.Drain()
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		GracefulStop(grace, p.grpc) // waits for streams, which only Shutdown ends
	}()
	spread, cancel := context.WithTimeout(grace, xds.GoAwayTime(dataPlanes))
	defer cancel()
	if err := p.xds.Shutdown(spread); err != nil {
		p.cfg.Logger.Debug("the remaining data planes were disconnected immediately", "error", err)
	}
	<-stopped
}

// GracefulStop stops a server once the calls under way have ended, and ends them with grace.
func GracefulStop(grace context.Context, srv *grpc.Server) {
	defer context.AfterFunc(grace, srv.Stop)()
	srv.GracefulStop()
}

func (p *Port) identities() auth.DataPlanes {
	return auth.DataPlanes{TrustDomain: p.cfg.TrustDomain, Plaintext: p.cfg.TLS == nil, NameOf: p.cfg.Groups.Name}
}

// authorizeDataPlane returns the id of the group that a data plane names, if its certificate
// allows that group.
func (p *Port) authorizeDataPlane(ctx context.Context, node *corev3.Node) (string, error) {
	name, err := p.identities().Authorize(ctx, node)
	if err != nil {
		return "", err
	}
	if err := p.cfg.Serves(); err != nil && !p.servesEarly(name, node) {
		return "", status.Error(codes.Unavailable, err.Error())
	}
	wait, cancel := context.WithTimeout(ctx, firstPublication)
	defer cancel()
	return p.cfg.Groups.Find(wait, name, node)
}

// servesEarly reports whether Config.ServesEarly admits a node. Relays wait, as their other calls are refused.
func (p *Port) servesEarly(group string, node *corev3.Node) bool {
	return p.cfg.ServesEarly != nil && node.GetUserAgentName() != wire.RelayAgent && p.cfg.ServesEarly(group)
}

// served returns the version of a group that the port serves; zero if there is none.
func (p *Port) served(group string) (v wire.Version) {
	feed, err := p.cfg.Groups.Subscribe(group, nil, func() {})
	if err != nil {
		return v
	}
	defer feed.Close()
	if snap := feed.Current(); snap != nil {
		v = snap.Version()
	}
	return v
}

// authorizeRelay returns what a relay may do, by its certificate.
func (p *Port) authorizeRelay(ctx context.Context, relay string) (auth.RelayScope, error) {
	if err := p.cfg.Serves(); err != nil {
		return auth.RelayScope{}, status.Error(codes.Unavailable, err.Error())
	}
	return p.identities().AuthorizeRelay(ctx, relay)
}
