package admin

import (
	"context"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/musterhq/muster/internal/release"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/auth"
	"github.com/musterhq/muster/server/fleet"
)

// withAddition returns a harness with the group g, for which retry_statuses is new in this release, and a change that uses it.
func withAddition(t *testing.T) (*harness, *musterv1.Change) {
	t.Helper()
	h := newHarness(t)
	h.group("g")
	h.svc.added = release.ParseAdditions("Upstream retry_statuses")
	r := serviceOf("s", "10.0.0.1")
	r.GetService().GetUpstream().RetryStatuses = []int32{502}
	return h, put(r)
}

// fixedFleet has the same data planes and relays in every group.
type fixedFleet struct {
	Fleet
	planes []*musterv1.DataPlane
	relays []*musterv1.Relay
}

func (f fixedFleet) List(string, fleet.ListOptions) []*musterv1.DataPlane { return f.planes }
func (f fixedFleet) Relays(string) []*musterv1.Relay                      { return f.relays }

func TestCommit_SomethingNewNeedsThisReleaseEverywhere(t *testing.T) {
	const offline = musterv1.DataPlaneState_DATA_PLANE_STATE_OFFLINE
	for name, c := range map[string]struct {
		fleet   fixedFleet
		server  bool
		refusal string
	}{
		"all are current or offline": {fleet: fixedFleet{
			planes: []*musterv1.DataPlane{{Id: "envoy"}, {Id: "new", Level: 8}, {Id: "gone", Level: 7, State: offline}},
			relays: []*musterv1.Relay{{Id: "north", Level: 8, Connected: true}, {Id: "south", Level: 7}},
		}},
		"a server":  {server: true, refusal: `on every server: server "old"`},
		"a gateway": {fleet: fixedFleet{planes: []*musterv1.DataPlane{{Id: "gw", Level: 7}}}, refusal: "upgrade the gateway gw first"},
		"a relay":   {fleet: fixedFleet{relays: []*musterv1.Relay{{Id: "north", Level: 7, Connected: true}}}, refusal: "upgrade the agent or relay north first"},
	} {
		t.Run(name, func(t *testing.T) {
			h, change := withAddition(t)
			c.fleet.Fleet = h.fleet
			h.svc.cfg.Fleet = c.fleet
			if c.server {
				h.besidePreviousServer()
			}
			h.commit(put(serviceOf("plain", "10.0.0.1")))
			for _, dryRun := range []bool{true, false} {
				_, err := h.admin.Commit(h.as(editorKey), &musterv1.CommitRequest{Group: "g", DryRun: dryRun, Changes: []*musterv1.Change{change}})
				if c.refusal != "" {
					wantCode(t, err, codes.FailedPrecondition, ReasonRefused)
					wantText(t, err, "service/s has service.upstream.retry_statuses, which needs release 0.8", c.refusal)
				} else if err != nil {
					t.Error(err)
				}
			}
		})
	}
}

func caller(t *testing.T, header ...string) context.Context {
	t.Helper()
	return metadata.NewIncomingContext(auth.WithIdentity(t.Context(), auth.Identity{Name: "ed"}), metadata.Pairs(header...))
}

func TestPreviousCommandLine_CannotDropFields(t *testing.T) {
	h, change := withAddition(t)
	h.commit(change)
	calls := func(ctx context.Context) []error {
		_, list := h.svc.ListResources(ctx, &musterv1.ListResourcesRequest{Group: "g"})
		_, get := h.svc.GetResource(ctx, &musterv1.GetResourceRequest{Group: "g", Key: &musterv1.ResourceKey{Kind: musterv1.Kind_KIND_SERVICE, Id: "s"}})
		_, replace := h.svc.Commit(ctx, &musterv1.CommitRequest{Group: "g", DryRun: true, Changes: []*musterv1.Change{put(serviceOf("s", "10.0.0.1"))}})
		return []error{list, get, replace}
	}
	previous := caller(t, "user-agent", "muster-cli/0.7.0", release.Header, "7")
	for _, err := range calls(previous) {
		wantCode(t, err, codes.FailedPrecondition, ReasonRefused)
		wantText(t, err, "service/s", "upstream.retry_statuses", "upgrade")
	}
	_, added := h.svc.Commit(previous, &musterv1.CommitRequest{Group: "g", Changes: []*musterv1.Change{put(serviceOf("other", "10.0.0.1"))}})
	errs := append(calls(caller(t, "user-agent", "muster-cli/0.8.0", release.Header, "8")), added)
	for _, err := range append(errs, calls(caller(t, "user-agent", "grpc-go/1.85.0", release.Header, "7"))...) {
		if err != nil {
			t.Error(err)
		}
	}
}

func TestStrictUnary_RefusesOnlyCommandLinesThatAreTooOld(t *testing.T) {
	for _, c := range []struct {
		header  []string
		refusal string
	}{
		{[]string{"user-agent", "muster-cli/0.6.0", release.Header, "6"}, "this command line is of release 0.6"},
		{[]string{"user-agent", "muster-cli/devel"}, "this command line is older than release 0.3"},
		{[]string{"user-agent", "muster-cli/0.7.0", release.Header, "7"}, ""},
		{[]string{"user-agent", "muster-cli/0.9.0", release.Header, "9"}, ""},
		{[]string{"user-agent", "grpc-go/1.70.0", release.Header, "4"}, ""},
	} {
		_, err := StrictUnary(caller(t, c.header...), &musterv1.ListGroupsRequest{}, nil, func(context.Context, any) (any, error) { return "ok", nil })
		if c.refusal != "" {
			wantText(t, err, "FailedPrecondition", c.refusal, "upgrade it")
		} else if err != nil {
			t.Errorf("%v: %v", c.header, err)
		}
	}
}

func TestStrict_RefusesUnknownFields(t *testing.T) {
	h := newHarness(t)
	h.group("g")
	unknown := protowire.AppendVarint(protowire.AppendTag(nil, 999, protowire.VarintType), 1)
	group, change := &musterv1.Group{Id: "h"}, put(serviceOf("s", "10.0.0.1"))
	group.ProtoReflect().SetUnknown(unknown)
	change.ProtoReflect().SetUnknown(unknown)
	commit := &musterv1.CommitRequest{Group: "g", Changes: []*musterv1.Change{put(serviceOf("t", "10.0.0.1")), change}}

	_, created := h.admin.CreateGroup(h.as(adminKey), &musterv1.CreateGroupRequest{Group: group})
	_, committed := h.admin.Commit(h.as(editorKey), commit)
	stream, err := h.admin.CommitInParts(h.as(editorKey))
	if err != nil {
		t.Fatal(err)
	}
	_ = stream.Send(&musterv1.CommitInPartsRequest{Part: commit}) // the response has the error
	_, streamed := stream.CloseAndRecv()
	for i, err := range []error{created, committed, streamed} {
		wantText(t, err, "does not know field 999 of "+[]string{"Group", "Change", "Change"}[i])
		if status.Code(err) != codes.InvalidArgument || h.current().Revision() != 0 {
			t.Errorf("request %d: %v", i, err)
		}
	}
}
