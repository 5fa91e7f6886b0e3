package admin

import (
	"context"
	"net"
	"strconv"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/level"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/auth"
	"github.com/musterhq/muster/server/fleet"
	"github.com/musterhq/muster/server/xds"
)

func (h *harness) oldestServerAt(l level.Level) {
	h.svc.cfg.OldestServer = func(context.Context, level.Level) (level.Level, string) {
		return l, `server "old" is at level ` + l.String()
	}
}

func (h *harness) setLevel(l uint32, force bool) (*musterv1.Group, error) {
	resp, err := h.admin.UpdateGroup(h.as(adminKey), &musterv1.UpdateGroupRequest{
		Group: &musterv1.Group{Id: "g", Level: l}, UpdateMask: []string{"level"}, Force: force,
	})
	return resp.GetGroup(), err
}

// serviceOfLevel2 has a field that level 1 lacks.
func serviceOfLevel2(id string) *musterv1.Resource {
	r := serviceOf(id, "10.0.0.1")
	r.GetService().GetUpstream().RetryStatuses = []int32{502}
	return r
}

func wantText(t *testing.T, err error, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if err == nil || !strings.Contains(err.Error(), part) {
			t.Errorf("%v does not name %s", err, part)
		}
	}
}

func TestCreateGroup_Level(t *testing.T) {
	h := newHarness(t)
	if got := h.group("first").GetLevel(); got != uint32(level.Newest) {
		t.Errorf("the first group has level %d, want the newest", got)
	}
	if _, err := h.admin.CreateGroup(h.as(adminKey), &musterv1.CreateGroupRequest{Group: &musterv1.Group{Id: "older", Level: 2}}); err != nil {
		t.Fatal(err)
	}
	if got := h.group("third").GetLevel(); got != 2 {
		t.Errorf("beside a group of level 2 a new one has level %d", got)
	}
	if g, _ := h.store.State().Group("third"); g.Meta().GetLevel() != 0 {
		t.Errorf("level 2 is stored as %d, which differs from what older servers store", g.Meta().GetLevel())
	}

	h = newHarness(t)
	h.oldestServerAt(level.First)
	if got := h.group("first").GetLevel(); got != 2 {
		t.Errorf("in a mixed cluster the first group has level %d", got)
	}
	_, err := h.admin.CreateGroup(h.as(adminKey), &musterv1.CreateGroupRequest{Group: &musterv1.Group{Id: "new", Level: 3}})
	wantCode(t, err, codes.FailedPrecondition, ReasonRefused)
}

func TestCommit_IsRefusedBeforeTheLogWhileAServerIsOlder(t *testing.T) {
	h := newHarness(t)
	h.oldestServerAt(level.First)
	h.group("g")
	h.commit(put(serviceOf("plain", "10.0.0.1")))
	applied := h.store.applied
	req := &musterv1.CommitRequest{Group: "g", Changes: []*musterv1.Change{put(serviceOf("a", "10.0.0.1")), put(serviceOfLevel2("b"))}}
	// At the leader, and at a follower, whose leader may be the older server.
	for _, h.store.follower = range []bool{false, true} {
		_, err := h.admin.Commit(h.as(editorKey), req)
		wantCode(t, err, codes.FailedPrecondition, ReasonRefused)
		wantText(t, err, "service/b", "upstream.retry_statuses", `server "old"`)
	}
	h.store.follower = false
	if resp, err := h.svc.CommitForwarded(t.Context(), &musterv1.WriteRequest{Write: &musterv1.WriteRequest_Commit{Commit: req}}); err != nil || resp.GetStatus() == nil {
		t.Errorf("forwarded by an older server: %v, %v", resp, err)
	}
	if h.store.applied != applied || len(h.asked) > 0 {
		t.Error("a refused write was proposed or forwarded")
	}
	large := &musterv1.Command{Author: strings.Repeat("a", level.MaxCommitAtFirst)}
	wantText(t, h.svc.checkSizeForServers(t.Context(), large), "16 MiB", `server "old"`)
	h.oldestServerAt(level.Oldest)
	if err := h.svc.checkSizeForServers(t.Context(), large); err != nil {
		t.Error(err)
	}
	h.commit(req.GetChanges()...)
}

