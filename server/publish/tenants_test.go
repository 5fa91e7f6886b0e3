package publish

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/internal/testwait"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/admin"
	"github.com/musterhq/muster/server/auth"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/server/fleet"
	"github.com/musterhq/muster/wire"
)

func TestScheduler_SlowGroupsHoldUpNoOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newHarness(t)
		p.apply(createGroup("slow", 0), createGroup("quick", 0))
		var mu sync.Mutex
		var started []string
		proceed, ready := make(chan struct{}), false
		s := &scheduler{publish: func(id string, next *state.Group) {
			what := id + " deleted"
			if next != nil {
				what = fmt.Sprint(id, " ", next.Revision())
			}
			mu.Lock()
			started = append(started, what)
			mu.Unlock()
			if strings.HasPrefix(id, "slow") {
				<-proceed
			}
		}}
		take := func() []string {
			synctest.Wait()
			mu.Lock()
			defer mu.Unlock()
			got := slices.Sorted(slices.Values(started))
			started = nil
			return got
		}
		expect := func(want ...string) {
			t.Helper()
			if got := take(); !slices.Equal(got, want) {
				t.Errorf("started %q, want %q", got, want)
			}
		}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		defer close(proceed)
		go s.run(ctx, p.store, p.store.watch, func() { ready = true })
		expect("quick 0", "slow 0")
		for i := range int32(2) {
			p.apply(commit("slow", put(serviceOf("a", 1+i))), commit("quick", put(serviceOf("a", 1+i))))
			expect(fmt.Sprint("quick ", 1+i))
		}
		if ready {
			t.Error("ready before all groups are published")
		}
		proceed <- struct{}{}
		expect("slow 2")
		if !ready {
			t.Error("not ready")
		}
		p.apply(deleteGroup("slow"))
		expect()
		proceed <- struct{}{}
		expect("slow deleted")
		proceed <- struct{}{}

		for i := range maxCompilations() + 1 {
			p.apply(createGroup(fmt.Sprint("slow", i), 0))
		}
		if n := len(take()); n != maxCompilations() {
			t.Errorf("%d publications at once", n)
		}
		proceed <- struct{}{}
		if n := len(take()); n != 1 || s.tasks["slow"] != nil {
			t.Errorf("%d followed; the deleted group is remembered as %v", n, s.tasks["slow"])
		}
	})
}

// writer is the admin service over a running publisher, with a group g.
type writer struct {
	*harness
	*admin.Service
	ctx context.Context
}

func newWriter(t *testing.T, change func(*admin.Config)) *writer {
	p := newHarness(t)
	p.apply(createGroup("g", 0))
	p.run()
	p.ready()
	cfg := admin.Config{
		Store: applyStore{p.store}, Compiler: p.pub, Fleet: fleet.New(fleet.Config{Server: "srv-1", Now: time.Now}),
		Plugins: plugin.Set(), Now: time.Now, Refresh: func(context.Context) {},
	}
	if change != nil {
		change(&cfg)
	}
	return &writer{p, admin.New(cfg), auth.WithIdentity(t.Context(), auth.Identity{Name: "ann", Role: auth.RoleAdmin})}
}

func (w *writer) commit(changes ...*musterv1.Change) error {
	_, err := w.Commit(w.ctx, &musterv1.CommitRequest{Group: "g", Changes: changes})
	return err
}

func (w *writer) setQuota(q *musterv1.Quota) {
	w.t.Helper()
	_, err := w.SetQuota(w.ctx, &musterv1.SetQuotaRequest{Group: "g", Quota: q})
	w.accepted(err)
}

func (w *writer) revision() uint64 {
	g, _ := w.store.State().Group("g")
	return g.Revision()
}

