package server

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/musterhq/muster/dataplane/gateway"
	"github.com/musterhq/muster/extension/limits/lease"
	"github.com/musterhq/muster/internal/logqueue"
	"github.com/musterhq/muster/internal/release"
	"github.com/musterhq/muster/internal/traffic"
	"github.com/musterhq/muster/join/revoked"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/admin"
	"github.com/musterhq/muster/server/audit"
	"github.com/musterhq/muster/server/auth"
	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/server/fleet"
	"github.com/musterhq/muster/server/idp"
	"github.com/musterhq/muster/server/internal/acme"
	"github.com/musterhq/muster/server/internal/backup"
	"github.com/musterhq/muster/server/internal/console"
	"github.com/musterhq/muster/server/internal/notify"
	"github.com/musterhq/muster/server/internal/schema"
	"github.com/musterhq/muster/server/internal/top"
	"github.com/musterhq/muster/server/joinapi"
	"github.com/musterhq/muster/server/ops"
	"github.com/musterhq/muster/server/publish"
	"github.com/musterhq/muster/server/secrets"
	"github.com/musterhq/muster/server/xdsport"
	"github.com/musterhq/muster/wire"
)

// reloadInterval is the interval of checks whether files of certificates and keys changed.
const reloadInterval = 10 * time.Second

// Server is one muster server. Create it with [New] and run it with [Server.Run].
type Server struct {
	cfg      Config
	store    *raftstore.Store
	metrics  *prometheus.Registry
	calls    *callMetrics
	fleet    *fleet.Registry
	pub      *publish.Publisher
	present  *presence
	links    linkCollector
	rollouts *rollouts
	notifier *notify.Notifier
	acme     *acme.Manager
	leases   *lease.Service
	traffic  *traffic.Collector
	top      *top.Board
	xds      *xdsport.Port
	admin    *admin.Service
	auth     *auth.Authenticator
	records  *audit.Log
	console  *console.Console
	people   *idp.Provider    // nil without one
	backups  *backup.Schedule // nil without a schedule
	stored   storedCertificates

	offered offeredGroups

	// published is pub.Published, except in tests; see watchPublisher.
	published       atomic.Pointer[func(*state.State) bool]
	publisherBehind atomic.Bool

	secretsTerm atomic.Uint64 // the last term in which this server looked up the secrets as the leader

	adminLn, xdsLn, opsLn net.Listener
	adminTLS, xdsTLS      *auth.TLS       // nil for plaintext
	own                   *ownCertificate // nil when certificates come as files
}

// New opens the store and the listeners. It serves nothing before Run. The caller must call Run or
// Close.
func New(cfg Config) (*Server, error) { return NewWithContext(context.Background(), cfg) }

