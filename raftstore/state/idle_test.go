package state

import (
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestRollout_PassIdleSurvivesASnapshotAndNeedsItsLevelOnlyWhileItRuns(t *testing.T) {
	start := starting(put(service("new", "")))
	start.Rollout.Plan.PassIdle = true
	s := do(t, New(), &musterv1.Group{Id: "g"}, start)
	advance := acting(group(t, s, "g"), actionAdvance)
	advance.Rollout.Idle = true
	s, err := restore(records(t, do(t, s, advance)))
	if err != nil {
		t.Fatal(err)
	}
	g := group(t, s, "g")
	if r := g.Rollout(); !r.GetPlan().GetPassIdle() || r.GetIdleSteps() != 1 {
		t.Errorf("the rollout is %v", r)
	}
}
