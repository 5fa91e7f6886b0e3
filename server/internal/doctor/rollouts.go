package doctor

import (
	"fmt"
	"maps"
	"slices"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

const (
	// overdueAfter is how long a step may outlast its duration.
	overdueAfter = time.Hour
	// ownedOverdueAfter is the same for an owner's rollout, which blocks people who cannot finish it.
	ownedOverdueAfter = 10 * time.Second
)

func (f *Facts) checkRollouts(out *findings) string {
	for _, group := range slices.Sorted(maps.Keys(f.Rollouts)) {
		for _, r := range f.Rollouts[group] {
			if r.GetEndedRevision() == 0 {
				f.checkStep(out, group, r)
			}
		}
	}
	cutOff := affected{}
	for _, dp := range f.Fleet.GetDataPlanes() {
		for _, r := range f.Rollouts[dp.GetGroup()] {
			if missedUndo(dp, r) {
				cutOff.add(dp.GetId(), problem{
					warning, dp.GetGroup(), fmt.Sprintf("lost during rollout %d, whose change was undone but may still be served there", r.GetId()),
					remedy{action: "Reconnect or stop it, or take it out of the load balancer."},
				})
			}
		}
	}
	cutOff.report(out, dataPlaneNoun)
	return "no rollout is overdue"
}

func (f *Facts) checkStep(out *findings, group string, r *musterv1.Rollout) {
	steps := r.GetPlan().GetSteps()
	step, age := steps[r.GetStep()], f.Now.Sub(r.GetStepStartedAt().AsTime())
	// A held step and a near deadline need somebody now.
	held := r.GetHeld() != "" && !r.GetApproved()
	left := r.GetDeadline().AsTime().Sub(f.Now)
	expiring := r.GetDeadline() != nil && left < overdueAfter && age > step.GetHold().AsDuration()
	owner, grace := f.RolloutOwners[group], overdueAfter
	if owner != "" {
		grace = ownedOverdueAfter
	}
	if !held && !expiring && age < step.GetHold().AsDuration()+grace {
		return
	}
	// Only the status knows whether the cohort looks worse, so no remedy advises an approval.
	state, action := "is overdue", fmt.Sprintf("muster rollout status -g %s says what it waits for, and how to end the wait.", group)
	if r.GetState() == musterv1.RolloutState_ROLLOUT_STATE_PAUSED {
		state, action = "is paused", fmt.Sprintf("Run muster rollout resume -g %s.", group)
	} else if held || (step.GetApprove() && !r.GetApproved()) {
		state = "waits for approval"
	}
	title, blocked, inConsole := fmt.Sprint("rollout ", r.GetId()), "its objects cannot be changed", "See what it waits for, and how the cohort is doing."
	if owner != "" {
		title, blocked = fmt.Sprintf("%s of owner %q", title, owner), "the group's editors are blocked from staging changes"
		ask := fmt.Sprintf(" If it needs a person, ask owner %q to finish it.", owner)
		action, inConsole = action+ask, inConsole+ask
	}
	more := ""
	if held {
		more = "; it is held: " + r.GetHeld()
	} else if r.GetDeadline() != nil {
		more = "; it reverts in " + span(left)
	}
	out.addRemedy(warning, group, remedy{action, inConsole, rolloutPage},
		"%s %s at step %d of %d, which began %s ago; until it ends, %s%s", title, state, r.GetStep()+1, len(steps), span(age), blocked, more)
}

// missedUndo reports whether a data plane was lost between the start of a rollout and its abort. The history does
// not record the cohort, so that includes those on the stable side.
func missedUndo(dp *musterv1.DataPlane, r *musterv1.Rollout) bool {
	_, lost := offline("", dp.GetOfflineReason())
	return !connected(dp) && lost && dp.GetStageable() && r.GetState() != musterv1.RolloutState_ROLLOUT_STATE_FINISHED &&
		dp.GetRevision() < r.GetEndedRevision() && (dp.GetRevision() >= r.GetId() || dp.GetLastSeen().AsTime().After(r.GetStartedAt().AsTime()))
}
