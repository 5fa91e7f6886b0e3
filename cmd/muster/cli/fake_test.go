package cli

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/internal/failover"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/admin"
	"github.com/musterhq/muster/server/audit"
	"github.com/musterhq/muster/server/auth"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/server/fleet"
	"github.com/musterhq/muster/server/upgrade"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// fakeServer is the real admin API over a store in memory and a fleet that is
// made up: what the command line talks to, without raft or data planes.
type fakeServer struct {
	addr  string
	store *fakeStore
	fleet *fakeFleet
	grpc  *grpc.Server
	done  chan struct{}
	// groupCalls counts the unary calls that name a group.
	groupCalls atomic.Int64

	mu       sync.Mutex
	failures int    // calls to refuse as unavailable, before they are carried out
	losses   int    // answers to lose, after the calls were carried out
	rival    string // what another operator commits before the next write
	withheld string // why the newest revision is not served
	tooOld   bool   // states release 0.6
	sent     int    // how many changes the last transaction had
	acme     fakeAcme
	// beforeWrite, if set, runs before each transaction that is no dry run.
	beforeWrite func(expectingRequest)
	// afterCall, if set, runs before the response of each unary call is sent.
	afterCall atomic.Pointer[func(req, resp any)]
}

func startFakeServer() (*fakeServer, error) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	s := &fakeServer{
		addr:  ln.Addr().String(),
		store: &fakeStore{st: state.New()},
		fleet: &fakeFleet{Registry: fleet.New(fleet.Config{Server: "fake", Now: func() time.Time { return noon }})},
		done:  make(chan struct{}),
	}
	keys := auth.NewKeys(
		auth.NewKey("alice", auth.RoleEditor, "alice-key"),
		auth.NewKey("victor", auth.RoleViewer, "victor-key"),
		auth.NewKey("ann", auth.RoleAdmin, "ann-key"),
	)
	records, err := audit.New(audit.Config{ServerID: "fake", Store: s.store, Now: func() time.Time { return noon }, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return nil, err
	}
	guard := auth.New(auth.Config{Keys: keys, Store: s.store, Now: func() time.Time { return noon }, Audit: func(ctx context.Context, r auth.Record) {
		records.Add(ctx, r)
		records.Write(context.WithoutCancel(ctx))
	}})
	s.grpc = grpc.NewServer(
		grpc.ChainUnaryInterceptor(guard.Unary, s.misbehave),
		grpc.ChainStreamInterceptor(guard.Stream),
		grpc.MaxRecvMsgSize(failover.MaxMessage),
	)
	admin.New(admin.Config{
		Store: s.store, Keys: keys, Compiler: onDemand{s}, Fleet: s.fleet, Refresh: func(context.Context) {}, Plugins: plugin.Set(),
		Now: func() time.Time { return noon.Add(-time.Minute) }, ServerID: "fake", Version: "test",
		XDS: &musterv1.XDSPort{Address: "0.0.0.0:8501"},
	}).Register(s.grpc)
	go func() {
		defer close(s.done)
		_ = s.grpc.Serve(ln)
	}()
	return s, nil
}

func (s *fakeServer) stop() {
	s.grpc.Stop()
	<-s.done
}

// option makes the server misbehave: fail-twice, lose-answer, no-leader, rival, withhold.
func (s *fakeServer) option(name string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch name {
	case "fail-twice":
		s.failures = 2
	case "no-leader":
		s.store.setErr(raftstore.ErrNoLeader)
	case "lose-answer":
		s.losses = 1
	case "too-old":
		s.tooOld = true
	case "rival":
		s.rival = "bob"
	case "withhold":
		s.withheld = "requests would pass without global_rule/keys: plugins.key-auth.header: is not supported"
	default:
		return s.acme.option(s.store, name)
	}
	return nil
}

