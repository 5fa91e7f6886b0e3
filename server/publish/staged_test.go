package publish

import (
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/wire"
)

const (
	start  = musterv1.RolloutAction_ROLLOUT_ACTION_START
	extend = musterv1.RolloutAction_ROLLOUT_ACTION_EXTEND
	finish = musterv1.RolloutAction_ROLLOUT_ACTION_FINISH
	abort  = musterv1.RolloutAction_ROLLOUT_ACTION_ABORT
)

// transition returns a commit to the group g with a transition of the rollout id.
func transition(action musterv1.RolloutAction, id uint64, cohort []string, changes ...*musterv1.Change) *musterv1.Command {
	cmd := commit("g", changes...)
	cmd.GetCommit().Rollout = &musterv1.RolloutTransition{
		Action: action, Id: id, Cohort: cohort, Plan: &musterv1.RolloutPlan{Steps: []*musterv1.RolloutStep{{Percent: 1}}},
	}
	return cmd
}

// served returns the snapshot that a node of the group g gets.
func (p *harness) served(node *corev3.Node) *snapshot.Snapshot {
	p.t.Helper()
	feed, err := p.pub.Subscribe("g", node, func() {})
	if err != nil {
		p.t.Fatal(err)
	}
	defer feed.Close()
	return feed.Current()
}

// follower applies changes as a stream does, and keeps versions as Envoy does.
type follower struct {
	node string
	view compile.View
	sets map[string]*snapshot.Set
	held map[compile.Key]*snapshot.Resource
}

var followedTypes = []string{
	wire.ClusterType, wire.EndpointType, wire.ListenerType, wire.RouteConfigurationType, wire.VirtualHostType, wire.ExtensionConfigType, wire.StagedType,
}

// follow returns the types whose content changed.
func (f *follower) follow(t *testing.T, s *snapshot.Snapshot) (changed []string) {
	t.Helper()
	if f.sets == nil {
		f.sets, f.held = map[string]*snapshot.Set{}, map[compile.Key]*snapshot.Resource{}
	}
	for _, typeURL := range followedTypes {
		set := s.Set(typeURL, snapshot.View{Client: f.view})
		if before := f.sets[typeURL]; before != nil && before.Digest() != set.Digest() && set.Len() > 0 {
			changed = append(changed, typeURL)
		}
		for name, r := range set.Changes(f.sets[typeURL]) {
			key := compile.Key{TypeURL: typeURL, Name: name}
			if r == nil {
				delete(f.held, key)
				continue
			}
			if had := f.held[key]; had != nil && !had.SameContent(r) && revisionOf(r) <= revisionOf(had) {
				t.Fatalf("%s: %v went from version %s to %s", f.node, key, had.Version, r.Version)
			}
			f.held[key] = r
		}
		f.sets[typeURL] = set
	}
	return changed
}

func revisionOf(r *snapshot.Resource) uint64 {
	v, _ := r.At()
	return v.Revision
}

// shows returns the newest revision in the follower's versions of a type.
func (f *follower) shows(typeURL string) (revision uint64) {
	for key, r := range f.held {
		if key.TypeURL == typeURL {
			revision = max(revision, revisionOf(r))
		}
	}
	return revision
}

// fromScratch compiles a view without history and without a rollout.
func fromScratch(t *testing.T, v state.View, grpc bool) *snapshot.Snapshot {
	t.Helper()
	_, delta, _ := compile.Full(v)
	if grpc {
		var err error
		if _, delta, err = compile.EmptyProxyless().NextWithin(t.Context(), v, compareViews(state.View{}, v), compile.Limit{Bytes: math.MaxUint64}); err != nil {
			t.Fatal(err)
		}
	}
	return snapshot.Empty("g", 1).Next(wire.NewVersion(1, 1), delta)
}

