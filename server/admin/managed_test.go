package admin

import (
	"testing"

	"google.golang.org/grpc/codes"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

func TestCommit_OnlyTheManagerWritesAClaimedGroup(t *testing.T) {
	h := newHarness(t)
	if _, err := h.admin.CreateGroup(h.as(adminKey), &musterv1.CreateGroupRequest{Group: &musterv1.Group{Id: "g", Type: state.TypeIngressController}}); err != nil {
		t.Fatal(err)
	}
	update := func(id, by string, mask ...string) error {
		_, err := h.admin.UpdateGroup(h.as(editorKey), &musterv1.UpdateGroupRequest{Group: &musterv1.Group{Id: id, ManagedBy: &by}, UpdateMask: mask})
		return err
	}
	for _, c := range []struct {
		by, writer string
		allowed    bool
	}{
		{"", "", true}, {"", "one", false},
		{"manual", "", true}, {"manual", "one", false},
		{"one", "one", true}, {"one", "two", false}, {"one", "", false},
	} {
		if err := update("g", c.by, "managed_by"); err != nil {
			t.Fatal(err)
		}
		_, err := h.admin.Commit(h.as(editorKey), &musterv1.CommitRequest{Group: "g", Manager: c.writer, Changes: []*musterv1.Change{put(serviceOf("s" + c.by))}})
		if (err == nil) != c.allowed {
			t.Errorf("managed by %q, written by %q: %v", c.by, c.writer, err)
		}
	}
	if err := update("g", ""); err != nil { // all fields, as older clients send them: the claim stays
		t.Fatal(err)
	}
	_, err := h.admin.Rollback(h.as(editorKey), &musterv1.RollbackRequest{Group: "g", ToRevision: 1})
	wantCode(t, err, codes.FailedPrecondition, ReasonGroupManaged)
	wantCode(t, update(h.group("plain").GetId(), "one", "managed_by"), codes.InvalidArgument, ReasonInvalid)
}

func TestMarkVersions(t *testing.T) {
	for _, c := range []struct {
		tag, agent string
		warnings   int
	}{
		{"v1.40.0", "envoy/1.40.0", 0}, {"distroless-v1.40.0", "envoy/1.37.0", 1}, {"v1.40-latest", "envoy/1.40.2", 0},
		{"v1.40.1", "envoy/1.40.10", 1}, {"latest", "envoy/1.40.0", 0}, {"v1.40.0", "gRPC Go/1.85.0", 0},
	} {
		got := markVersions(&musterv1.Group{ImageTag: c.tag}, []*musterv1.DataPlane{{UserAgent: c.agent}})[0].GetWarnings()
		if len(got) != c.warnings {
			t.Errorf("%s with the tag %s: %q", c.agent, c.tag, got)
		}
	}
}
