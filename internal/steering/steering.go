package steering

import (
	"fmt"
	"strings"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// AbortHint ends the status of a step that waits while its cohort looks worse. It also ends the stored reason of such
// a hold, which outlasts the leader's counts.
const AbortHint = "; the cohort looks worse, so abort the rollout unless that is intended"

// LooksWorse reports whether an approval could spread an outage. p may be nil.
func LooksWorse(r *musterv1.Rollout, p *musterv1.RolloutProgress) bool {
	return p.GetLooksWorse() || strings.HasSuffix(r.GetHeld(), AbortHint)
}

// Command returns the command that ends the wait of a step for a person: an abort if the cohort looks worse, and
// otherwise an approval. It names the group and the step, because the ids of rollouts repeat in other groups, and a later
// step may look worse. p may be nil.
func Command(group string, r *musterv1.Rollout, p *musterv1.RolloutProgress) string {
	if LooksWorse(r, p) {
		return fmt.Sprintf("muster rollout abort %d -g %s", r.GetId(), group)
	}
	return fmt.Sprintf("muster rollout approve %d -g %s --step %d", r.GetId(), group, r.GetStep()+1)
}