func TestUpdateGroup_Level(t *testing.T) {
	h := newHarness(t)
	h.oldestServerAt(level.Oldest)
	h.group("g")
	h.fleet.Published("g", fleet.Version{Epoch: 1})
	for i, s := range []*xds.Stream{
		{Node: "gw-old", UserAgent: "muster-gateway/devel"},
		{Node: "gw-new", UserAgent: "muster-gateway/devel", Level: 3},
		{Node: "envoy-1", UserAgent: "envoy/1.40.0"},
	} {
		s.ID, s.Group = uint64(i+1), "g"
		h.fleet.Connected(s)
	}
	stream, _ := h.fleet.RelayJoined("north", "devel", "")
	h.fleet.RelayReported("north", stream, &musterv1.RelayReport{Relays: []*musterv1.RelayState{
		{Id: "north", Groups: []*musterv1.RelayedVersion{{Group: "g"}}},
		{Id: "below", Connected: true, Level: 3, Groups: []*musterv1.RelayedVersion{{Group: "g"}}},
	}}, func(string, string) bool { return true })
	upgrades := func() string {
		resp, err := h.dps.ListDataPlanes(h.as(viewerKey), &musterv1.ListDataPlanesRequest{Group: "g"})
		if err != nil {
			t.Fatal(err)
		}
		return strings.Join(resp.GetUpgrades(), "\n")
	}
	const older = ": agent or relay north (level 2), gateway gw-old (level 2)."
	if got := upgrades(); got != "" {
		t.Errorf("at level 2: %s", got)
	}

	_, err := h.setLevel(3, true)
	wantCode(t, err, codes.FailedPrecondition, ReasonRefused) // force does not override a server
	h.oldestServerAt(level.Newest)
	_, err = h.setLevel(3, false)
	wantCode(t, err, codes.FailedPrecondition, ReasonDataPlanesOlder)
	wantText(t, err, "north", "gw-old")
	_, err = h.setLevel(uint32(level.Newest)+1, true)
	wantCode(t, err, codes.InvalidArgument, ReasonInvalid)

	_, err = h.admin.UpdateGroup(h.as(adminKey), &musterv1.UpdateGroupRequest{
		Group: &musterv1.Group{Id: "g", Level: 3, HistoryLimit: 99999}, UpdateMask: []string{"level", "history_limit"}, Force: true,
	})
	wantCode(t, err, codes.InvalidArgument, ReasonInvalid)

	if g, err := h.setLevel(3, true); err != nil || g.GetLevel() != 3 || g.GetRevision() != 1 {
		t.Fatalf("forced: %v, %v", g, err)
	}
	if got := upgrades(); !strings.Contains(got, older) {
		t.Errorf("at level 3: %q lacks %q", got, older)
	}
	if g, err := h.setLevel(2, false); err != nil || g.GetLevel() != 2 || g.GetRevision() != 2 {
		t.Errorf("lowered: %v, %v", g, err)
	}
}

func TestCommit_AllowsPlainHTTPAheadOfTheLevel(t *testing.T) {
	h := newHarness(t)
	h.oldestServerAt(level.Fourth)
	h.group("g")
	ssl := certificateOf(t, "s", "server", "a.test")
	ssl.GetSsl().Client = &musterv1.SslClient{Ca: ssl.GetSsl().GetCert(), AllowPlainHttp: new(true)}
	_, err := h.admin.Commit(h.as(adminKey), &musterv1.CommitRequest{Group: "g", Changes: []*musterv1.Change{put(ssl)}})
	wantText(t, err, "allow_plain_http", `server "old"`)
	h.oldestServerAt(level.Newest)
	h.commit(put(ssl))
	for _, l := range []level.Level{level.Newest, level.Fourth} {
		if _, err := h.setLevel(uint32(l), false); err != nil {
			t.Errorf("level %s: %v", l, err)
		}
	}
}

