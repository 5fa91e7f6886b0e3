package admin

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/musterhq/muster/internal/level"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/fleet"
	"github.com/musterhq/muster/server/xds"
)

// groupAtLevel4 returns a harness whose group g has level 4.
func groupAtLevel4(t *testing.T) *harness {
	t.Helper()
	h := newHarness(t)
	if _, err := h.admin.CreateGroup(h.as(adminKey), &musterv1.CreateGroupRequest{Group: &musterv1.Group{Id: "g", Level: 4}}); err != nil {
		t.Fatal(err)
	}
	return h
}

// previewRaise returns the preview of level 5 for a viewer, and fails if that writes anything.
func (h *harness) previewRaise(force bool) *musterv1.PreviewLevelResponse {
	h.t.Helper()
	applied := h.store.applied
	resp, err := musterv1.NewLevelServiceClient(h.conn).PreviewLevel(h.as(viewerKey), &musterv1.PreviewLevelRequest{Group: "g", Level: 5, Force: force})
	if err != nil {
		h.t.Fatal(err)
	}
	if h.store.applied != applied || len(h.asked) > 0 {
		h.t.Error("the preview was proposed or forwarded")
	}
	return resp
}

func labelledConsumer(name string) *musterv1.Change {
	return put(&musterv1.Resource{Kind: &musterv1.Resource_Consumer{Consumer: &musterv1.Consumer{Username: name, Labels: map[string]string{"custom_id": "7"}}}})
}

func customIDs(resp *musterv1.PreviewLevelResponse) *musterv1.LevelFeature {
	return resp.GetFeatures()[slices.IndexFunc(resp.GetFeatures(), func(f *musterv1.LevelFeature) bool { return f.GetName() == "CustomIDs" })]
}

func TestPreviewLevel_ListsTheObjectsBesideEachRefusal(t *testing.T) {
	for name, c := range map[string]struct {
		prepare func(*harness)
		force   bool
		refusal string
	}{
		"a follower":             {prepare: func(h *harness) { h.store.follower = true }},
		"an older server":        {prepare: func(h *harness) { h.oldestServerAt(level.Fourth) }, force: true, refusal: `server "old"`},
		"an older gateway":       {prepare: connectOldGateway, refusal: "gw-old"},
		"the same, with --force": {prepare: connectOldGateway, force: true},
		"a rollout":              {prepare: func(h *harness) { h.stored(starting(put(serviceOf("s", "10.0.0.1")))) }, refusal: "rollout"},
	} {
		t.Run(name, func(t *testing.T) {
			h := groupAtLevel4(t)
			h.commit(labelledConsumer("ann"))
			c.prepare(h)
			resp := h.previewRaise(c.force)
			if f := customIDs(resp); len(f.GetAffected()) != 1 || f.GetAffected()[0].GetObject().GetId() != "ann" {
				t.Errorf("the feature is %v", f)
			}
			if got := fmt.Sprint(resp.GetRefusals()); (len(resp.GetRefusals()) > 0) != (c.refusal != "") || !strings.Contains(strings.ReplaceAll(got, `\`, ""), c.refusal) {
				t.Errorf("the refusals are %s, want %q", got, c.refusal)
			}
			h.store.follower = false
			if _, err := h.setLevel(5, c.force); (err != nil) != (c.refusal != "") {
				t.Errorf("the raise itself: %v", err)
			}
		})
	}
}

func connectOldGateway(h *harness) {
	h.fleet.Published("g", fleet.Version{Epoch: 1})
	h.fleet.Connected(&xds.Stream{ID: 1, Group: "g", Node: "gw-old", UserAgent: "muster-gateway/devel", Level: 4})
}

func TestPreviewLevel_BoundsItsLists(t *testing.T) {
	h, commit := groupAtLevel4(t), &musterv1.CommitCommand{}
	for i := range maxPreviewed + 1 {
		commit.Changes = append(commit.Changes, labelledConsumer(fmt.Sprint("c", i)))
	}
	h.stored(commit)
	if f := customIDs(h.previewRaise(false)); len(f.GetAffected()) != maxPreviewed || f.GetTotalAffected() != maxPreviewed+1 {
		t.Errorf("%d of %d fields are listed", len(f.GetAffected()), f.GetTotalAffected())
	}
}

func TestOptOuts_NeedTheirLevelOnlyOnTheServers(t *testing.T) {
	h := groupAtLevel4(t)
	charset := func() error {
		settings := &musterv1.Resource{Kind: &musterv1.Resource_Settings{Settings: &musterv1.Settings{Charset: "off"}}}
		_, err := h.admin.Commit(h.as(adminKey), &musterv1.CommitRequest{Group: "g", Changes: []*musterv1.Change{put(settings)}})
		return err
	}
	deadline := func() error {
		_, err := h.admin.UpdateGroup(h.as(adminKey), &musterv1.UpdateGroupRequest{
			Group: &musterv1.Group{Id: "g", Rollout: "5%:1m;deadline=off"}, UpdateMask: []string{"rollout"},
		})
		return err
	}
	for i, set := range []func() error{charset, deadline} {
		servers := level.Fifth + level.Level(i)
		h.oldestServerAt(servers - 1)
		wantCode(t, set(), codes.FailedPrecondition, ReasonRefused)
		h.oldestServerAt(servers)
		if err := set(); err != nil {
			t.Errorf("with servers of level %s: %v", servers, err)
		}
	}

	// A deadline of 0 in the log would have passed at once.
	g, _ := h.store.State().Group("g")
	d := &draft{commit: &musterv1.CommitCommand{}}
	if err := h.svc.start(d, g, g.Meta().GetRollout()); err != nil || d.commit.GetRollout().GetPlan().GetDeadline() != nil {
		t.Errorf("the rollout starts with %v, %v", d.commit.GetRollout(), err)
	}
}