// relay returns what a relay that had before, made from the set from, makes of its upstream's snapshot.
func relay(before *snapshot.Snapshot, from *snapshot.Set, upstream *snapshot.Snapshot) (*snapshot.Snapshot, *snapshot.Set) {
	set := upstream.Set(wire.RelayedType, snapshot.View{Relay: true})
	var (
		up     []snapshot.Upsert
		remove []compile.Key
	)
	for name, r := range set.Changes(from) {
		_, key, _ := snapshot.ParseRelayName(name)
		names := []string{name}
		if r == nil {
			remove, names = append(remove, key), snapshot.RelayNames(key)
		}
		for _, name := range names {
			if r, ok := set.Get(name); ok {
				view, _, _ := snapshot.ParseRelayName(name)
				up = append(up, snapshot.Upsert{Key: key, Version: r.Version, Body: r.Body, View: view})
			}
		}
	}
	return before.Apply(upstream.Version(), up, remove), set
}

func randomCommand(rng *rand.Rand, g *state.Group) *musterv1.Command {
	var changes []*musterv1.Change
	for range 1 + rng.IntN(2) {
		service, route := fmt.Sprint("s", rng.IntN(4)), fmt.Sprint("r", rng.IntN(6))
		switch rng.IntN(7) {
		case 0:
			changes = append(changes, del(musterv1.Kind_KIND_SERVICE, service))
		case 1:
			changes = append(changes, del(musterv1.Kind_KIND_ROUTE, route))
		case 2, 3:
			changes = append(changes, put(serviceOf(service, 1+rng.Int32N(3))))
		default:
			r := routeOf(route, service, fmt.Sprintf("/%s/%d", route, rng.IntN(3)))
			if rng.IntN(3) == 0 {
				r.GetRoute().Plugins = map[string]*structpb.Struct{"key-auth": {}}
			}
			changes = append(changes, put(r))
		}
	}
	cohort := []string{fmt.Sprint("n", rng.IntN(3))}
	switch n, r := rng.IntN(8), g.Rollout(); {
	case r == nil && n < 5:
		return transition(start, 0, cohort, changes...)
	case r != nil && n < 4:
		return transition([]musterv1.RolloutAction{extend, extend, finish, abort}[n], r.GetId(), cohort)
	case r != nil && n >= 6: // a replacement, whose cohort may come later
		return transition(start, r.GetId(), cohort[:rng.IntN(2)], changes...)
	case r != nil && n == 4:
		return transition(abort, r.GetId(), nil, changes...)
	}
	return commit("g", changes...)
}