// Level 1 is used as the group's level here, so that the test does not depend on what level 3 adds.
func TestCheckGroupLevel(t *testing.T) {
	h := newHarness(t)
	h.group("g")
	h.commit(put(serviceOfLevel2("stored")))
	g, _ := h.store.State().Group("g")
	for name, c := range map[string]struct {
		before  level.Level
		changes []*musterv1.Change
		want    string
	}{
		"an object within the level": {level.First, []*musterv1.Change{put(serviceOf("a", "10.0.0.1"))}, ""},
		"an object above it":         {level.First, []*musterv1.Change{put(serviceOfLevel2("a"))}, "service/a upstream.retry_statuses"},
		"lowered below an object":    {level.Oldest, nil, "service/stored upstream.retry_statuses"},
	} {
		outcome, err := state.Preview(g, &musterv1.CommitCommand{Changes: c.changes}, "", nil)
		if err != nil {
			t.Fatal(err)
		}
		got := ""
		for _, p := range checkGroupLevel(c.before, level.First, outcome) {
			got += p.Object.String() + " " + p.Path
		}
		if got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}

func TestOlderCommandLine_CannotDropFields(t *testing.T) {
	h := newHarness(t)
	h.group("g")
	h.commit(put(serviceOfLevel2("s")))
	connection := func(header ...string) context.Context {
		ctx := peer.NewContext(t.Context(), &peer.Peer{Addr: &net.TCPAddr{Port: 1}})
		return metadata.NewIncomingContext(auth.WithIdentity(ctx, auth.Identity{Name: "ed"}), metadata.Pairs(header...))
	}
	list := func(ctx context.Context, settings bool) error {
		_, err := h.svc.ListResources(ctx, &musterv1.ListResourcesRequest{Group: "g", Settings: settings})
		return err
	}
	replace := func(ctx context.Context, r *musterv1.Resource) error {
		_, err := h.svc.Commit(ctx, &musterv1.CommitRequest{Group: "g", DryRun: true, Changes: []*musterv1.Change{put(proto.CloneOf(r))}})
		return err
	}
	plain, cli := serviceOf("s", "10.0.0.1"), []string{"user-agent", "muster-cli/devel grpc-go/1.85.0"}

	level2 := connection(cli...)
	for what, err := range map[string]error{
		"level 2 lists":          list(level2, true),
		"and then replaces":      replace(level2, plain),
		"level 3 replaces":       replace(connection(append(cli, level.Header, "3")...), plain),
		"a program lists":        list(connection("user-agent", "grpc-go/1.85.0"), false),
		"a program replaces":     replace(connection(), plain),
		"level 1 adds an object": replace(connection(cli...), serviceOf("other", "10.0.0.1")),
	} {
		if err != nil {
			t.Errorf("%s: %v", what, err)
		}
	}
	// The same address as level2, on another connection.
	_, get := h.svc.GetResource(connection("user-agent", "muster-cli/v0.0.0-20261217000000-68ca23600000"),
		&musterv1.GetResourceRequest{Group: "g", Key: &musterv1.ResourceKey{Kind: musterv1.Kind_KIND_SERVICE, Id: "s"}})
	for _, err := range []error{get, list(connection(cli...), false), replace(connection(cli...), plain)} {
		wantCode(t, err, codes.FailedPrecondition, ReasonRefused)
		wantText(t, err, "service/s", "upstream.retry_statuses", "upgrade")
	}
}

func TestLevelOfPlane(t *testing.T) {
	// The refusal is that of a real gateway of commit 68ca236.
	refused := []*musterv1.Refusal{{Detail: "typed_config: envoy.extensions.filters.http.compressor.v3.Compressor is not supported"}}
	for _, c := range []struct {
		plane *musterv1.DataPlane
		want  level.Level
	}{
		{&musterv1.DataPlane{UserAgent: "muster-gateway/devel", Refusals: refused}, 1},
		{&musterv1.DataPlane{UserAgent: "muster-gateway/68ca236"}, 1},
		{&musterv1.DataPlane{UserAgent: "muster-gateway/devel", Refusals: []*musterv1.Refusal{{Detail: "address already in use"}}}, 2},
		{&musterv1.DataPlane{UserAgent: "muster-gateway", Level: 3}, 3},
		{&musterv1.DataPlane{UserAgent: "my-program/1", Level: 3}, 0},
	} {
		if got := levelOfPlane(c.plane); got != c.want {
			t.Errorf("%v: level %s, want %s", c.plane, got, c.want)
		}
	}
}

func TestUpdateGroup_RefusesALevelThatMakesAResourceTooLarge(t *testing.T) {
	h := newHarness(t)
	if _, err := h.admin.CreateGroup(h.as(adminKey), &musterv1.CreateGroupRequest{Group: &musterv1.Group{Id: "g", Level: 4}}); err != nil {
		t.Fatal(err)
	}
	labelled := func(label string) (changes []*musterv1.Change) {
		for i := range 7000 {
			c := &musterv1.Consumer{Username: "c" + strconv.Itoa(i), Labels: map[string]string{label: strings.Repeat("i", 250)}}
			changes = append(changes, put(&musterv1.Resource{Kind: &musterv1.Resource_Consumer{Consumer: c}}))
		}
		return changes
	}
	h.commit(labelled("custom_id")...)
	_, err := h.setLevel(5, true)
	wantText(t, err, "consumer-headers")
	h.commit(labelled("crm_id")...)
	if _, err := h.setLevel(5, false); err != nil {
		t.Error(err)
	}
}
