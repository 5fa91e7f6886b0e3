package client_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/dataplane"
	"github.com/musterhq/muster/internal/release"
	"github.com/musterhq/muster/internal/testwait"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

func TestDial_ChecksTheConfiguration(t *testing.T) {
	t.Parallel()
	token := func(context.Context) (string, error) { return "", nil }
	for _, test := range []struct {
		cfg  client.Config
		want string
	}{
		{client.Config{}, "no admin address"},
		{client.Config{Servers: []string{"ftp://127.0.0.1"}}, "the scheme must be http or https"},
		{client.Config{Servers: []string{"http://192.0.2.1"}}, "would be sent to 192.0.2.1:7443 in plaintext"},
		{client.Config{Servers: []string{"http://192.0.2.1"}, Insecure: true}, ""},
		{client.Config{Servers: []string{"http://127.0.0.1"}, TLS: &tls.Config{}}, "TLS is set, but 127.0.0.1:7443 is plaintext"},
		{client.Config{Servers: []string{"127.0.0.1", "192.0.2.1"}}, "mix plaintext and TLS"},
		{client.Config{Servers: []string{"127.0.0.1, 192.0.2.1"}, TLS: &tls.Config{}}, ""},
		{client.Config{Servers: []string{"127.0.0.1"}, APIKey: "k", Token: token}, "either APIKey or Token"},
	} {
		c, err := client.Dial(t.Context(), test.cfg) // it does not connect
		if err == nil {
			c.Close()
		}
		if (err == nil) != (test.want == "") || (err != nil && !strings.Contains(err.Error(), test.want)) {
			t.Errorf("%v: got %v, want %q", test.cfg.Servers, err, test.want)
		}
	}
}

func TestClient_ApplyDiffSync(t *testing.T) {
	t.Parallel()
	_, c := startOne(t)
	check := func(want string) func(*musterv1.CommitResponse, error) {
		return func(resp *musterv1.CommitResponse, err error) {
			t.Helper()
			if got := results(resp); err != nil || got != want {
				t.Fatalf("got %s, %v; want %s", got, err, want)
			}
		}
	}
	ctx, none := t.Context(), client.Options{}
	const a = "{username: a, credentials: [{id: k, name: k, type: key-auth, config: {key: %s}}]}"
	first := objects(t, "consumers: ["+a+"]", "secret-1")
	check("r0 [consumer/a CREATED credential/a/k CREATED]")(c.Apply(ctx, "edge", first, client.Options{DryRun: true}))
	check("r1 [consumer/a CREATED credential/a/k CREATED]")(c.Apply(ctx, "edge", first, none))
	check("r1 [consumer/a UNCHANGED credential/a/k UNCHANGED]")(c.Apply(ctx, "edge", first, none))
	check("r1 []")(c.Diff(ctx, "edge", first))
	check("r2 [consumer/b CREATED]")(c.Apply(ctx, "edge", objects(t, "consumers: [{username: b}]"), none))

	second := objects(t, "consumers: ["+a+"]", "secret-2")
	diff, err := c.Diff(ctx, "edge", second)
	check("r2 [credential/a/k UPDATED consumer/b DELETED]")(diff, err)
	if strings.Contains(diff.String(), "secret-") {
		t.Errorf("the diff has a secret: %v", diff)
	}
	check("r3 [consumer/a UNCHANGED credential/a/k UPDATED consumer/b DELETED]")(c.Sync(ctx, "edge", second, client.Options{ExpectedRevision: &diff.Revision}))

	// What List returns, with masked secrets and in pages, can be written back.
	list, err := c.List(ctx, &musterv1.ListResourcesRequest{Group: "edge", PageSize: 1})
	if err != nil || len(list.GetResources()) != 2 {
		t.Fatalf("%v, %v", list, err)
	}
	check("r3 []")(c.Diff(ctx, "edge", []*musterv1.Resource{list.GetResources()[0].GetResource(), list.GetResources()[1].GetResource()}))
	check("r4 [credential/a/k DELETED consumer/a DELETED]")(c.Sync(ctx, "edge", nil, client.Options{AllowEmpty: true}))
}