func (w *writer) accepted(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

// refused checks that a commit, a dry run and a rollback to a revision are all refused.
func (w *writer) refused(want string, to uint64, changes ...*musterv1.Change) {
	w.t.Helper()
	before := w.revision()
	_, dryRun := w.Commit(w.ctx, &musterv1.CommitRequest{Group: "g", Changes: changes, DryRun: true})
	errs := []error{w.commit(changes...), dryRun}
	if to > 0 {
		_, err := w.Rollback(w.ctx, &musterv1.RollbackRequest{Group: "g", ToRevision: to})
		errs = append(errs, err)
	}
	for i, err := range errs {
		if status.Code(err) != codes.ResourceExhausted || !strings.Contains(err.Error(), want) || w.revision() != before {
			w.t.Errorf("write %d: %v at revision %d, want a refusal with %q at %d", i, err, w.revision(), want, before)
		}
	}
}

func withHosts(n int) *musterv1.Change {
	s := serviceOf("s", 1)
	s.GetService().Hosts = nil
	for i := range n {
		s.GetService().Hosts = append(s.GetService().Hosts, fmt.Sprintf("h%d.example.com", i))
	}
	return put(s)
}

func someRoute(i int) *musterv1.Change {
	return put(routeOf(fmt.Sprint("r", i), "s", fmt.Sprintf("/r%d/*", i)))
}

func TestWrite_DefaultLimitRefusesHostsTimesRoutes(t *testing.T) {
	w := newWriter(t, nil)
	changes := []*musterv1.Change{withHosts(200)}
	for i := range 200 {
		changes = append(changes, someRoute(i))
	}
	w.refused("service/s (200 hosts, 200 routes, ", 0, changes...)
}

func TestWrite_CompiledSizeIsLimited(t *testing.T) {
	w := newWriter(t, nil)
	w.setQuota(&musterv1.Quota{CompiledBytes: proto.Uint64(1 << 20)})
	w.accepted(w.commit(withHosts(50)))
	n := 0
	for ; n < 100 && w.commit(someRoute(n)) == nil; n++ {
	}
	w.refused("--compiled-bytes", 0, someRoute(n))
	full := w.revision()
	w.snap("g", 1, full)
	q, err := w.GetQuota(w.ctx, &musterv1.GetQuotaRequest{Group: "g"})
	if used := q.GetUsedCompiledBytes(); err != nil || q.GetMaxCompiledBytes() != 1<<20 || used > 1<<20 || used < 1<<19 {
		t.Errorf("after %d routes: %v, %v", n, q, err)
	}

	// Above a lowered limit, the group can shrink, and what others commit is served.
	w.setQuota(&musterv1.Quota{CompiledBytes: proto.Uint64(1)})
	w.accepted(w.commit(withHosts(40)))
	w.accepted(w.commit(del(musterv1.Kind_KIND_ROUTE, "r0")))
	w.refused("service/s", full, withHosts(41))
	w.apply(commit("g", withHosts(60)))
	w.snap("g", 1, full+3)

	w.setQuota(&musterv1.Quota{CompiledBytes: proto.Uint64(0)})
	w.accepted(w.commit(withHosts(70)))
}

func TestTrial_SlackDoesNotAddUp(t *testing.T) {
	w := newWriter(t, nil)
	w.accepted(w.commit(withHosts(50), someRoute(0), someRoute(1)))
	w.snap("g", 1, 1)
	g, _ := w.store.State().Group("g")
	grown, err := state.Preview(g, &musterv1.CommitCommand{Changes: []*musterv1.Change{someRoute(2)}}, "", nil)
	w.accepted(err)
	size := w.pub.Compiled("g").Size()
	for limit, fits := range map[compile.Limit]bool{
		{Bytes: size, Slack: uint32(size)}: true,
		{Bytes: 1, Slack: uint32(size)}:    false, // the slack is used up
	} {
		if _, _, err := w.pub.Trial(t.Context(), limit, nil, g, grown.Group, grown.Changes); (err == nil) != fits {
			t.Errorf("%+v: %v", limit, err)
		}
	}
}

func TestPublishGroup_SkippedDeletionServesNoEmptySuccessor(t *testing.T) {
	p := newHarness(t)
	publish := func(created int64, commands ...*musterv1.Command) {
		create := createGroup("g", 0)
		create.Time = timestamppb.New(time.Unix(created, 0))
		p.store.set(func(m *memoryStore) { m.st, _ = m.st.Apply(create) }) // p.apply would set the time
		p.apply(commands...)
		g, _ := p.store.State().Group("g")
		p.pub.publishGroup("g", g)
	}
	publish(1, commit("g", put(serviceOf("a", 1))))
	if p.pub.Compiled("g") == nil {
		t.Fatal("the first group is not served")
	}
	p.apply(deleteGroup("g"))
	publish(2)
	if p.pub.Compiled("g") != nil {
		t.Error("the successor is served before its first commit")
	}
}

func TestWrite_DeniedRawResources(t *testing.T) {
	raw := func(id, cluster string) *musterv1.Change {
		message, err := anypb.New(&corev3.TypedExtensionConfig{Name: cluster})
		if err != nil {
			t.Fatal(err)
		}
		return put(&musterv1.Resource{Kind: &musterv1.Resource_XdsResource{XdsResource: &musterv1.XdsResource{Id: id, Resource: message}}})
	}
	w := newWriter(t, nil)
	w.setQuota(&musterv1.Quota{DenyXdsResources: proto.Bool(false)})
	w.accepted(w.commit(raw("a", "one")))
	w.accepted(w.commit(raw("a", "two")))
	w.setQuota(&musterv1.Quota{DenyXdsResources: proto.Bool(true)})
	w.refused("xds_resource/a", 1, raw("a", "three"))
	w.refused("xds_resource/b", 0, raw("b", "four"))
	w.accepted(w.commit(raw("a", "two"), withHosts(1)))
	w.accepted(w.commit(del(musterv1.Kind_KIND_XDS_RESOURCE, "a")))
	w.refused("xds_resource/a", 2, raw("a", "two"))
	w.setQuota(&musterv1.Quota{DenyXdsResources: proto.Bool(false)})
	w.accepted(w.commit(raw("a", "two")))
}

// stalledCompiler does not finish the trials of the group g.
type stalledCompiler struct {
	*Publisher
	entered chan struct{}
}

func (c stalledCompiler) Trial(ctx context.Context, limit compile.Limit, base *compile.Compiled, before, after *state.Group, changes []state.Change) (*compile.Compiled, resource.Problems, error) {
	if before.ID() == "g" {
		c.entered <- struct{}{}
		<-ctx.Done()
	}
	return c.Publisher.Trial(ctx, limit, base, before, after, changes)
}

func TestWrite_SlowTrialsHoldUpNoOtherGroup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		entered := make(chan struct{}, 100)
		w := newWriter(t, func(cfg *admin.Config) { cfg.Compiler = stalledCompiler{cfg.Compiler.(*Publisher), entered} })
		w.apply(createGroup("h", 0))
		var writers sync.WaitGroup
		for i := range cap(entered) {
			writers.Go(func() {
				_, err := w.Commit(w.ctx, &musterv1.CommitRequest{Group: "g", Changes: []*musterv1.Change{withHosts(1)}, DryRun: i%2 == 0})
				if status.Code(err) != codes.DeadlineExceeded {
					t.Errorf("a slow write: %v", err)
				}
			})
		}
		synctest.Wait()
		if len(entered) != 2 {
			t.Errorf("%d trials of one group at once, want a commit and a dry run", len(entered))
		}
		_, err := w.Commit(w.ctx, &musterv1.CommitRequest{Group: "h", Changes: []*musterv1.Change{withHosts(1)}})
		w.accepted(err)
		writers.Wait()
	})
}