// After any order of writes, transitions, skipped revisions and restarts, each data plane at a server or a
// relay holds exactly its side, as compiled from scratch, under versions that show the change.
func TestRollout_EachDataPlaneGetsItsSide(t *testing.T) {
	t.Parallel()
	candidates, ended := 0, 0
	for seed := range uint64(6) {
		rng, grpc := rand.New(rand.NewPCG(seed, 34)), seed%3 == 2
		st, _ := state.New().Apply(createGroup("g", 5))
		var (
			server    *harness
			relayed   *snapshot.Snapshot
			relayedAt *snapshot.Set
			direct    []*follower
			below     []*follower
			at        [2]uint64 // the revisions of direct and below
		)
		followers := func() (all []*follower) {
			views := []compile.View{compile.ViewDelta, compile.ViewSotW}
			if grpc {
				views = []compile.View{compile.ViewGRPC}
			}
			for _, view := range views {
				for n := range 4 { // n3 is in no cohort
					all = append(all, &follower{node: fmt.Sprint("n", n), view: view})
				}
			}
			return all
		}
		nodeOf := func(id, agent string) *corev3.Node {
			metadata := &structpb.Struct{}
			if grpc {
				client := structpb.NewStringValue(wire.ClientGRPC)
				metadata.Fields = map[string]*structpb.Value{wire.MetadataClient: client, wire.MetadataRelayedClients: client}
			}
			return &corev3.Node{Id: id, UserAgentName: agent, Metadata: metadata}
		}
		for step := range 120 {
			before, _ := st.Group("g")
			cmd := randomCommand(rng, before)
			cmd.Time = timestamppb.Now()
			st, _ = st.Apply(cmd) // many are refused
			g, _ := st.Group("g")
			if g.Revision() == before.Revision() || rng.IntN(6) == 0 {
				continue
			}
			if before.Rollout() != nil && g.Rollout() == nil {
				ended++
			}
			if server == nil || rng.IntN(15) == 0 {
				server, direct, relayed = newHarness(t), followers(), nil
			}
			if relayed == nil || rng.IntN(15) == 0 {
				relayed, relayedAt, below = snapshot.Empty("g", 1), nil, followers()
			}
			server.pub.publishGroup("g", g)
			sides := map[bool]*snapshot.Snapshot{false: fromScratch(t, g.Stable().View(), grpc), true: fromScratch(t, g.View(), grpc)}
			check := func(where string, f *follower, s *snapshot.Snapshot, since uint64) {
				where = fmt.Sprintf("seed %d, step %d, %s in view %d at the %s", seed, step, f.node, f.view, where)
				member := slices.Contains(g.Rollout().GetCohort(), f.node)
				if member {
					candidates++
				}
				if id, candidate := s.Side(); id != g.Rollout().GetId() || candidate != member || s.Version().Revision != g.Revision() {
					t.Fatalf("%s: rollout %d, candidate %t, version %s; want %d, %t, revision %d", where, id, candidate, s.Version(), g.Rollout().GetId(), member, g.Revision())
				}
				for _, typeURL := range f.follow(t, s) {
					if f.shows(typeURL) <= since {
						t.Fatalf("%s: %s changed after revision %d, but its versions show %d", where, typeURL, since, f.shows(typeURL))
					}
				}
				want := &follower{view: f.view}
				want.follow(t, sides[member])
				if !maps.EqualFunc(f.held, want.held, func(a, b *snapshot.Resource) bool { return string(a.Body) == string(b.Body) }) {
					t.Fatalf("%s: it does not hold its side (candidate: %t)", where, member)
				}
			}
			for _, f := range direct {
				check("server", f, server.served(nodeOf(f.node, "envoy")), at[0])
			}
			at[0] = g.Revision()
			if rng.IntN(4) > 0 {
				relayed, relayedAt = relay(relayed, relayedAt, server.served(nodeOf("n0", wire.RelayAgent)))
				for _, f := range below {
					check("relay", f, relayed.For(f.node), at[1])
				}
				at[1] = g.Revision()
			}
		}
	}
	if candidates < 100 || ended < 20 {
		t.Errorf("only %d candidates were checked and %d rollouts ended", candidates, ended)
	}
}

func TestRollout_GatewayMustAcceptCandidates(t *testing.T) {
	p := newHarness(t)
	p.run()
	p.ready()
	p.apply(createGroup("g", 0), commit("g", put(serviceOf("a", 1))), transition(start, 0, []string{"canary"}, put(serviceOf("b", 1))))
	p.snap("g", 1, 2)
	for want, features := range map[string][]string{
		"service/a":           {wire.WholeRevisions},
		"service/a service/b": {wire.WholeRevisions, wire.Stageable},
	} {
		if got := clusters(p.served(&corev3.Node{Id: "canary", ClientFeatures: features})); got != want {
			t.Errorf("with %v: clusters = %q, want %q", features, got, want)
		}
	}
}