func TestApply_LeavesItsArgumentsAlone(t *testing.T) {
	t.Parallel()
	_, c := startOne(t)
	given := &musterv1.Resource{Kind: &musterv1.Resource_Credential{Credential: &musterv1.Credential{Consumer: "a", Name: "k"}}}
	before := proto.CloneOf(given)
	_, _ = c.Apply(t.Context(), "edge", []*musterv1.Resource{given}, client.Options{})
	req := &musterv1.CommitRequest{Group: "edge"}
	if _, err := c.Commit(t.Context(), req); err != nil || req.GetRequestId() != "" || !proto.Equal(given, before) {
		t.Errorf("%v, %v, %v", err, req, given)
	}
}

func TestSync_ComparesAgainAfterAnotherWriter(t *testing.T) {
	t.Parallel()
	m, direct := startOne(t)
	theirs := objects(t, "consumers: [{username: theirs}]")
	var once sync.Once
	c := dial(t, startProxy(t, m.addr, func(context.Context, *proxy, string) {
		once.Do(func() { // the listing is on its way to the client
			if _, err := direct.Apply(t.Context(), "edge", theirs, client.Options{}); err != nil {
				t.Error(err)
			}
		})
	}))
	resp, err := c.Sync(t.Context(), "edge", objects(t, "consumers: [{username: ours}]"), client.Options{})
	if got := results(resp); err != nil || got != "r2 [consumer/ours CREATED consumer/theirs DELETED]" {
		t.Errorf("%s, %v", got, err)
	}
}

func TestApply_SucceedsWhileAnotherWriterIsAlwaysFaster(t *testing.T) {
	t.Parallel()
	m, direct := startOne(t)
	var writes atomic.Int64
	c := dial(t, startProxy(t, m.addr, func(_ context.Context, _ *proxy, method string) {
		if strings.HasSuffix(method, "/ListResources") {
			if _, err := direct.Apply(t.Context(), "edge", objects(t, "consumers: [{username: theirs, description: d%d}]", writes.Add(1)), client.Options{}); err != nil {
				t.Error(err)
			}
		}
	}))
	ours := objects(t, "consumers: [{username: ours}]")
	if resp, err := c.Apply(t.Context(), "edge", ours, client.Options{}); results(resp) != "r6 [consumer/ours CREATED]" {
		t.Errorf("Apply: %s, %v", results(resp), err)
	}
	if _, err := c.Sync(t.Context(), "edge", ours, client.Options{}); !errors.Is(err, client.ErrConflict) {
		t.Errorf("Sync, which must know what it deletes: %v", err)
	}
}

func TestSync_OutlastsRevisionsOfSecrets(t *testing.T) {
	t.Parallel()
	server := &overtakenAdmin{deliveries: 12}
	ln, srv := listen(t), grpc.NewServer()
	musterv1.RegisterAdminServiceServer(srv, server)
	musterv1.RegisterRolloutServiceServer(srv, noRollout{})
	serve(t, ln, srv)
	resp, err := dial(t, ln.Addr().String()).Sync(t.Context(), "edge", objects(t, "consumers: [{username: ours}]"), client.Options{})
	if err != nil || resp.GetRevision() != 14 {
		t.Errorf("%v, %v", resp, err)
	}
}

type noRollout struct {
	musterv1.UnimplementedRolloutServiceServer
}

func (noRollout) GetRollout(context.Context, *musterv1.GetRolloutRequest) (*musterv1.GetRolloutResponse, error) {
	return &musterv1.GetRolloutResponse{}, nil
}

// overtakenAdmin has an empty group, to which the servers deliver a secret just before each of the first commits.
type overtakenAdmin struct {
	musterv1.UnimplementedAdminServiceServer
	deliveries uint64
	delivered  atomic.Uint64
}

func (*overtakenAdmin) GetServerInfo(context.Context, *musterv1.GetServerInfoRequest) (*musterv1.GetServerInfoResponse, error) {
	return &musterv1.GetServerInfoResponse{Level: uint32(release.Current)}, nil
}

func (a *overtakenAdmin) ListResources(context.Context, *musterv1.ListResourcesRequest) (*musterv1.ListResourcesResponse, error) {
	return &musterv1.ListResourcesResponse{Revision: 1 + a.delivered.Load()}, nil
}

