package admin

import (
	"fmt"
	"slices"

	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/internal/impact"
	"github.com/musterhq/muster/server/internal/ownership"
)

// checkOwnedGuards refuses a transaction that would weaken another owner's objects from beside them, and warns an owner of
// the ways that remain around its own. Either side of a rollout may become the whole group without a further check, so both
// are judged. The end of a rollout is judged against the stable side: what an abort restores is no change.
func (s *Service) checkOwnedGuards(e *evaluation) error {
	after := e.outcome.Group
	if !after.View().HasOwned() && !after.Stable().View().HasOwned() {
		return nil
	}
	policy := ownership.Policy{Owner: e.tx.owner, Group: after.ID(), AllowsCode: after.Meta().GetTemplate() == "" && !after.Meta().GetQuota().GetDenyCode()}
	judge := func(d impact.Difference) resource.Problems {
		if problems := ownership.Check(ownership.Request{Owner: e.tx.owner, EditsAll: e.tx.editsAll}, d); len(problems) > 0 {
			return problems
		}
		return ownership.Gaps(policy, d)
	}
	d := impact.Difference{Before: e.before.View(), After: after.View(), Changes: servedChanges(e.before, e.outcome), Find: s.routesAfter(e)}
	if after.Rollout() == nil {
		d.Before = e.before.Stable().View()
	}
	problems := judge(d)
	if after.Rollout() != nil {
		for _, p := range judge(impact.Difference{Before: e.before.Stable().View(), After: after.Stable().View(), Changes: after.StableChanges(e.before)}) {
			if !slices.Contains(problems[:min(len(problems), maxViolations)], p) {
				p.Message = fmt.Sprintf("on the stable side of rollout %d: %s", after.Rollout().GetId(), p.Message)
				problems = append(problems, p)
			}
		}
	}
	refused, warnings := problems.Warnings()
	e.warnings = append(e.warnings, asWarnings(warnings, e.commit.GetChanges())...)
	return e.refuse(refused)
}