// NewWithContext is like [New]. A server with a join token waits up to 30 seconds for its first certificate,
// and ctx ends that wait. It has no effect on the returned server.
func NewWithContext(ctx context.Context, cfg Config) (_ *Server, err error) {
	cfg, own, err := cfg.withDefaults().withCertificate(ctx)
	if err != nil {
		return nil, err
	}
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	s := &Server{cfg: cfg, own: own, metrics: prometheus.NewRegistry()}
	defer func() {
		if err != nil {
			_ = s.Close()
		}
	}()
	guard := auth.Config{Keys: cfg.Keys, Audit: s.audit}
	var provider func() *musterv1.GetIdentityProviderResponse
	if cfg.OIDCFile != "" {
		if s.people, err = idp.New(cfg.OIDCFile, time.Now, cfg.Logger); err != nil {
			return nil, fmt.Errorf("identity provider: %w", err)
		}
		s.people.Report = func(issuer string, err error) { s.fleet.Dependencies().Report("", "sign-in", issuer, err) }
		guard.People, provider = s.people.Identify, s.people.Client
	}
	s.console = console.New(console.Config{ServerID: cfg.ServerID, AskPeer: s.askForSession, Provider: provider, Now: time.Now})
	if err := s.listen(); err != nil {
		return nil, err
	}
	if err := s.openStore(); err != nil {
		return nil, err
	}
	if own != nil {
		if err := s.startCertificate(ctx); err != nil {
			return nil, err
		}
	}
	s.fleet = fleet.New(fleet.Config{
		Server: cfg.ServerID,
		Now:    time.Now,
		TraceRefusalOf: func(group, node string, refused *musterv1.Refusal) ([]resource.Key, *musterv1.Revision, bool) {
			return s.pub.TraceRefusalOf(group, node, refused)
		},
		Warnings:    func(group string, listeners []string) []string { return s.pub.Warnings(group, listeners) },
		CommittedAt: s.committed,
		ExistsSince: s.existsSince,
		ClockLead:   s.store.ClockLead,
	})
	logs := cmp.Or(cfg.Logs, new(logqueue.Set))
	s.metrics.MustRegister(logs)
	s.fleet.Dependencies().Include("", logs.Failing)
	s.present = newPresence(s.store, s.fleet, cfg.DataDir, cfg.Version, s.adminLn.Addr().String(), cfg.Logger)
	s.present.xds = cfg.advertisedXDS(s.xdsLn.Addr())
	s.present.awaitGroups = func(ctx context.Context) bool {
		return s.pub.Ready() || s.store.Ready() == nil && s.pub.WaitReady(ctx) // without a quorum it could take for ever
	}
	s.pub = publish.New(publish.Config{
		Store: s.store, Fleet: s.fleet, Sign: signer(cfg.ManifestKey), Metrics: s.metrics, Logger: cfg.Logger, Now: time.Now,
	})
	s.published.Store(new(s.pub.Published))
	s.metrics.MustRegister(
		collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
		ops.Build(cfg.Version), ops.DataPlanes(s.fleet), s.fleet.Dependencies(), &storeCollector{s.store}, &s.links,
	)
	s.metrics.MustRegister(s.expiryCollectors()...)
	s.backups, s.rollouts = s.scheduleBackups(), &rollouts{s: s}
	s.acme = s.newACME()
	s.notifier = s.newNotifier()
	s.metrics.MustRegister(newRolloutCollector(s.store.State), newUpstreamCollector(s), s.notifier)
	s.metrics.MustRegister(newFleetCollector(s.fleet, s.store.State), newAcmeCollector(s))
	if s.records, err = audit.New(audit.Config{
		ServerID: cfg.ServerID, Store: s.store, File: cfg.AuditFile, Now: time.Now, Logger: cfg.Logger,
		OTLP: cfg.AuditOTLP, OTLPHeadersFile: cfg.AuditOTLPHeadersFile,
	}); err != nil {
		return nil, err
	}
	s.leases = lease.NewService(s.leaseFromLeader, s.leads, cfg.Logger)
	s.traffic = traffic.NewCollector(s.trafficToLeader, cfg.Logger)
	joins, cluster := s.joinService()
	s.xds = xdsport.New(xdsport.Config{
		Listener: s.xdsLn, TLS: s.xdsTLS, TrustDomain: s.cfg.TrustDomain, Leases: s.leases, Traffic: s.traffic.Add, WatchedTraffic: s.watchedToLeader,
		Groups: servedGroups{s}, Fleet: s.fleet, Route: s.route, Serves: s.serves, ServesEarly: s.servesEarly, Ready: s.Ready,
		Revoked:      func() *revoked.List { return s.store.State().Revoked() },
		CheckRevoked: func(cert *x509.Certificate) error { return joinapi.CheckRevoked(s.store.State(), cert) },

		Join: joins, Cluster: cluster, Limits: cfg.XDSLimits, Timing: cfg.XDSTiming, Metrics: s.metrics, Logger: cfg.Logger,
	})
	s.top = s.newBoard()
	s.admin = admin.New(admin.Config{
		Store:    s.store,
		Cluster:  s.store,
		Member:   s.store.Member,
		Compiler: s.pub,
		Fleet:    s.fleet,
		PeerInfo: s.present.peerInfo,
		Refresh:  s.present.Refresh, WaitReady: s.pub.WaitReady,
		Forward:  s.forward,
		Plugins:  schema.NewSet(plugin.Set()),
		Matcher:  gateway.MatchRequest,
		Secrets:  secrets.New(cfg.SecretsFile),
		ACME:     s.acme,
		Now:      time.Now,
		Keys:     cfg.Keys,
		Provider: provider,
		Audit:    s.audit,
		ServerID: cfg.ServerID,
		Version:  cfg.Version,
		XDS: &musterv1.XDSPort{
			Address: s.xdsLn.Addr().String(), Tls: s.xdsTLS != nil, ClientCertificates: cfg.XDSTLS.ClientCAFile != "",
		},
		BackupRecipient: cfg.Backups.recipient(),
		Servers:         s.members,
		OwnAuthority:    own != nil,
		DiscoveryHosts:  cfg.DiscoveryHosts,
		CheckServers:    s.present.checkServers,

		AllowXDSResources: cfg.AllowXDSResources,

		CertificateLifetime: cfg.CertificateLifetime,
		RolloutWebhookHosts: cfg.RolloutWebhookHosts,
		RolloutProgress:     s.rollouts.progress,
		Traffic:             s.trafficFromLeader,
	})
	guard.Store, guard.Quota = accessStore{s.store}, s.admin.GetQuota
	s.auth = auth.New(guard)
	s.calls = newCallMetrics(s.metrics, cfg.Logger)
	return s, nil
}