func (a *overtakenAdmin) ListRevisions(context.Context, *musterv1.ListRevisionsRequest) (*musterv1.ListRevisionsResponse, error) {
	return &musterv1.ListRevisionsResponse{Revisions: []*musterv1.Revision{{Revision: 1 + a.delivered.Load(), Author: "muster"}, {Revision: 1, Author: "ann"}}}, nil
}

func (*overtakenAdmin) DiffRevisions(context.Context, *musterv1.DiffRevisionsRequest) (*musterv1.DiffRevisionsResponse, error) {
	return &musterv1.DiffRevisionsResponse{}, nil
}

func (a *overtakenAdmin) Commit(_ context.Context, req *musterv1.CommitRequest) (*musterv1.CommitResponse, error) {
	if a.delivered.Add(1) <= a.deliveries {
		return nil, withReason(codes.Aborted, "REVISION_CONFLICT", nil)
	}
	return &musterv1.CommitResponse{Revision: req.GetExpectedRevision() + 1}, nil
}

func TestClient_Errors(t *testing.T) {
	t.Parallel()
	m, c := startOne(t)
	shop := objects(t, "services: [{id: s, name: s, upstream: {nodes: []}, routes: [{id: r, name: r, uris: [/a]}]}]")
	if _, err := c.Apply(t.Context(), "edge", shop, client.Options{}); err != nil {
		t.Fatal(err)
	}
	withKey := func(key string) *client.Client {
		return dialWith(t, client.Config{Servers: []string{m.addr}, Token: func(context.Context) (string, error) { return key, nil }})
	}
	one, old := objects(t, "consumers: [{username: a}]"), uint64(0)
	orphan := objects(t, "routes: [{id: o, name: o, uris: [/o], service_id: missing}]")
	noID := func(name string) *musterv1.Resource {
		return &musterv1.Resource{Kind: &musterv1.Resource_Service{Service: &musterv1.Service{Name: name}}}
	}
	for name, test := range map[string]struct {
		c       *client.Client
		group   string
		objects []*musterv1.Resource
		opts    client.Options
		kind    error
		code    codes.Code
		text    string
	}{
		"no such group":      {c, "other", one, client.Options{}, client.ErrNotFound, codes.NotFound, "other"},
		"a wrong key":        {withKey("wrong"), "edge", one, client.Options{}, client.ErrDenied, codes.Unauthenticated, ""},
		"a key from a file":  {withKey(adminKey + "\n"), "other", one, client.Options{}, client.ErrNotFound, codes.NotFound, "other"},
		"a viewer":           {withKey(viewerKey), "edge", one, client.Options{}, client.ErrDenied, codes.PermissionDenied, ""},
		"an old revision":    {c, "edge", one, client.Options{ExpectedRevision: &old}, client.ErrConflict, codes.Aborted, "at revision 1, not 0"},
		"no objects":         {c, "edge", nil, client.Options{}, client.ErrInvalid, codes.InvalidArgument, "AllowEmpty"},
		"a nil object":       {c, "edge", []*musterv1.Resource{nil}, client.Options{}, client.ErrInvalid, codes.InvalidArgument, "objects[0] is empty"},
		"an object twice":    {c, "edge", append(one[:1:1], one...), client.Options{}, client.ErrInvalid, codes.InvalidArgument, "consumer/a is given twice"},
		"no id":              {c, "edge", append([]*musterv1.Resource{noID("a")}, shop...), client.Options{}, client.ErrInvalid, codes.InvalidArgument, "resource.GeneratedID"},
		"no ids":             {c, "edge", append([]*musterv1.Resource{noID("a"), noID("b")}, shop...), client.Options{}, client.ErrInvalid, codes.InvalidArgument, "resource.GeneratedID"},
		"a broken reference": {c, "edge", orphan, client.Options{}, client.ErrInvalid, codes.InvalidArgument, "route/o: service_id"},
		"a needed service":   {c, "edge", shop[1:], client.Options{}, client.ErrInvalid, codes.InvalidArgument, "deleted by the same transaction"},
	} {
		_, err := test.c.Sync(t.Context(), test.group, test.objects, test.opts)
		if !errors.Is(err, test.kind) || status.Code(err) != test.code || !strings.Contains(fmt.Sprint(err), test.text) || strings.Contains(fmt.Sprint(err), "rpc error") {
			t.Errorf("%s: %s: %v", name, status.Code(err), err)
		}
	}
	_, err := c.Apply(t.Context(), "edge", orphan, client.Options{})
	if e, _ := errors.AsType[*client.Error](err); e == nil || e.Reason != "INVALID" || len(e.Problems) != 1 ||
		e.Problems[0].Object != resource.KeyOf(orphan[0]) || e.Problems[0].Path != "service_id" {
		t.Errorf("the details: %#v", e)
	}
	if resp, err := c.Diff(t.Context(), "edge", shop); results(resp) != "r1 []" {
		t.Errorf("after the errors: %s, %v", results(resp), err)
	}
	noToken := errors.New("no token")
	failing := dialWith(t, client.Config{Servers: []string{m.addr}, Token: func(context.Context) (string, error) { return "", noToken }})
	if _, err := failing.Diff(t.Context(), "edge", shop); !errors.Is(err, noToken) {
		t.Errorf("a failing Token: %v", err)
	}
}

