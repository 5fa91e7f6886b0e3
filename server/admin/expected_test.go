package admin

import (
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/plan"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// expecting returns a request that expects its objects, and those that it deletes with them, as they are now.
func (h *harness) expecting(text string) *musterv1.CommitRequest {
	revision, view := h.current().Revision(), h.current().View()
	req := &musterv1.CommitRequest{Group: "g", Changes: changesOf(h.t, text), ExpectedRevision: &revision, Rollout: noRollout}
	versions := plan.Versions{}
	for _, change := range req.GetChanges() {
		if e, exists := view.Get(plan.Key(change)); exists {
			for _, e := range append(view.Children(e.Key), e) {
				versions[e.Key] = &musterv1.StoredResource{Revision: e.Revision}
			}
		}
	}
	req.ExpectedObjects = versions.Expected()
	return req
}

func TestExpectedObjects_OnlyOwnObjectsConflict(t *testing.T) {
	const (
		newRoute      = `routes: [{id: c, uri: /c, upstream_id: u}]`
		otherNewRoute = `routes: [{id: c, uri: /other, upstream_id: u}]`
		newCredential = `consumers: [{username: ann, credentials: [{id: new, name: new, type: key-auth, config: {key: new}}]}]`
	)
	for name, c := range map[string]struct{ write, meanwhile, conflict string }{
		"another object":             {write: editA, meanwhile: editB},
		"the same object":            {write: editA, meanwhile: editAAgain, conflict: "route/a"},
		"the same change":            {write: editA, meanwhile: editA},
		"a deleted object":           {write: editA, meanwhile: "-route/a", conflict: "route/a"},
		"a created object":           {write: newRoute, meanwhile: otherNewRoute, conflict: "route/c"},
		"a deletion of an edit":      {write: "-route/a", meanwhile: editA, conflict: "route/a"},
		"a cascade that has grown":   {write: "-consumer/ann", meanwhile: newCredential, conflict: "credential/ann/new"},
		"a cascade that has changed": {write: "-consumer/ann", meanwhile: toBasic, conflict: "credential/ann/k"},
		"a cascade that has shrunk":  {write: "-consumer/ann", meanwhile: revocation},
	} {
		t.Run(name, func(t *testing.T) {
			h := withPlan(t, "")
			req := h.expecting(c.write)
			if _, err := h.write(adminKey, noRollout, changesOf(t, c.meanwhile)); err != nil {
				t.Fatal(err)
			}
			before := h.current().Revision()
			_, err := h.admin.Commit(h.as(editorKey), req)
			if c.conflict == "" {
				if err != nil {
					t.Fatal(err)
				}
				return
			}
			wantText(t, err, c.conflict)
			key, _ := resource.ParseKey(c.conflict)
			if e, exists := h.current().View().Get(key); exists {
				wantText(t, err, "by "+e.Author)
			}
			if status.Code(err) != codes.Aborted || h.current().Revision() != before {
				t.Errorf("%v at r%d, want a conflict at r%d", err, h.current().Revision(), before)
			}
		})
	}
}

func TestExpectedObjects_AnUndoneRolloutConflicts(t *testing.T) {
	for action, want := range map[musterv1.RolloutAction]codes.Code{
		musterv1.RolloutAction_ROLLOUT_ACTION_ABORT: codes.Aborted,
		musterv1.RolloutAction_ROLLOUT_ACTION_PAUSE: codes.OK,
	} {
		h := withPlan(t, "")
		h.stored(starting(changesOf(t, editB)...))
		req := h.expecting(editA) // its files may have route b as it is staged
		h.stored(&musterv1.CommitCommand{Changes: changesOf(t, revocation)})
		if _, err := h.svc.ChangeRollout(h.as(adminKey), &musterv1.ChangeRolloutRequest{Group: "g", Action: action}); err != nil {
			t.Fatal(err)
		}
		if _, err := h.admin.Commit(h.as(editorKey), req); status.Code(err) != want {
			t.Errorf("after %s: %v, want %s", action, err, want)
		}
	}
}

func TestExpectedObjects_NeedARevisionForOlderServers(t *testing.T) {
	h := withPlan(t, "")
	req := h.expecting(editA)
	req.ExpectedRevision = nil
	_, err := h.admin.Commit(h.as(editorKey), req)
	wantText(t, err, "needs expected_revision")
}