func (s *fakeServer) misbehave(ctx context.Context, req any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	if _, ok := req.(interface{ GetGroup() string }); ok {
		s.groupCalls.Add(1)
	}
	s.mu.Lock()
	if _, asks := req.(*musterv1.GetServerInfoRequest); asks && s.tooOld {
		s.mu.Unlock()
		return &musterv1.GetServerInfoResponse{ServerId: "s1", Level: 6}, nil
	}
	next = s.acme.intercept(s.store, req, next)
	fail := s.failures > 0
	if fail {
		s.failures--
	}
	commit, isCommit := req.(*musterv1.CommitRequest)
	if isCommit {
		s.sent = len(commit.GetChanges())
	}
	isCommit = isCommit && !commit.GetDryRun()
	if write, ok := req.(expectingRequest); ok && !write.GetDryRun() && s.beforeWrite != nil {
		s.beforeWrite(write)
	}
	lose := isCommit && s.losses > 0
	if lose {
		s.losses--
	}
	rival := ""
	if rollback, ok := req.(*musterv1.RollbackRequest); isCommit || ok && !rollback.GetDryRun() {
		rival, s.rival = s.rival, ""
	}
	s.mu.Unlock()
	if fail {
		return nil, status.Error(codes.Unavailable, "the connection was lost")
	}
	if rival != "" {
		s.commitAs(rival)
	}
	resp, err := next(ctx, req)
	if run := s.afterCall.Load(); run != nil {
		(*run)(req, resp)
	}
	if lose {
		return nil, status.Error(codes.Unavailable, "the connection was lost")
	}
	return resp, err
}

// expectingRequest is a commit or a rollback.
type expectingRequest interface {
	GetDryRun() bool
	GetExpectedObjects() *musterv1.ExpectedObjects
}

func (s *fakeServer) setBeforeWrite(run func(expectingRequest)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.beforeWrite = run
}

// commitAs is another operator's change.
func (s *fakeServer) commitAs(author string) {
	_, _ = s.store.Apply(context.Background(), &musterv1.Command{ // vet:allow no deadline, it is a map
		Author: author, Time: timestamppb.New(noon.Add(-10 * time.Second)),
		Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{
			Group:   "default",
			Message: "quick fix",
			Changes: []*musterv1.Change{{Action: &musterv1.Change_Put{Put: &musterv1.Resource{
				Kind: &musterv1.Resource_Consumer{Consumer: &musterv1.Consumer{Username: "rival"}},
			}}}},
		}},
	})
}

// storeUnchecked commits the objects of a file to the group default, as an earlier release that accepted them has.
func (s *fakeServer) storeUnchecked(text string) error {
	file, problems := resource.Decoder{}.File("stored.yaml", []byte(text))
	if len(problems) > 0 {
		return problems
	}
	commit := &musterv1.CommitCommand{Group: "default"}
	for _, r := range file.Resources {
		resource.Normalize(r)
		commit.Changes = append(commit.Changes, &musterv1.Change{Action: &musterv1.Change_Put{Put: r}})
	}
	cmd := &musterv1.Command{Time: timestamppb.New(noon), Command: &musterv1.Command_Commit{Commit: commit}}
	result, err := s.store.Apply(context.Background(), cmd) // vet:allow no deadline, it is a map
	return cmp.Or(err, result.Err)
}

// fakeStore is the state machine without replication.
type fakeStore struct {
	mu  sync.Mutex
	st  *state.State
	err error
}

func (f *fakeStore) setErr(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.err = err
}

func (f *fakeStore) Apply(_ context.Context, cmd *musterv1.Command) (state.Result, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.err != nil {
		return state.Result{}, f.err
	}
	next, res := f.st.Apply(proto.CloneOf(cmd))
	f.st = next
	return res, nil
}

func (f *fakeStore) Begin(ctx context.Context, cmd *musterv1.Command) func() (state.Result, error) {
	res, err := f.Apply(ctx, cmd)
	return func() (state.Result, error) { return res, err }
}

func (f *fakeStore) State() *state.State {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.st
}

func (f *fakeStore) ReadIndex(context.Context) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.err
}

func (f *fakeStore) Leader() (id, addr string, isSelf bool) { return "fake", "", true }

func (*fakeStore) Behind() bool    { return false }
func (*fakeStore) Diverged() error { return nil }

// onDemand compiles a group whenever it is asked.
type onDemand struct{ *fakeServer }

func (onDemand) Compiled(string) *compile.Compiled     { return nil }
func (onDemand) Report(string) *musterv1.CompileReport { return nil }

func (c onDemand) Current(id string) (*state.Group, *compile.Compiled) {
	g, found := c.store.State().Group(id)
	if !found {
		return nil, nil
	}
	compiled, _, _ := compile.Full(g.View())
	return g, compiled
}

func (c onDemand) CurrentStable(id string) (*state.Group, *compile.Compiled) { return c.Current(id) }

func (onDemand) Trial(_ context.Context, _ compile.Limit, _ *compile.Compiled, before, after *state.Group, changes []state.Change) (*compile.Compiled, resource.Problems, error) {
	base, _, _ := compile.Full(before.View())
	compiled, _, problems := base.Next(after.View(), changes)
	return compiled, problems, nil
}