// congestedStore has a leader that takes no command in time.
type congestedStore struct{ admin.Store }

func (congestedStore) Begin(ctx context.Context, _ *musterv1.Command) func() (state.Result, error) {
	return func() (state.Result, error) {
		<-ctx.Done()
		return state.Result{}, errors.Join(raftstore.ErrNoLeader, ctx.Err())
	}
}

func TestWrite_TimeoutIsNotAMissingLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWriter(t, func(cfg *admin.Config) { cfg.Store = congestedStore{cfg.Store} })
		if err := w.commit(withHosts(1)); status.Code(err) != codes.DeadlineExceeded || strings.Contains(err.Error(), "leader") {
			t.Errorf("got %v", err)
		}
	})
}

func TestPublishProxyless_StopsAtTheLimit(t *testing.T) {
	w := newWriter(t, nil)
	w.setQuota(&musterv1.Quota{CompiledBytes: proto.Uint64(1 << 20)})
	shared := &musterv1.Upstream{Id: "u", Scheme: "grpc"}
	changes := []*musterv1.Change{put(&musterv1.Resource{Kind: &musterv1.Resource_Upstream{Upstream: shared}}), withHosts(1)}
	for i := range 60 {
		shared.Nodes = append(shared.Nodes, &musterv1.Node{Host: fmt.Sprintf("n%d.example.com", i), Port: 80})
		r := someRoute(i)
		r.GetPut().GetRoute().UpstreamId = "u"
		changes = append(changes, r)
	}
	w.accepted(w.commit(changes...))
	w.snap("g", 1, 1)
	g := w.pub.group("g")
	w.pub.publishProxyless(g, true)
	if got := w.pub.Warnings("g", nil); len(got) != 1 || !strings.Contains(got[0], "--compiled-bytes") || g.proxyless.current.Load() != nil {
		t.Fatalf("warnings: %q", got)
	}
	w.setQuota(&musterv1.Quota{CompiledBytes: proto.Uint64(0)})
	testwait.Until(t, "the higher limit admits it", func() bool {
		_, served := g.proxyless.resource(wire.ListenerType, "s")
		return served && len(w.pub.Warnings("g", nil)) == 0
	})
}
