package publish

import (
	"context"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/internal/testwait"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/fleet"
	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/wire"
)

func TestRun_WaitsForStore(t *testing.T) {
	p := newHarness(t)
	p.apply(createGroup("g", 0))
	p.run()
	time.Sleep(5 * readyPoll)
	if p.pub.Ready() || p.pub.group("g") != nil {
		t.Fatal("an old state was published")
	}
	p.ready()
	p.snap("g", 1, 0)
	if _, err := p.pub.Subscribe("g", nil, func() {}); err != nil {
		t.Fatal(err)
	}
	if _, err := p.pub.Subscribe("other", nil, func() {}); status.Code(err) != codes.Unavailable {
		t.Fatalf("a group that is gone: %v, want UNAVAILABLE", err)
	}
}

// watchedFleet calls a function when a version is published.
type watchedFleet struct {
	Fleet
	onPublish func()
}

func (f watchedFleet) Published(string, fleet.Version) { f.onPublish() }

func TestWaitGroup_EndsOnlyWhenDataPlanesCanSubscribe(t *testing.T) {
	p := newHarness(t)
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	early := make(chan bool, 1)
	p.pub.cfg.Fleet = watchedFleet{p.pub.cfg.Fleet, func() { early <- p.pub.WaitGroup(ended, "g") }}
	p.run()
	p.ready()
	p.apply(createGroup("g", 0))
	if <-early {
		t.Error("the wait ended before the group had a snapshot for streams")
	}
	if !p.pub.WaitGroup(t.Context(), "g") {
		t.Fatal("the group was not published")
	}
	if _, err := p.pub.Subscribe("g", nil, func() {}); err != nil {
		t.Fatal(err)
	}
}

func TestPublish_SkipsToNewestRevision(t *testing.T) {
	p := newHarness(t)
	p.run()
	p.ready()
	p.apply(createGroup("g", 0), commit("g", put(serviceOf("a", 1))), commit("g", put(serviceOf("b", 1))), commit("g", del(musterv1.Kind_KIND_SERVICE, "a")))
	if got := clusters(p.snap("g", 1, 3)); got != "service/b" {
		t.Fatalf("clusters = %q", got)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.published) != 1 || p.published[0].Revision != 3 {
		t.Fatalf("published %v, want revision 3 at once", p.published)
	}
}

func TestPublish_BeyondKeptHistory(t *testing.T) {
	p := newHarness(t)
	p.run()
	p.ready()
	p.apply(createGroup("g", 2), commit("g", put(serviceOf("gone", 1)), put(serviceOf("stays", 1))))
	p.snap("g", 1, 1)
	cmds := []*musterv1.Command{commit("g", del(musterv1.Kind_KIND_SERVICE, "gone"))}
	for i := range int32(8) {
		cmds = append(cmds, commit("g", put(serviceOf("new", 1000+i))))
	}
	p.apply(cmds...) // more than history keeps, in one wake-up
	if got := clusters(p.snap("g", 1, 10)); got != "service/new service/stays" {
		t.Fatalf("clusters = %q", got)
	}
}

func TestPublish_RecreatedGroup(t *testing.T) {
	p := newHarness(t)
	p.run()
	p.ready()
	p.apply(createGroup("g", 0), commit("g", put(serviceOf("old", 1))))
	p.snap("g", 1, 1)
	// The publisher wakes once, so it never sees the deletion.
	p.apply(deleteGroup("g"), createGroup("g", 0), commit("g", put(serviceOf("new", 1))))
	if got := clusters(p.snap("g", 1, 3)); got != "service/new" {
		t.Fatalf("clusters = %q", got)
	}
}