// accessStore is the store as the admin port's access control reads it.
type accessStore struct{ *raftstore.Store }

func (a accessStore) State() *state.State { return a.StoredState() }

// joinService signs certificates for whoever joins, and describes the cluster to them; nil when certificates
// come as files.
func (s *Server) joinService() (musterv1.JoinServiceServer, func() *musterv1.WatchClusterResponse) {
	if s.own == nil {
		return nil, nil
	}
	service := joinapi.New(joinapi.Config{
		Store: s.store, Member: s.store.Member, Servers: s.members, Audit: s.records.AddCertificate,
		Lifetime: s.cfg.CertificateLifetime, Now: time.Now, Logger: s.cfg.Logger,
	})
	return service, service.Cluster
}

func (s *Server) listen() (err error) {
	if s.adminLn, s.adminTLS, err = s.listenTLS(s.cfg.AdminAddr, s.cfg.AdminTLS); err != nil {
		return fmt.Errorf("admin port: %w", err)
	}
	if s.xdsLn, s.xdsTLS, err = s.listenTLS(s.cfg.XDSAddr, s.cfg.XDSTLS); err != nil {
		return fmt.Errorf("xDS port: %w", err)
	}
	if s.cfg.OpsAddr == "" {
		return nil
	}
	// It has neither keys nor TLS, for a scraper on the same machine.
	if s.opsLn, _, err = auth.Listen(s.cfg.OpsAddr, auth.TLSFiles{}, s.cfg.Logger); err != nil {
		return fmt.Errorf("ops port: %w", err)
	}
	return nil
}

func (c Config) flushLogs() {
	if c.Logs != nil {
		c.Logs.Flush()
	}
}

// storeConfig returns the part of the store's configuration that needs no running server.
func (c Config) storeConfig() raftstore.Config {
	return raftstore.Config{
		DataDir:   filepath.Join(c.DataDir, "raft"),
		ServerID:  c.ServerID,
		RaftAddr:  c.RaftAddr,
		Advertise: c.RaftAdvertise,
		Bootstrap: c.Bootstrap,
		Join:      c.Join,
		Autopilot: c.Autopilot,

		TLS:      c.RaftTLS,
		AtRest:   c.AtRest,
		Insecure: c.Insecure,
		Logger:   c.Logger,
		Fatal:    c.Fatal,
		FlushLog: c.flushLogs,

		HeartbeatTimeout:  c.HeartbeatTimeout,
		ElectionTimeout:   c.ElectionTimeout,
		LeaderLease:       c.LeaderLease,
		BehindAfter:       c.CutOffAfter,
		SnapshotThreshold: c.SnapshotThreshold,
		TrailingLogs:      c.TrailingLogs,
		SnapshotInterval:  c.SnapshotInterval,
		DiskTimeout:       c.DiskTimeout,
		MinFreeBytes:      c.MinFreeBytes,

		CheckRevoked: joinapi.CheckRevoked,
		KeyFile: raftstore.KeyFile{
			Path:   cmp.Or(c.AtRestKeyFile, filepath.Join(c.DataDir, "at-rest.key")),
			Create: c.AtRestKeyFile == "", Wrapper: c.AtRestWrapper,
		},
	}
}

func (s *Server) openStore() (err error) {
	store := s.cfg.storeConfig()
	store.Serves = func() error {
		if s.serves() != nil || s.publisherBehind.Load() {
			return errors.New("it has not published the changes that it has applied")
		}
		return s.checkUpgrade()
	}
	store.CheckServers = func(ctx context.Context, need release.Number) error { return s.present.checkServers(ctx, need) }
	store.Handle = func(ctx context.Context, _ string, message []byte) ([]byte, error) {
		messages := peerMessages{s.present, s.admin.CommitForwarded, s.leaseToPeer, s.report, s.console.Session, s.rollouts.shownProgress, s.rollouts, s.top}
		return messages.handle(ctx, message)
	}
	store.TLSContent = s.renewedContent(auth.TLSFiles{CertFile: s.cfg.RaftTLS.CertFile, KeyFile: s.cfg.RaftTLS.KeyFile, ClientCAFile: s.cfg.RaftTLS.CAFile})
	s.store, err = raftstore.Open(store)
	if err == nil && s.cfg.SecretsFile != "" && !s.store.Encrypted() && !s.cfg.Insecure {
		return errors.New("a secret managers file is configured, but no key to encrypt the log, which stores the resolved secrets")
	}
	return err
}

