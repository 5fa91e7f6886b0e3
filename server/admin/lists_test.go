package admin

import (
	"context"
	"fmt"
	"maps"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/auth"
	"github.com/musterhq/muster/server/fleet"
	"github.com/musterhq/muster/server/xds"
	"github.com/musterhq/muster/wire"
)

// allPages joins the items of a page by commas, and the pages by bars.
func allPages(t *testing.T, page func(token string) (items []string, next string, err error)) string {
	t.Helper()
	var pages []string
	for token := ""; ; {
		items, next, err := page(token)
		if err != nil {
			t.Fatal(err)
		}
		pages = append(pages, strings.Join(items, ","))
		if token = next; token == "" {
			break
		}
	}
	if _, _, err := page("?"); status.Code(err) != codes.InvalidArgument {
		t.Errorf("a wrong token: %v", err)
	}
	return strings.Join(pages, "|")
}

func TestLists_SearchAndPage(t *testing.T) {
	h := newHarness(t)
	for _, name := range []string{"g", "shop-a", "shop-b", "shop-c"} {
		h.group(name)
	}
	h.commit(put(serviceOf("s", "a.example.com")), put(routeOf("cart", "s", "/shop/cart")), put(routeOf("home", "s", "/")))
	h.commit(put(routeOf("pay", "s", "/shop/pay")))
	h.commit(put(routeOf("search", "s", "/shop/search")))
	for _, batch := range []string{"abc", "de"} {
		records := &musterv1.AuditRecords{}
		for _, author := range batch {
			records.Records = append(records.Records, &musterv1.AuditRecord{Author: string(author), Group: "g"})
		}
		encoded, _ := proto.Marshal(records)
		h.apply("srv-1", &musterv1.Command{Command: &musterv1.Command_AddAudit{AddAudit: &musterv1.AuditBatch{Id: []byte(batch), Records: encoded}}})
	}
	ctx := h.as(viewerKey)
	for _, c := range []struct {
		want string
		page func(token string) ([]string, string, error)
	}{
		{"shop-a of 3,shop-b of 3|shop-c of 3", func(token string) (items []string, next string, err error) {
			resp, err := h.admin.ListGroups(ctx, &musterv1.ListGroupsRequest{Search: "SHOP", PageSize: 2, PageToken: token})
			for _, g := range resp.GetGroups() {
				items = append(items, fmt.Sprint(g.GetId(), " of ", resp.GetTotal()))
			}
			return items, resp.GetNextPageToken(), err
		}},
		{"cart,pay|search", func(token string) (items []string, next string, err error) {
			resp, err := h.admin.ListResources(ctx, &musterv1.ListResourcesRequest{Group: "g", Search: "/shop", Counts: true, PageSize: 2, PageToken: token})
			if err == nil && !maps.Equal(resp.GetCounts(), map[string]uint32{"route": 3}) {
				t.Errorf("counts: %v", resp.GetCounts())
			}
			for _, r := range resp.GetResources() {
				items = append(items, r.GetResource().GetRoute().GetId())
			}
			return items, resp.GetNextPageToken(), err
		}},
		{"r3 1+0,r2 1+0|r1 1+2", func(token string) (items []string, next string, err error) {
			resp, err := h.admin.ListRevisions(ctx, &musterv1.ListRevisionsRequest{Group: "g", Search: "route/", Limit: 2, MaxChanges: proto.Uint32(1), PageToken: token})
			for _, r := range resp.GetRevisions() {
				items = append(items, fmt.Sprintf("r%d %d+%d", r.GetRevision(), len(r.GetChanges()), resp.GetOmittedChanges()[r.GetRevision()]))
			}
			return items, resp.GetNextPageToken(), err
		}},
		{"d,e|b,c|a", func(token string) (items []string, next string, err error) {
			resp, err := musterv1.NewAccessServiceClient(h.conn).ListAuditRecords(ctx, &musterv1.ListAuditRecordsRequest{Limit: 2, PageToken: token})
			for _, r := range resp.GetRecords() {
				items = append(items, r.GetAuthor())
			}
			return items, resp.GetNextPageToken(), err
		}},
		{"s,cart,home|pay,search", func(token string) (items []string, next string, err error) {
			resp, err := h.admin.DiffRevisions(ctx, &musterv1.DiffRevisionsRequest{Group: "g", PageSize: 3, PageToken: token})
			h.commit(put(routeOf("written-meanwhile", "s", "/w")))
			for _, c := range resp.GetChanges() {
				items = append(items, c.GetKey().GetId())
			}
			return items, resp.GetNextPageToken(), err
		}},
	} {
		if got := allPages(t, c.page); got != c.want {
			t.Errorf("got %s, want %s", got, c.want)
		}
	}
}