func TestMetrics_CountersStartAtZero(t *testing.T) {
	p := newHarness(t)
	p.run()
	series := func() (found []string) {
		families, err := p.registry.Gather()
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range families {
			for _, m := range f.GetMetric() {
				if name := f.GetName(); name == "muster_publish_failures_total" || name == "muster_compile_problems_total" {
					found = append(found, fmt.Sprintf("%s %s %g", name, m.GetLabel()[0].GetValue(), m.GetCounter().GetValue()))
				}
			}
		}
		return found
	}
	p.apply(createGroup("g", 0))
	p.ready()
	p.snap("g", 1, 0)
	if got := fmt.Sprint(series()); got != "[muster_compile_problems_total g 0 muster_publish_failures_total g 0]" {
		t.Errorf("series of a new group: %s", got)
	}
	p.apply(deleteGroup("g"))
	testwait.Until(t, "they end with the group", func() bool { return len(series()) == 0 })
}

func TestPublish_DeletedGroup(t *testing.T) {
	p := newHarness(t)
	p.run()
	p.ready()
	p.apply(createGroup("g", 0), createGroup("h", 0))
	p.snap("g", 1, 0)
	p.snap("h", 1, 0)
	woken := make(chan struct{}, 1)
	feed, err := p.pub.Subscribe("g", nil, func() { woken <- struct{}{} })
	if err != nil {
		t.Fatal(err)
	}
	defer feed.Close()
	p.apply(deleteGroup("g"))
	<-woken
	if feed.Current() != nil {
		t.Fatal("the feed still has a snapshot")
	}
	testwait.Until(t, "the fleet gets the deletion", func() bool {
		p.mu.Lock()
		defer p.mu.Unlock()
		return len(p.dropped) == 1 && p.dropped[0] == "g"
	})
	p.snap("h", 1, 0)
}

func TestPublish_RaisedEpoch(t *testing.T) {
	p := newHarness(t)
	p.run()
	p.ready()
	p.apply(createGroup("g", 0), commit("g", put(serviceOf("a", 1))))
	p.snap("g", 1, 1)
	p.apply(raiseEpoch())
	if got := clusters(p.snap("g", 2, 1)); got != "service/a" {
		t.Fatalf("clusters = %q", got)
	}
}

func TestPublish_RestoredOlderRevision(t *testing.T) {
	p := newHarness(t)
	p.run()
	p.ready()
	p.apply(createGroup("g", 0), commit("g", put(serviceOf("a", 1))))
	backup := p.store.State()
	p.apply(commit("g", put(serviceOf("b", 1))), commit("g", del(musterv1.Kind_KIND_SERVICE, "a")))
	p.snap("g", 1, 3)
	p.store.set(func(m *memoryStore) { m.st = backup.WithEpoch(2) })
	if got := clusters(p.snap("g", 2, 1)); got != "service/a" {
		t.Fatalf("clusters = %q", got)
	}
}

// After a restore, the published revision may have other content in the new history, whose change
// sets are useless then.
func TestChangesBetween_OtherHistory(t *testing.T) {
	of := func(ids ...string) *state.Group {
		st, _ := state.New().Apply(createGroup("g", 100))
		for _, id := range ids {
			r := &musterv1.Resource{Kind: &musterv1.Resource_Service{Service: &musterv1.Service{Id: id}}}
			st, _ = st.Apply(commit("g", &musterv1.Change{Action: &musterv1.Change_Put{Put: r}}))
		}
		g, _ := st.Group("g")
		return g
	}
	var got []string
	for _, c := range changesBetween(of("a"), of("b", "c")) {
		got = append(got, c.Key.String())
	}
	if want := "[service/a service/b service/c]"; fmt.Sprint(got) != want {
		t.Errorf("got %v, want %s", got, want)
	}
}