// Close closes a server that was never run.
func (s *Server) Close() error {
	var errs []error
	for _, ln := range []net.Listener{s.adminLn, s.xdsLn, s.opsLn} {
		if ln != nil {
			errs = append(errs, ln.Close())
		}
	}
	if s.store != nil {
		errs = append(errs, s.store.Close())
	}
	return errors.Join(errs...)
}

// AdminAddr returns the address of the admin port.
func (s *Server) AdminAddr() net.Addr { return s.adminLn.Addr() }

// XDSAddr returns the address of the xDS port.
func (s *Server) XDSAddr() net.Addr { return s.xdsLn.Addr() }

// OpsAddr returns the address of the ops port, or nil.
func (s *Server) OpsAddr() net.Addr {
	if s.opsLn == nil {
		return nil
	}
	return s.opsLn.Addr()
}

// State returns the replicated state that this server has applied.
func (s *Server) State() *state.State { return s.store.State() }

// Admin returns the admin API for callers in this process. Calls need an identity in their context
// ([auth.WithIdentity]) and are not authorised.
func (s *Server) Admin() *admin.Service { return s.admin }

// Ready returns nil while the server has caught up with the cluster and serves every group.
func (s *Server) Ready() error {
	if err := s.store.Ready(); err != nil {
		return err
	}
	if s.publisherBehind.Load() {
		return errPublisherBehind
	}
	return s.serves()
}

// serves returns nil while the server serves data planes and relays.
func (s *Server) serves() error {
	if err := s.store.Diverged(); err != nil {
		return err
	}
	switch {
	case s.store.Removed():
		return errRemoved
	case !s.pub.Ready():
		return errNotServing
	}
	return nil
}

// servesEarly reports whether a group is published while the server still compiles others after its start.
func (s *Server) servesEarly(idOrName string) bool {
	g, found := s.store.State().Group(idOrName)
	return found && errors.Is(s.serves(), errNotServing) && s.pub.Compiled(g.ID()) != nil
}

var errRemoved = errors.New("this server was removed from its cluster")

var errNotServing = errors.New("this server has not caught up yet")

// committed returns when a version of a group was committed.
func (s *Server) committed(group string, v wire.Version) (time.Time, bool) {
	g, ok := s.store.State().Group(group)
	if ok && (wire.Version{Epoch: g.Epoch(), Revision: g.Revision()}).Less(v) && s.store.MayLag() {
		return time.Now(), true // this server cannot tell that a data plane with that version is ahead
	}
	if !ok || g.Epoch() != v.Epoch {
		return time.Time{}, false
	}
	rev, ok := g.RevisionInfo(v.Revision)
	return rev.GetCommittedAt().AsTime(), ok
}

// existsSince implements fleet.Config.ExistsSince.
func (s *Server) existsSince(group string) (time.Time, bool) {
	g, found := s.store.State().Group(group)
	if !found || g.ID() != group {
		return time.Time{}, false
	}
	return g.ExistsSince(), true
}

// Status is the status of a server.
type Status struct {
	ServerID      string
	Version       string
	Ready         bool
	Leader        string // id; empty when there is none
	LeaderAddress string
	IsLeader      bool
	Epoch         uint64
	Groups        int
	DataPlanes    int // connected to this server
}

// Status returns the server's status.
func (s *Server) Status() Status {
	st := s.store.State()
	id, addr, self := s.store.Leader()
	status := Status{
		ServerID: s.cfg.ServerID, Version: s.cfg.Version, Ready: s.Ready() == nil,
		Leader: id, LeaderAddress: addr, IsLeader: self, Epoch: st.Epoch(),
	}
	for g := range st.Groups() {
		status.Groups++
		status.DataPlanes += s.fleet.LiveHere(g.ID())
	}
	return status
}

func tlsConfig(t *auth.TLS, protos ...string) *tls.Config {
	if t == nil {
		return nil
	}
	return t.Config(protos...)
}