func (onDemand) UnreportedChanges(*state.Group) upgrade.Changes { return nil }

func (onDemand) UpgradeChanges(g *state.Group, compiled upgrade.Compilations) upgrade.Changes {
	return upgrade.Check(g, compiled)
}

func (c onDemand) Withheld(string) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.withheld
}

// fakeFleet shows data planes that never existed.
type fakeFleet struct {
	*fleet.Registry // an empty one, for what is not made up

	mu    sync.Mutex
	scene string
}

func (f *fakeFleet) set(scene string) error {
	switch scene {
	case "none", "synced", "mixed", "refused", "relayed", "strange", "agents":
	default:
		return fmt.Errorf("unknown scene %q", scene)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.scene = scene
	return nil
}

func (f *fakeFleet) List(group string, opts fleet.ListOptions) []*musterv1.DataPlane {
	f.mu.Lock()
	defer f.mu.Unlock()
	var all []*musterv1.DataPlane
	if f.scene == "synced" || f.scene == "mixed" {
		all = append(all, &musterv1.DataPlane{
			Id: "envoy-1", Group: group, State: musterv1.DataPlaneState_DATA_PLANE_STATE_SYNCED,
			Revision: 2, Epoch: 1, GroupRevision: 2, UserAgent: "envoy/1.40.0", Protocol: "delta", Address: "10.0.0.1:4711",
			ConnectedAt: timestamppb.New(noon.Add(-time.Hour)), LastSeen: timestamppb.New(noon), Server: "fake",
		})
	}
	if f.scene == "strange" {
		all = append(all, &musterv1.DataPlane{
			Id: "envoy-9", Group: group, State: musterv1.DataPlaneState_DATA_PLANE_STATE_NACKED, UserAgent: "envoy\x1b[2J", LastSeen: timestamppb.New(noon),
			Refusals: []*musterv1.Refusal{{ResourceName: "\x1b]0;title\a", Detail: "no\nenvoy-1  SYNCED\rno", Revision: 2}},
		})
	}
	if f.scene == "refused" {
		for i := range 5 {
			all = append(all, &musterv1.DataPlane{
				Id: fmt.Sprintf("gateway-%d", i+1), Group: group, State: musterv1.DataPlaneState_DATA_PLANE_STATE_NACKED, LastSeen: timestamppb.New(noon),
				Refusals: []*musterv1.Refusal{{TypeUrl: "type.googleapis.com/envoy.config.cluster.v3.Cluster", ResourceName: "bad", Detail: "unknown field", Revision: 2}},
			})
		}
		all[4].Refusals[0].Detail = "port in use"
		all[3].Refusals = append(all[3].Refusals, all[4].Refusals[0])
	}
	if f.scene == "agents" {
		for i, reason := range []musterv1.OfflineReason{
			musterv1.OfflineReason_OFFLINE_REASON_LOST, musterv1.OfflineReason_OFFLINE_REASON_STOPPED, musterv1.OfflineReason_OFFLINE_REASON_REJECTED,
		} {
			id := fmt.Sprintf("gw-%d", i+1)
			all = append(all, &musterv1.DataPlane{
				Id: id, Group: group, State: musterv1.DataPlaneState_DATA_PLANE_STATE_OFFLINE, OfflineReason: reason, LastSeen: timestamppb.New(noon),
				Agent: true, Relay: id, Hops: []*musterv1.RelayHop{{Relay: id}},
				Certificate: &musterv1.ClientCertificate{NotAfter: timestamppb.New(noon.Add(time.Duration(2-i) * time.Hour))},
			})
		}
	}
	if f.scene == "mixed" {
		all = append(all,
			&musterv1.DataPlane{
				Id: "envoy-2", Group: group, State: musterv1.DataPlaneState_DATA_PLANE_STATE_NACKED,
				Revision: 1, Epoch: 1, GroupRevision: 2, UserAgent: "envoy/1.37.0", Protocol: "sotw", Address: "10.0.0.2:4711",
				Lag: durationpb.New(90 * time.Second), LastSeen: timestamppb.New(noon), Server: "fake",
				Refusals: []*musterv1.Refusal{{
					TypeUrl: "type.googleapis.com/envoy.config.cluster.v3.Cluster", ResourceName: "bad",
					Detail: "unknown field", Field: "resource", Author: "bob", Revision: 2, ServingVersion: "1.1.ab",
					Objects: []*musterv1.ResourceKey{{Kind: musterv1.Kind_KIND_XDS_RESOURCE, Id: "bad"}},
				}},
			},
			&musterv1.DataPlane{
				Id: "gateway-1", Group: group, State: musterv1.DataPlaneState_DATA_PLANE_STATE_STALE,
				Revision: 1, Epoch: 1, GroupRevision: 2, UserAgent: "muster-gateway/0.1.0", Protocol: "delta", Address: "10.0.0.3:4711",
				Lag: durationpb.New(1500 * time.Millisecond), LastSeen: timestamppb.New(noon), Server: "fake",
			},
			&musterv1.DataPlane{
				Id: "gateway-2", Group: group, State: musterv1.DataPlaneState_DATA_PLANE_STATE_OFFLINE,
				Revision: 1, Epoch: 1, GroupRevision: 2, UserAgent: "muster-gateway/0.1.0", Protocol: "delta",
				LastSeen: timestamppb.New(noon.Add(-3 * time.Hour)), Server: "fake",
			},
		)
	}
	var out []*musterv1.DataPlane
	for _, dp := range all {
		if len(opts.IDs) > 0 && dp.GetId() != opts.IDs[0] {
			continue
		}
		if opts.Types {
			dp.Types = []*musterv1.TypeStatus{{
				TypeUrl: "type.googleapis.com/envoy.config.cluster.v3.Cluster", State: dp.GetState(),
				AckedRevision: dp.GetRevision(), SentRevision: 2, Wildcard: true,
			}, {
				TypeUrl: "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment", State: dp.GetState(),
				AckedRevision: dp.GetRevision(), SentRevision: 2, Subscriptions: 3,
			}}
		}
		out = append(out, dp)
	}
	return out
}

// Wait is met at once when every connected data plane is synced, and never otherwise.
func (f *fakeFleet) Wait(ctx context.Context, group string, spec fleet.WaitSpec, progress func(*musterv1.WaitResponse) error) error {
	resp := &musterv1.WaitResponse{Revision: spec.Version.Revision, MinDataPlanes: spec.Min}
	for _, dp := range f.List(group, fleet.ListOptions{}) {
		switch dp.GetState() {
		case musterv1.DataPlaneState_DATA_PLANE_STATE_OFFLINE:
			if dp.GetOfflineReason() == musterv1.OfflineReason_OFFLINE_REASON_STOPPED {
				resp.Stopped++
			} else {
				resp.Offline++
			}
			continue
		case musterv1.DataPlaneState_DATA_PLANE_STATE_SYNCED:
			resp.Acked++
		default:
			resp.Missing = append(resp.Missing, dp)
			if len(dp.GetRefusals()) > 0 && dp.GetRefusals()[0].GetRevision() == spec.Version.Revision {
				resp.Refused++
			}
		}
		resp.Connected++
	}
	resp.Done = resp.Connected >= spec.Min && resp.Acked*100 >= resp.Connected*spec.Percent
	if err := progress(resp); err != nil || resp.Done {
		return err
	}
	<-ctx.Done()
	return &fleet.NotReachedError{Last: resp}
}

func (f *fakeFleet) TurnedAwayAnywhere() []*musterv1.TurnedAway {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.scene != "strange" {
		return nil
	}
	return []*musterv1.TurnedAway{
		{Id: "ev-1", Group: "default", Address: "10.0.0.7", Server: "fake", Times: 3, LastAt: timestamppb.New(noon), Reason: "the certificate does not allow it"},
		{Address: "10.0.0.8", Server: "fake", Times: 1, LastAt: timestamppb.New(noon), Reason: "the TLS handshake failed"},
	}
}

func (f *fakeFleet) Forget(group, id string) (known, connected bool) {
	for _, dp := range f.List(group, fleet.ListOptions{IDs: []string{id}}) {
		return true, dp.GetState() != musterv1.DataPlaneState_DATA_PLANE_STATE_OFFLINE
	}
	return false, false
}

func (f *fakeFleet) Relays(string) []*musterv1.Relay {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.scene == "agents" {
		return []*musterv1.Relay{{Id: "gw-1", Agent: true, Version: "v1"}, {Id: "no-envoy", Agent: true, Connected: true}}
	}
	if f.scene != "relayed" {
		return nil
	}
	return []*musterv1.Relay{{Id: "relay-1"}, {Id: "relay-2"}}
}

func (f *fakeFleet) Live(group string) int {
	n := 0
	for _, dp := range f.List(group, fleet.ListOptions{}) {
		if dp.GetState() != musterv1.DataPlaneState_DATA_PLANE_STATE_OFFLINE {
			n++
		}
	}
	return n
}