func TestTrial_ReportsProblems(t *testing.T) {
	p := newHarness(t)
	p.run()
	p.ready()
	p.apply(createGroup("g", 0), commit("g", put(serviceOf("a", 1))))
	p.snap("g", 1, 1)
	bad := serviceOf("b", 1)
	bad.GetService().Upstream.PassHost = "unknown"
	trial := func() resource.Problems {
		t.Helper()
		g, _ := p.store.State().Group("g")
		out, err := state.Preview(g, &musterv1.CommitCommand{Group: "g", Changes: []*musterv1.Change{put(bad), put(serviceOf("c", 1))}}, "ann", timestamppb.Now())
		if err != nil {
			t.Fatal(err)
		}
		_, problems, _ := p.pub.Trial(t.Context(), compile.Limit{Bytes: math.MaxUint64}, nil, g, out.Group, out.Changes)
		return problems
	}
	problems := trial()
	if len(problems) == 0 || problems[0].Object.ID != "b" {
		t.Fatalf("problems = %v, want one of service b", problems)
	}
	// The same without a publication, and on an older one.
	fresh := newHarness(t)
	fresh.store.st = p.store.State()
	g, _ := fresh.store.State().Group("g")
	out, _ := state.Preview(g, &musterv1.CommitCommand{Group: "g", Changes: []*musterv1.Change{put(bad)}}, "ann", timestamppb.Now())
	if _, problems, _ := fresh.pub.Trial(t.Context(), compile.Limit{Bytes: math.MaxUint64}, nil, g, out.Group, out.Changes); len(problems) == 0 {
		t.Fatal("no problem without a publication")
	}
	for i := range int32(3) {
		p.apply(commit("g", put(serviceOf("a", 100+i))))
		p.snap("g", 1, uint64(2+i))
	}
	if _, problems, _ := p.pub.Trial(t.Context(), compile.Limit{Bytes: math.MaxUint64}, nil, g, out.Group, out.Changes); len(problems) == 0 {
		t.Fatal("no problem on an older base")
	}
}

// The publisher uses the result of a trial only if that transaction was committed.
func TestTrial_ResultIsPublished(t *testing.T) {
	for _, c := range []struct {
		name      string
		committed uint64 // the mark of what came of it
		taken     bool
	}{{"the same", 7, true}, {"another leader's", 8, false}} {
		t.Run(c.name, func(t *testing.T) {
			p := newHarness(t)
			p.run()
			p.ready()
			p.apply(createGroup("g", 0), commit("g", put(serviceOf("a", 1))))
			p.snap("g", 1, 1)
			g, _ := p.store.State().Group("g")
			tx := commit("g", put(serviceOf("b", 1)))
			tx.GetCommit().Mark = 7
			out, err := state.Preview(g, tx.GetCommit(), "ann", timestamppb.Now())
			if err != nil {
				t.Fatal(err)
			}
			tried, problems, _ := p.pub.Trial(t.Context(), compile.Limit{Bytes: math.MaxUint64}, nil, g, out.Group, out.Changes)
			if len(problems) > 0 {
				t.Fatal(problems)
			}
			tx.GetCommit().Mark = c.committed
			p.apply(tx)
			snap := p.snap("g", 1, 2)
			if _, found := snap.Set(wire.ClusterType, snapshot.View{Client: compile.ViewDelta}).Get("service/b"); !found {
				t.Error("the new service is not served")
			}
			pg := p.pub.group("g")
			if taken := pg.current.Load().compiled == tried; taken != c.taken || len(pg.trials) > 0 {
				t.Errorf("taken: %v; kept: %v", taken, pg.trials)
			}
		})
	}
}

