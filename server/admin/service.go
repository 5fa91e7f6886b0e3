package admin

import (
	"context"
	"fmt"
	"iter"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/internal/dependency"
	"github.com/musterhq/muster/internal/names"
	"github.com/musterhq/muster/internal/release"
	"github.com/musterhq/muster/internal/routing"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/auth"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/fleet"
	"github.com/musterhq/muster/server/internal/acme"
	"github.com/musterhq/muster/server/internal/health"
	"github.com/musterhq/muster/server/upgrade"
)

// Store is the replicated store.
type Store interface {
	// Apply commits a command and returns when the leader has applied it. This server may
	// apply it later.
	Apply(ctx context.Context, cmd *musterv1.Command) (state.Result, error)
	// Begin proposes a command. wait returns Apply's result and must be called. On the
	// leader, commands are applied in the order of Begin.
	Begin(ctx context.Context, cmd *musterv1.Command) (wait func() (state.Result, error))
	// State returns the state that this server has applied.
	State() *state.State
	// ReadIndex waits until State has everything that was committed before the call.
	ReadIndex(ctx context.Context) error
	// Leader returns the leader, if there is one.
	Leader() (id, addr string, isSelf bool)
	// Behind and Diverged report that State is not the cluster's.
	Behind() bool
	Diverged() error
}

// Compiler compiles transactions on trial, and keeps what this server serves.
type Compiler interface {
	// Trial compiles a transaction whose changes lead from before to after, and returns the
	// problems of the changed objects. base is what an earlier Trial returned for before;
	// nil for a committed state. It stops with a *compile.SizeError or the error of ctx.
	Trial(ctx context.Context, limit compile.Limit, base *compile.Compiled, before, after *state.Group, changes []state.Change) (*compile.Compiled, resource.Problems, error)
	// Compiled returns what this server serves for a group, or nil.
	Compiled(group string) *compile.Compiled
	// Current returns the state that this server serves for a group and its compilation, or nil.
	Current(group string) (*state.Group, *compile.Compiled)
	// CurrentStable is Current for the data planes outside the cohort of a rollout.
	CurrentStable(group string) (*state.Group, *compile.Compiled)
	// Report returns the stored objects of a group that cannot be compiled, or nil.
	Report(group string) *musterv1.CompileReport
	// UpgradeChanges is [upgrade.Check], at the cost of what has changed since the group's last check.
	UpgradeChanges(*state.Group, upgrade.Compilations) upgrade.Changes
	// UnreportedChanges returns the changes of a state that Report and Withheld do not describe yet.
	UnreportedChanges(*state.Group) upgrade.Changes
	// Withheld returns why this server does not serve the newest revision of a group; empty
	// when it does.
	Withheld(group string) string
}

// Fleet is the registry of data planes.
type Fleet interface {
	List(group string, opts fleet.ListOptions) []*musterv1.DataPlane
	Relays(group string) []*musterv1.Relay
	HasRelayWithout(group string) bool
	Wait(ctx context.Context, group string, spec fleet.WaitSpec, progress func(*musterv1.WaitResponse) error) error
	// Live counts the data planes that are connected to any server, LiveHere those on this
	// one.
	Live(group string) int
	LiveHere(group string) int
	// TurnedAwayAnywhere returns the data planes that a server or relay refused lately.
	TurnedAwayAnywhere() []*musterv1.TurnedAway
	// Forget removes a data plane that is not connected.
	Forget(group, id string) (known, connected bool)
	// These are as in [fleet.Registry].
	ForgetOffline(group string, onlyStopped bool) (removed int)
	RelayLister() func(group string) []*musterv1.Relay
	Summarize([]*musterv1.GroupSummary)
	Holders() []fleet.Holder
	HasGRPCClients(group string) bool
	HealthReports(group string) []health.Report
	Dependencies() *dependency.Tracker
	ServerDependencies() map[string][]*musterv1.FailingDependency
}

