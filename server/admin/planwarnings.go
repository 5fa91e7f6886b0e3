package admin

import (
	"context"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/fleet"
	"github.com/musterhq/muster/server/internal/rollout"
)

// defaultPlan returns the plan that a group stores for a requested one.
func defaultPlan(requested string) string {
	if requested == noRollout {
		return ""
	}
	return requested
}

// planWarnings says which writers a group's plan cannot stage, and which of its steps have no data plane.
func (s *Service) planWarnings(ctx context.Context, g *musterv1.Group) (warnings []*musterv1.Warning) {
	plan, err := rollout.Parse(g.GetRollout())
	if err != nil { // the group has none
		return nil
	}
	warn := func(message, hint string) {
		warnings = append(warnings, &musterv1.Warning{Field: "group." + state.FieldRollout, Message: message, Hint: hint})
	}
	if g.GetType() == state.TypeIngressController {
		warn("the plan does not stage the changes of the Kubernetes controller, which reach all data planes at once", "it applies only to other writers")
	}
	warn("the plan does not stage writes through the APISIX and API7 Admin API, such as those of adc", "use muster apply or sync instead")
	s.cfg.Refresh(ctx)
	for _, why := range rollout.Unmatched(plan, s.cfg.Fleet.List(g.GetId(), fleet.ListOptions{})) {
		warn(why+", so changes that the plan covers are refused until one connects", "see muster dp status")
	}
	return warnings
}