func TestCommit_WarnsOfOverlaps(t *testing.T) {
	h := newHarness(t)
	h.svc.cfg.Compiler = realTrials{}
	h.group("g")
	prefixed := serviceOf("t", "a.example.com")
	prefixed.GetService().PathPrefix = "/t"
	h.commit(put(serviceOf("s", "a.example.com")), put(prefixed), put(routeOf("a", "s", "/a")), put(routeOf("t", "t", "/a")))
	remove := &musterv1.Change{Action: &musterv1.Change_Delete{Delete: &musterv1.ResourceKey{Kind: musterv1.Kind_KIND_ROUTE, Id: "a"}}}
	for _, c := range []struct {
		changes []*musterv1.Change
		want    string
	}{
		{[]*musterv1.Change{put(routeOf("0", "s", "/b", "/a"))}, "changes[0].put.route.uris[1]: route/0 matches the same requests as route/a"},
		{[]*musterv1.Change{put(serviceOf("t", "a.example.com"))}, "changes[0].put.service: route/t matches the same requests as route/a"},
		{[]*musterv1.Change{put(routeOf("b", "s", "/a")), remove}, ""},
		{[]*musterv1.Change{put(routeOf("a", "s", "/a"))}, ""},
	} {
		resp, err := h.admin.Commit(h.as(editorKey), &musterv1.CommitRequest{Group: "g", Changes: c.changes, DryRun: true})
		got := ""
		for _, w := range resp.GetWarnings() {
			got += w.GetField() + ": " + strings.Split(w.GetMessage(), ",")[0]
		}
		if err != nil || got != c.want {
			t.Errorf("%v: %q, %v; want %q", c.changes, got, err, c.want)
		}
	}
}

// watcher is the stream of a watch. It keeps each message in words.
type watcher struct {
	grpc.ServerStream
	ctx  context.Context
	seen chan string
}

func (w *watcher) Context() context.Context { return w.ctx }

func (w *watcher) Send(m *musterv1.WatchGroupSummariesResponse) error {
	var words []string
	for _, s := range m.GetSummaries() {
		c := s.GetDataPlanes()
		words = append(words, fmt.Sprintf("%s r%d by %s, %d synced %d stale %d offline",
			s.GetGroup().GetId(), s.GetGroup().GetRevision(), s.GetLastChange().GetAuthor(), c.GetSynced(), c.GetStale(), c.GetOffline()))
	}
	w.seen <- fmt.Sprint(m.GetInitial(), words, m.GetRemoved())
	return nil
}

// countingCompiler counts the summaries that are computed.
type countingCompiler struct {
	fakeCompiler
	asked atomic.Int64
}

func (c *countingCompiler) Withheld(string) string {
	c.asked.Add(1)
	return ""
}

func TestWatchGroupSummaries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		compiler := &countingCompiler{}
		h := &harness{t: t, store: &fakeStore{st: state.New()}, fleet: fleet.New(fleet.Config{Server: "srv-1", Now: time.Now})}
		h.svc = New(Config{Store: h.store, Compiler: compiler, Fleet: h.fleet})
		h.alpha()
		h.apply("bo", &musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: "bravo"}}})
		alpha, _ := h.store.State().Group("alpha")
		version := fleet.Version{Epoch: alpha.Epoch(), Revision: 1}
		h.fleet.Published("alpha", version)

		tenant := auth.WithIdentity(t.Context(), auth.Person("al", &musterv1.Grant{Role: musterv1.Role_ROLE_VIEWER, Labels: map[string]string{"team": "a"}}))
		watchers, ended := make([]*watcher, maxWatches), make(chan error)
		for i := range watchers {
			watchers[i] = &watcher{ctx: tenant, seen: make(chan string, 10)}
			go func() { ended <- h.svc.WatchGroupSummaries(nil, watchers[i]) }()
			time.Sleep(time.Millisecond)
		}
		expect := func(after time.Duration, want string) {
			t.Helper()
			time.Sleep(after)
			synctest.Wait()
			for _, w := range watchers {
				got := ""
				for len(w.seen) > 0 {
					got += <-w.seen
				}
				if got != want {
					t.Fatalf("got %q, want %q", got, want)
				}
			}
		}
		expect(0, "true [alpha r1 by al-admin, 0 synced 0 stale 0 offline] []")
		if err := h.svc.WatchGroupSummaries(nil, &watcher{ctx: tenant}); status.Code(err) != codes.ResourceExhausted {
			t.Errorf("one watch too many: %v", err)
		}

		compiler.asked.Store(0)
		h.apply("bo", &musterv1.Command{Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{Group: "bravo", Changes: []*musterv1.Change{put(serviceOf("s"))}}}})
		expect(14*time.Second, "")
		if n := compiler.asked.Load(); n != 2*14 {
			t.Errorf("%d watchers computed %d summaries of 2 groups in 14 seconds", len(watchers), n)
		}
		expect(time.Second, "false [] []")

		stream := &xds.Stream{ID: 1, Group: "alpha", Node: "gw"}
		h.fleet.Connected(stream)
		h.fleet.Acked(stream, xds.Acked{TypeURL: wire.ListenerType, Version: version})
		expect(time.Second, "false [alpha r1 by al-admin, 1 synced 0 stale 0 offline] []")
		h.apply("ed", &musterv1.Command{Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{Group: "alpha", Changes: []*musterv1.Change{put(serviceOf("s"))}}}})
		expect(time.Second, "false [alpha r2 by ed, 0 synced 1 stale 0 offline] []") // though it is not published yet
		h.fleet.Disconnected(stream, nil)
		expect(time.Second, "false [alpha r2 by ed, 0 synced 0 stale 1 offline] []")
		h.apply("ann", &musterv1.Command{Command: &musterv1.Command_ChangeGroup{ChangeGroup: &musterv1.ChangeGroupCommand{
			Group: &musterv1.Group{Id: "alpha"}, Fields: []string{"labels"},
		}}})
		expect(time.Second, "false [] [alpha]")

		h.svc.Drain()
		for range watchers {
			if err := <-ended; status.Code(err) != codes.Unavailable {
				t.Fatalf("at shutdown: %v", err)
			}
		}
	})
}
