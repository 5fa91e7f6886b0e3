package admin

import (
	"strings"
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestPassIdle_KeepsTheGroupsPlanOrNone(t *testing.T) {
	for _, plan := range []string{"", "25%:1m;errors=1%"} {
		h := withPlan(t, plan)
		for _, c := range []struct {
			edit     string
			passIdle bool
		}{{editA, true}, {editAAgain, false}, {editA, true}} { // each replaces the rollout before it
			if _, err := h.admin.Commit(h.as(editorKey), &musterv1.CommitRequest{Group: "g", Changes: changesOf(t, c.edit), PassIdle: c.passIdle}); err != nil {
				t.Fatal(err)
			}
			got := h.current().Rollout().GetPlan()
			if got.GetText() != plan || got.GetPassIdle() != (c.passIdle && plan != "") || got.GetProceedWhenQuiet() {
				t.Errorf("plan %q with pass_idle %v: got %v", plan, c.passIdle, got)
			}
		}
	}
}

func TestOwners_ARefusalNeverAdvisesDroppingAnotherOwnersRollout(t *testing.T) {
	h := withPlan(t, "25%:approve")
	policy := []*musterv1.Change{put(ownedBy("platform", serviceOf("policy", "10.0.0.1")))}
	h.stored(starting(policy...))
	write := func(owner, plan string, changes ...*musterv1.Change) error {
		_, err := h.admin.Commit(h.as(editorKey), &musterv1.CommitRequest{Group: "g", Owner: owner, Rollout: plan, Changes: changes})
		return err
	}
	err := write("", "25%:approve", changesOf(t, editB)...)
	wantText(t, err, `ask owner "platform" to finish it`)
	if strings.Contains(err.Error(), "abort") || strings.Contains(err.Error(), "--now") {
		t.Error(err)
	}
	wantText(t, write("platform", "", put(ownedBy("platform", serviceOf("more", "10.0.0.1")))), "abort it")
	if err := write("", noRollout, changesOf(t, editB)...); err != nil || h.current().RolloutOwner() != "platform" {
		t.Errorf("with --rollout none: %v, and the rollout is %v", err, h.current().Rollout())
	}
}