func accept(context.Context, *dataplane.Update) error { return nil }

// subscribe runs a data plane of the group edge until the test ends.
func subscribe(t *testing.T, m *member, handler dataplane.HandlerFunc) {
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() {
		err := dataplane.Subscribe(t.Context(), dataplane.Config{
			Servers: []string{m.XDSAddr().String()}, Insecure: true, Group: "edge", NodeID: "plane", Handler: handler, Logger: slog.New(slog.DiscardHandler),
		})
		if err != nil {
			t.Error(err)
		}
	})
}

func TestWait_ReturnsTheLastStatusWhenTheContextEnds(t *testing.T) {
	t.Parallel()
	_, c := startOne(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	last, err := c.Wait(ctx, &musterv1.WaitRequest{Group: "edge"}, func(*musterv1.WaitResponse) { cancel() })
	if !errors.Is(err, context.Canceled) || last == nil || last.GetDone() {
		t.Errorf("%v, %v", last, err)
	}
}

// A handler that fails keeps the revision before in service, and the status must say so.
func TestWait_DataPlaneRejectsAWholeRevision(t *testing.T) {
	t.Parallel()
	m, c := startOne(t)
	var failing atomic.Bool
	subscribe(t, m, func(context.Context, *dataplane.Update) error {
		if failing.Load() {
			return errors.New("out of memory")
		}
		return nil
	})
	deploy := func(id string) (*musterv1.WaitResponse, error) {
		if _, err := c.Apply(t.Context(), "edge", objects(t, "services: [{id: %s, name: s, upstream: {nodes: []}, routes: [{id: %[1]s, name: r, uris: [/%[1]s]}]}]", id), client.Options{}); err != nil {
			t.Fatal(err)
		}
		return c.Wait(t.Context(), &musterv1.WaitRequest{Group: "edge"}, nil)
	}
	plane := func() *musterv1.DataPlane {
		resp, err := musterv1.NewFleetServiceClient(c).ListDataPlanes(t.Context(), &musterv1.ListDataPlanesRequest{Group: "edge"})
		if err != nil || len(resp.GetDataPlanes()) != 1 {
			t.Fatalf("%v, %v", resp, err)
		}
		return resp.GetDataPlanes()[0]
	}
	if _, err := deploy("a"); err != nil {
		t.Fatal(err)
	}
	failing.Store(true)
	if last, err := deploy("b"); !errors.Is(err, client.ErrRefused) || last.GetRefused() != 1 {
		t.Fatalf("%v, %v", last, err)
	}
	var dp *musterv1.DataPlane
	testwait.Until(t, "the Manifest is refused", func() bool { dp = plane(); return refuses(dp, dataplane.ManifestType) })
	if dp.GetRevision() != 1 {
		t.Errorf("it serves r1, and the status says r%d", dp.GetRevision())
	}
	failing.Store(false)
	testwait.Until(t, "it has recovered", func() bool {
		dp := plane()
		return dp.GetRevision() == 2 && dp.GetState() == musterv1.DataPlaneState_DATA_PLANE_STATE_SYNCED
	})
}

func refuses(dp *musterv1.DataPlane, typeURL string) bool {
	return slices.ContainsFunc(dp.GetRefusals(), func(r *musterv1.Refusal) bool { return r.GetTypeUrl() == typeURL })
}