// Config holds what the services depend on. All fields are required.
type Config struct {
	Store    Store
	Cluster  Cluster
	Compiler Compiler
	Fleet    Fleet
	PeerInfo PeerInfo
	// Refresh fetches the data planes of the other servers. It takes a fraction of a second
	// at most, once the server has compiled its groups.
	Refresh func(context.Context)
	// WaitReady, if set, blocks until the server has compiled its groups. It returns false if ctx ends first.
	WaitReady func(ctx context.Context) bool
	// Forward sends a write to the leader's CommitForwarded. It waits while there is no
	// leader. A repeatable request is sent again when the outcome of an attempt is unknown;
	// otherwise the error wraps raftstore.ErrUnknown.
	Forward func(ctx context.Context, repeatable bool, req *musterv1.WriteRequest) (*musterv1.WriteResponse, error)
	// BackupRecipient is the public key of the scheduled backups, "" without one.
	BackupRecipient string
	// Plugins checks plugin configurations.
	Plugins resource.PluginSet
	// Matcher finds the routes of requests for TraceRequest, which is unimplemented if it is nil.
	Matcher routing.Matcher
	// Secrets looks up what references to secrets stand for.
	Secrets Secrets
	// ACME obtains the certificates of ssls with acme. If it is nil, there are no issuers.
	ACME *acme.Manager
	// DiscoveryHosts are the hosts from which the leader may read OpenID Connect discovery documents. It may be nil.
	DiscoveryHosts []string
	// RolloutWebhookHosts are the hosts that the webhooks of rollout plans and notifications may name. It may be nil.
	RolloutWebhookHosts []string
	// RolloutProgress returns the leader's view of a group's rollout, or nil. It may be nil.
	RolloutProgress func(ctx context.Context, group string) *musterv1.RolloutProgress
	// Traffic renews the watch of a group, by id, at the leader and returns its figures. It may be nil.
	Traffic func(context.Context, *musterv1.GetTrafficRequest) (*musterv1.GetTrafficResponse, error)
	// AllowXDSResources allows xds_resources in the groups whose quota does not deny them.
	AllowXDSResources bool
	// Now is the clock for revisions and for the validity of certificates.
	Now func() time.Time
	// ServerID, Version and XDS are returned by GetServerInfo.
	ServerID, Version string
	XDS               *musterv1.XDSPort
	// Servers, if set, returns the members of the cluster, whose addresses GetServerInfo adds to XDS.
	Servers func() []*musterv1.ClusterServer
	// OwnAuthority says that the cluster has a certificate authority, or makes one at its start.
	OwnAuthority bool
	// CertificateLifetime is how long its certificates are valid.
	CertificateLifetime time.Duration
	// Member reports whether a server is in the cluster. Nil means that none is.
	Member func(id string) bool
	// Keys are the API keys in this server's key file. Nil means none.
	Keys *auth.Keys
	// Audit, if set, gets the changes that the server makes without a call.
	Audit func(context.Context, auth.Record)
	// Provider returns where people sign in. Nil means nowhere.
	Provider func() *musterv1.GetIdentityProviderResponse
	// CheckServers returns an error that names a server which may be older than a release. Nil means that all are current.
	CheckServers func(context.Context, release.Number) error
}

// Service implements the services that Register adds. Its methods may be called concurrently.
type Service struct {
	musterv1.UnimplementedAccessServiceServer
	musterv1.UnimplementedAdminServiceServer
	musterv1.UnimplementedAuthorityServiceServer
	musterv1.UnimplementedFleetServiceServer
	musterv1.UnimplementedClusterServiceServer
	musterv1.UnimplementedConsoleServiceServer
	musterv1.UnimplementedJoinTokenServiceServer
	musterv1.UnimplementedRolloutServiceServer
	cfg       Config
	pipelines pipelines
	// dryRuns lets a group have one dry run at a time. Its pipelines never have pending commits.
	dryRuns pipelines
	rates   changeRates
	watches watches
	code    *codeRunner
	// indexes holds the indexes of recently used groups, by id.
	indexes *lru.Cache[string, *groupIndexes]
	// added is what this release adds, except in tests.
	added *release.Additions
	// discoveryNames resolves the hosts of discovery documents.
	discoveryNames names.Resolver

	emptyTimeout time.Duration

	draining context.Context // ends with Drain
	drain    context.CancelFunc
}

var (
	_ musterv1.AdminServiceServer   = (*Service)(nil)
	_ musterv1.FleetServiceServer   = (*Service)(nil)
	_ musterv1.ClusterServiceServer = (*Service)(nil)
	_ musterv1.AccessServiceServer  = (*Service)(nil)
)

// New returns the services.
func New(cfg Config) *Service {
	if cfg.CheckServers == nil {
		cfg.CheckServers = func(context.Context, release.Number) error { return nil }
	}
	if cfg.ACME == nil {
		cfg.ACME = acme.New(acme.Config{Store: cfg.Store, Fleet: cfg.Fleet, Now: cfg.Now})
	}
	s := &Service{cfg: cfg, code: newCodeRunner(), added: release.Added(), emptyTimeout: defaultEmptyTimeout}
	s.indexes, _ = lru.New[string, *groupIndexes](maxIndexes) // fails only for a size below 1
	s.draining, s.drain = context.WithCancel(context.Background())
	return s
}

