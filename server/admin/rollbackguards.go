package admin

import (
	"errors"
	"fmt"
	"slices"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/internal/impact"
	"github.com/musterhq/muster/server/internal/rollback"
)

// This file keeps a rollback from admitting callers who are refused today.

// errLiftsGuards refuses a rollback whose request does not allow that.
var errLiftsGuards = errors.New("the rollback would lift a guard or a ban")

// keepCredentials completes the draft of a rollback with the credentials that stay, and returns how many objects have some. They are those
// of the stable side, because a rollback aborts the rollout. It must follow keepOwned.
func keepCredentials(d *draft, g *state.Group) int {
	earlier, found := g.At(d.commit.GetRollbackTo())
	if !found {
		return 0 // the evaluation reports it
	}
	decided := map[resource.Key]bool{}
	for _, key := range d.commit.GetRollbackKeeps() {
		decided[resource.KeyFromProto(key)] = true
	}
	var changes []state.Change
	back, _ := g.Changes(g.Revision(), d.commit.GetRollbackTo())
	for _, c := range slices.Concat(back, g.Staged()) {
		c.Before, _ = g.Stable().View().Get(c.Key)
		c.After, _ = earlier.Get(c.Key)
		if !decided[c.Key] && c.Result() != musterv1.ChangeResult_CHANGE_RESULT_UNCHANGED {
			decided[c.Key], changes = true, append(changes, c)
		}
	}
	kept := rollback.KeepCredentials(changes)
	for _, key := range kept.Keys {
		d.commit.RollbackKeeps = append(d.commit.RollbackKeeps, key.Proto())
	}
	d.commit.RollbackOverrides = kept.Objects
	d.warnings = append(d.warnings, asWarnings(firstProblems(kept.Warnings, "objects keep today's credentials"), nil)...)
	return len(kept.Warnings)
}

// checkStagedCredentials refuses a rollback that would keep, as those of the stable side, the credentials that the rollout revokes.
func checkStagedCredentials(g *state.Group) error {
	if g.Rollout() == nil {
		return nil
	}
	if kept := rollback.EndOf(g, nil).Warnings; len(kept) > 0 {
		return &state.RolloutError{Group: g.ID(), Reason: fmt.Sprintf(
			"rollout %d replaces credentials (%s); abort it first, which keeps the new ones, or pass --with-credentials", g.Rollout().GetId(), kept[0].Object)}
	}
	return nil
}

// firstProblems bounds a list of warnings. what describes the others.
func firstProblems(warnings resource.Problems, what string) resource.Problems {
	if len(warnings) <= maxViolations {
		return warnings
	}
	return append(warnings[:maxViolations:maxViolations], resource.Problem{Warning: true, Message: fmt.Sprintf("%d more %s", len(warnings)-maxViolations, what)})
}

// checkLifted warns of the guards and bans that a rollback lifts, and refuses it unless it is a dry run or its request allows that.
func (s *Service) checkLifted(e *evaluation, req *musterv1.RollbackRequest) error {
	before, after, changes := e.before.Stable().View(), e.outcome.Group.View(), servedChanges(e.before, e.outcome)
	lifted := impact.Difference{Before: before, After: after, Changes: changes, Find: s.routesAfter(e)}.Lifted()
	if !req.GetWithCredentials() {
		lifted = append(lifted, rollback.Difference{Before: before, After: after, Changes: changes}.Revived()...)
	}
	if len(lifted) > 0 && !req.GetDryRun() && !req.GetLiftGuards() {
		first := asWarnings(lifted[:1], nil)[0]
		return fmt.Errorf("group %q: %w (%s: %s); its dry run lists all. Revert single revisions instead, or allow that with --lift-guards (API: lift_guards)",
			e.before.ID(), errLiftsGuards, first.GetField(), first.GetMessage())
	}
	e.tx.lifted = asWarnings(firstProblems(lifted, "objects admit requests that they refuse today"), nil)
	e.warnings = append(e.warnings, e.tx.lifted...)
	return nil
}

// hintAtCredentials says how to get past the refusal of a rollback whose earlier objects need an ssl that stays deleted.
func hintAtCredentials(err error) {
	if invalid, ok := errors.AsType[*invalidError](err); ok {
		for i, v := range invalid.violations {
			if v.code == resource.CodeReference {
				invalid.violations[i].hint = "a rollback keeps today's private keys; --with-credentials restores the earlier ones"
			}
		}
	}
}