func TestRollout_CandidateThatDoesNotCompile(t *testing.T) {
	rule := func(plugin string) *musterv1.Change {
		return put(&musterv1.Resource{Kind: &musterv1.Resource_GlobalRule{GlobalRule: &musterv1.GlobalRule{
			Id: "keys", Plugins: map[string]*structpb.Struct{plugin: {}},
		}}})
	}
	p := newHarness(t)
	p.run()
	p.ready()
	p.apply(createGroup("g", 0), commit("g", put(serviceOf("a", 1)), rule("key-auth")))
	p.snap("g", 1, 1)
	p.apply(transition(start, 0, []string{"canary"}, put(serviceOf("b", 1)), rule("key-auth-of-old")))
	p.snap("g", 1, 2)
	p.apply(commit("g", put(serviceOf("c", 1))))
	if got := clusters(p.snap("g", 1, 3).For("canary")); got != "service/a service/c" {
		t.Errorf("the cohort has %q, want the stable side with the later write", got)
	}
	if id, why := p.pub.CandidateError("g", false); id != 2 || !strings.Contains(why, "global_rule/keys") || p.pub.Withheld("g") != "" {
		t.Errorf("CandidateError = %d, %q; Withheld = %q", id, why, p.pub.Withheld("g"))
	}
	p.apply(transition(abort, 2, nil))
	if got := clusters(p.snap("g", 1, 4).For("canary")); got != "service/a service/c" {
		t.Errorf("after the abort: %q", got)
	}
	if id, _ := p.pub.CandidateError("g", false); id != 0 {
		t.Errorf("CandidateError = %d after the abort", id)
	}
}

func TestRollout_CandidateThatIsTooLargeForGRPCClients(t *testing.T) {
	w := newWriter(t, nil)
	w.setQuota(&musterv1.Quota{CompiledBytes: new(uint64(1 << 20))})
	w.accepted(w.commit(withHosts(1)))
	shared := &musterv1.Upstream{Id: "u", Scheme: "grpc"}
	changes := []*musterv1.Change{put(&musterv1.Resource{Kind: &musterv1.Resource_Upstream{Upstream: shared}})}
	for i := range 60 {
		shared.Nodes = append(shared.Nodes, &musterv1.Node{Host: fmt.Sprintf("n%d.example.com", i), Port: 80})
		r := someRoute(i)
		r.GetPut().GetRoute().UpstreamId = "u"
		changes = append(changes, r)
	}
	w.apply(transition(start, 0, []string{"canary"}, changes...))
	w.snap("g", 1, 2)
	if id, why := w.pub.CandidateError("g", false); id != 0 {
		t.Errorf("without gRPC clients: CandidateError = %d, %q", id, why)
	}
	if id, why := w.pub.CandidateError("g", true); id != 2 || !strings.Contains(why, "for gRPC clients") {
		t.Errorf("with gRPC clients: CandidateError = %d, %q", id, why)
	}
	w.apply(transition(abort, 2, nil))
	w.snap("g", 1, 3)
	if id, why := w.pub.CandidateError("g", true); id != 0 {
		t.Errorf("after the abort: CandidateError = %d, %q", id, why)
	}
}

func TestRollout_TracesRefusalsOnTheirSide(t *testing.T) {
	p := newHarness(t)
	p.run()
	p.ready()
	p.apply(createGroup("g", 0), commit("g", put(serviceOf("a", 1)), put(serviceOf("b", 1)), put(routeOf("old", "a", "/old"))))
	p.apply(transition(start, 0, []string{"canary"}, put(serviceOf("a", 2)), put(serviceOf("new", 1))), transition(extend, 2, []string{"second"}))
	p.snap("g", 1, 3)
	for _, c := range []struct {
		node, typeURL, name, want string
	}{
		{"second", wire.EndpointType, "service/a", "[service/a] 2"},
		{"second", wire.ClusterType, "service/new", "[service/new] 2"},
		{"second", wire.ClusterType, "service/a", "[service/a] 1"}, // the same on both sides
		{"second", wire.ClusterType, "service/b", "[service/b] 1"},
		{"other", wire.EndpointType, "service/a", "[service/a] 1"},
	} {
		objects, rev, _ := p.pub.TraceRefusalOf("g", c.node, &musterv1.Refusal{TypeUrl: c.typeURL, ResourceName: c.name, Revision: 3})
		if got := fmt.Sprint(objects, " ", rev.GetRevision()); got != c.want {
			t.Errorf("%s refuses %s %s: traced to %s, want %s", c.node, c.typeURL, c.name, got, c.want)
		}
	}
}
