package fanout

import (
	"time"

	"github.com/musterhq/muster/internal/steering"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// NeedsApproval reports whether the step of a running rollout passes only after an approval.
func NeedsApproval(status *musterv1.GetRolloutResponse) bool {
	r := status.GetRollout()
	if r.GetEndedRevision() != 0 || r.GetApproved() || r == nil {
		return false
	}
	return r.GetHeld() != "" || status.GetProgress().GetWaitsForApproval() || r.GetPlan().GetSteps()[r.GetStep()].GetApprove()
}

// idleStep is how long the servers wait for request counts before they take a step to be idle.
const idleStep = 20 * time.Second

// Patience decides how long one rollout is followed. The group's editors choose its plan and can pause it, so the
// deadline is fixed when the rollout is first seen.
type Patience struct {
	// Holds limits the sum of the remaining steps' holds, and Grace is the time that the rollout may take beyond them.
	Holds, Grace time.Duration
	deadline     time.Time
}

// Exhausted returns why a running rollout is no longer followed, or "".
func (p *Patience) Exhausted(status *musterv1.GetRolloutResponse, now time.Time) string {
	r := status.GetRollout()
	switch {
	case r.GetState() == musterv1.RolloutState_ROLLOUT_STATE_PAUSED:
		return "is paused"
	case NeedsApproval(status) && steering.LooksWorse(r, status.GetProgress()):
		return "waits, and its cohort looks worse"
	case NeedsApproval(status):
		return "needs an approval"
	case p.deadline.IsZero():
		var holds time.Duration
		for _, step := range r.GetPlan().GetSteps()[r.GetStep():] {
			if step.GetHold().AsDuration() > p.Holds-holds {
				return "is still running"
			}
			holds += step.GetHold().AsDuration()
		}
		if r.GetPlan().GetPassIdle() {
			holds += time.Duration(len(r.GetPlan().GetSteps()[r.GetStep():])) * idleStep
		}
		p.deadline = now.Add(holds + p.Grace)
	case now.After(p.deadline):
		return "is overdue"
	}
	return ""
}
