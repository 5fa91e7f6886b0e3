package rollout

import (
	"slices"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// Unmatched returns the distinct reasons why steps of a plan have no data plane, so that it could not start.
func Unmatched(plan *musterv1.RolloutPlan, planes []*musterv1.DataPlane) (reasons []string) {
	for _, step := range plan.GetSteps() {
		if why := unmatched(step, planes); why != "" && !slices.Contains(reasons, why) {
			reasons = append(reasons, why)
		}
	}
	return reasons
}