// Concurrent writers build on pending commits, of which the publisher sees several at once.
func TestTrial_ResultsOfPendingCommitsArePublishedTogether(t *testing.T) {
	for _, c := range []struct {
		name  string
		first uint64 // the mark of the revision before the trials
		lost  bool   // another leader replaces the last commit
		taken bool
	}{{"all are committed", 1, false, true}, {"the start has no mark", 0, false, false}, {"the last is lost", 1, true, false}} {
		t.Run(c.name, func(t *testing.T) {
			p := newHarness(t)
			p.run()
			p.ready()
			start := commit("g", put(serviceOf("a", 1)), put(serviceOf("b", 1)), put(serviceOf("c", 1)))
			start.GetCommit().Mark = c.first
			p.apply(createGroup("g", 0), start)
			p.snap("g", 1, 1)
			pending := []*musterv1.Command{
				commit("g", put(serviceOf("a", 2)), put(serviceOf("brief", 1))),
				commit("g", del(musterv1.Kind_KIND_SERVICE, "b"), put(serviceOf("d", 1))),
				commit("g", put(serviceOf("a", 1)), del(musterv1.Kind_KIND_SERVICE, "brief")),
			}
			g, _ := p.store.State().Group("g")
			var tried *compile.Compiled
			for i, tx := range pending {
				tx.GetCommit().Mark = uint64(10 + i)
				out, err := state.Preview(g, tx.GetCommit(), "ann", timestamppb.Now())
				if err != nil {
					t.Fatal(err)
				}
				tried, _, _ = p.pub.Trial(t.Context(), compile.Limit{Bytes: math.MaxUint64}, tried, g, out.Group, out.Changes)
				g = out.Group
			}
			want := "service/a service/c service/d"
			if c.lost {
				pending[2], want = commit("g", put(serviceOf("a", 1))), "service/a service/brief service/c service/d"
			}
			p.apply(pending...)
			snap := p.snap("g", 1, 4)
			if got := clusters(snap); got != want {
				t.Errorf("clusters: %s, want %s", got, want)
			}
			if r, _ := snap.Set(wire.EndpointType, snapshot.View{}).Get("service/a"); r.Rev != 1 {
				t.Errorf("endpoints that changed back have revision %d", r.Rev)
			}
			if pg := p.pub.group("g"); (pg.current.Load().compiled == tried) != c.taken || len(pg.trials) > 0 {
				t.Errorf("taken is not %v, or trials are kept: %v", c.taken, pg.trials)
			}
		})
	}
}

// Validation refuses such a rule, but an older release may have accepted it.
func TestPublish_WithholdsRevisionWithoutGuard(t *testing.T) {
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
	p.apply(commit("g", put(serviceOf("b", 1)), rule("key-auth-of-old")))
	testwait.Until(t, "it is said why", func() bool { return strings.Contains(p.pub.Withheld("g"), "global_rule/keys") })
	p.apply(commit("g", put(serviceOf("c", 1))))
	p.apply(createGroup("h", 0))
	p.snap("h", 1, 0)
	if got := clusters(p.snap("g", 1, 1)); got != "service/a" {
		t.Fatalf("clusters = %q", got)
	}

	// A server that starts now has no good revision.
	fresh := newHarness(t)
	fresh.store.st = p.store.State()
	fresh.run()
	fresh.ready()
	ctx, cancel := context.WithTimeout(t.Context(), 5*readyPoll)
	defer cancel()
	if fresh.pub.WaitGroup(ctx, "g") || fresh.pub.Withheld("g") == "" {
		t.Fatal("the group is served without its rule")
	}

	for _, p := range []*harness{p, fresh} {
		p.apply(commit("g", rule("key-auth")))
		if got := clusters(p.snap("g", 1, 4)); got != "service/a service/b service/c" {
			t.Fatalf("clusters = %q", got)
		}
		if why := p.pub.Withheld("g"); why != "" {
			t.Errorf("still withheld: %s", why)
		}
	}
}

func TestPublish_MetadataChangePublishesNothing(t *testing.T) {
	p := newHarness(t)
	p.run()
	p.ready()
	p.apply(createGroup("g", 0))
	before := p.snap("g", 1, 0)
	p.apply(&musterv1.Command{Command: &musterv1.Command_UpdateGroup{UpdateGroup: &musterv1.Group{Id: "g", Name: "g", Description: "new"}}})
	testwait.Until(t, "the update is seen", func() bool {
		return p.pub.group("g").current.Load().group.Meta().GetDescription() == "new"
	})
	if p.pub.group("g").current.Load().snap != before {
		t.Fatal("a new snapshot was made")
	}
}