// Drain ends current and later waits and watches with UNAVAILABLE, so that their callers ask
// another server.
func (s *Service) Drain() { s.drain() }

// Register adds the services to a gRPC server.
func (s *Service) Register(r grpc.ServiceRegistrar) {
	musterv1.RegisterAdminServiceServer(r, s)
	musterv1.RegisterFleetServiceServer(r, s)
	musterv1.RegisterInspectServiceServer(r, &inspector{Service: s})
	musterv1.RegisterClusterServiceServer(r, s)
	musterv1.RegisterConsoleServiceServer(r, s)
	musterv1.RegisterAccessServiceServer(r, s)
	musterv1.RegisterJoinTokenServiceServer(r, s)
	musterv1.RegisterAuthorityServiceServer(r, s)
	musterv1.RegisterRolloutServiceServer(r, s)
	musterv1.RegisterRevertServiceServer(r, revertService{s: s})
	musterv1.RegisterPromotionServiceServer(r, promotionService{s: s})
	musterv1.RegisterAcmeServiceServer(r, acmeService{s: s})
	musterv1.RegisterTopServiceServer(r, topService{s: s})
}

// command returns an empty command of the caller.
func (s *Service) command(ctx context.Context, requestID string) *musterv1.Command {
	return &musterv1.Command{
		Author:    author(ctx),
		Time:      timestamppb.New(s.cfg.Now().UTC()),
		RequestId: requestID,
	}
}

// author returns the caller's name, which is recorded with the revision.
func author(ctx context.Context) string {
	id, _ := auth.FromContext(ctx)
	return id.Name
}

// apply commits a command, and returns once this server has applied it: a revoked key must not work in the
// caller's next request. Refusals of the state machine are errors.
func (s *Service) apply(ctx context.Context, cmd *musterv1.Command) (state.Result, error) {
	res, err := s.cfg.Store.Apply(ctx, cmd)
	if err != nil {
		return state.Result{}, err
	}
	if _, _, leader := s.cfg.Store.Leader(); !leader && res.Err == nil {
		if err := s.cfg.Store.ReadIndex(ctx); err != nil {
			return state.Result{}, fmt.Errorf("%w: the change is committed, but this server may not have applied it: %w", raftstore.ErrUnknown, err)
		}
	}
	return res, res.Err
}

// read returns the newest committed state, or with stale the one that this server has.
func (s *Service) read(ctx context.Context, stale bool) (*state.State, error) {
	if !stale {
		if err := s.cfg.Store.ReadIndex(ctx); err != nil {
			return nil, err
		}
	}
	return s.cfg.Store.State(), nil
}

// visible yields the groups that the caller may see. Lists of several groups start from it.
func visible(ctx context.Context, st *state.State) iter.Seq[*state.Group] {
	caller, _ := auth.FromContext(ctx)
	return func(yield func(*state.Group) bool) {
		for g := range st.Groups() {
			if caller.Sees(g.Meta()) && !yield(g) {
				return
			}
		}
	}
}

// readGroup reads one group by id or name. It looks for a missing group in the newest state
// even with stale: another server may have created it a moment ago.
func (s *Service) readGroup(ctx context.Context, idOrName string, stale bool) (*state.Group, error) {
	if idOrName == "" {
		return nil, requiredField("group")
	}
	st, err := s.read(ctx, stale)
	if err != nil {
		return nil, err
	}
	g, ok := st.Group(idOrName)
	if !ok && stale {
		if st, err = s.read(ctx, false); err != nil {
			return nil, fmt.Errorf("this server does not have the group, but may be behind: %w", err)
		}
		g, ok = st.Group(idOrName)
	}
	if !ok {
		return nil, &state.NotFoundError{Group: idOrName}
	}
	return g, nil
}

// groupOf returns a group by id or name as this server has it.
func (s *Service) groupOf(idOrName string) (*state.Group, error) {
	if g, ok := s.cfg.Store.State().Group(idOrName); ok {
		return g, nil
	}
	return nil, &state.NotFoundError{Group: idOrName}
}

// groupID returns the id of a group by id or name, or what was given when there is no such group.
func (s *Service) groupID(idOrName string) string {
	if g, err := s.groupOf(idOrName); err == nil {
		return g.ID()
	}
	return idOrName
}
