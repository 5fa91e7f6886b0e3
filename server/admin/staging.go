package admin

import (
	"context"
	"fmt"
	"slices"

	"github.com/musterhq/muster/internal/plan"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/fleet"
	"github.com/musterhq/muster/server/internal/rollout"
)

// This file has the rollout rules of the write path.

// noRollout is the plan that turns the group's default off.
const noRollout = "none"

// comparesOnly reports whether a request, which may be nil, asks for a difference regardless of rollouts.
func comparesOnly(req *musterv1.CommitRequest) bool {
	return req.GetCompareOnly() && req.GetDryRun() && !req.GetNow()
}

// stage completes the draft of a request by an author with what it does to the group's rollout.
func (s *Service) stage(d *draft, g *state.Group, req *musterv1.CommitRequest, by string) error {
	plan, running := req.GetRollout(), g.Rollout()
	switch {
	case req.GetUrgentOnly() && req.GetNow():
		return &state.InvalidError{Field: "urgent_only", Reason: "cannot be combined with now"}
	case req.GetUrgentOnly():
		d.commit.Changes, d.warnings = divide(g, req, d.commit.GetChanges()).urgentPart(), nil
		return nil
	case req.GetNow() && running != nil:
		d.commit.Rollout = &musterv1.RolloutTransition{Action: musterv1.RolloutAction_ROLLOUT_ACTION_ABORT, Id: running.GetId(), Step: running.GetStep()}
		return nil
	case req.GetNow() || plan == noRollout:
		return nil
	case plan != "" && req.GetManager() != "":
		return &state.InvalidError{Field: "rollout", Reason: "is not available to controllers, whose endpoint changes must not wait"}
	case req.GetManager() != "":
		return nil
	case running != nil:
		return s.stageDuringRollout(d, g, req, by)
	case plan == "" && slices.ContainsFunc(req.GetChanges(), stagedByDefault):
		plan = g.Meta().GetRollout()
	}
	if plan == "" {
		return nil
	}
	if err := s.startFor(d, g, plan, req); err != nil {
		return err
	}
	switch {
	case comparesOnly(req):
		d.startRefusal = nil
	case d.startRefusal != nil && req.GetRollout() == "" && g.View().Len() == 0: // there is no traffic to protect yet
		d.commit.Rollout, d.startRefusal = nil, nil
	case slices.ContainsFunc(req.GetChanges(), func(c *musterv1.Change) bool { return state.NeverStaged(kindOf(c)) }):
		return divide(g, req, d.commit.GetChanges()).checkMigrations()
	}
	return nil
}

// startFor is start with the options of a request, which apply to any plan.
func (s *Service) startFor(d *draft, g *state.Group, text string, req *musterv1.CommitRequest) error {
	err := s.start(d, g, text)
	if err == nil {
		d.commit.Rollout.Plan.PassIdle = req.GetPassIdle()
	}
	return err
}

// start adds the start of a rollout with its first cohort to a draft. If there is no cohort, it also adds an error
// for checkStart.
func (s *Service) start(d *draft, g *state.Group, text string) error {
	plan, err := s.parsePlan("rollout", text)
	if err != nil {
		return err
	}
	planes := s.cfg.Fleet.List(g.ID(), fleet.ListOptions{})
	t := &musterv1.RolloutTransition{Action: musterv1.RolloutAction_ROLLOUT_ACTION_START, Plan: plan}
	if t.Cohort, err = rollout.Start(g.NextRevision(), plan, planes); err != nil {
		d.startRefusal = &state.RolloutError{Group: g.ID(), Reason: err.Error()}
	}
	for _, p := range planes {
		if p.GetState() != musterv1.DataPlaneState_DATA_PLANE_STATE_OFFLINE {
			t.DataPlanes++
		}
	}
	rollout.SetDeadline(plan)
	rollout.CountApart(g.NextRevision(), t, planes)
	d.commit.Rollout = t
	return nil
}

// checkStart refuses a rollout without a cohort, but only if the transaction turns out to stage something.
func (e *evaluation) checkStart() error {
	if e.outcome.Answer.GetRollout() == 0 || e.startRefusal == nil {
		return nil
	}
	return e.startRefusal
}

// changeRolloutOf returns the transaction of an operator's transition.
func changeRolloutOf(req *musterv1.ChangeRolloutRequest) (*transaction, error) {
	switch req.GetAction() {
	case musterv1.RolloutAction_ROLLOUT_ACTION_PAUSE, musterv1.RolloutAction_ROLLOUT_ACTION_RESUME,
		musterv1.RolloutAction_ROLLOUT_ACTION_APPROVE, musterv1.RolloutAction_ROLLOUT_ACTION_ABORT:
	default:
		return nil, &state.InvalidError{Field: "action", Reason: "must be PAUSE, RESUME, APPROVE or ABORT"}
	}
	return &transaction{
		group: req.GetGroup(), requestID: req.GetRequestId(),
		// Pausing and resuming in turn would otherwise make revisions without limit.
		counted: req.GetAction() != musterv1.RolloutAction_ROLLOUT_ACTION_RESUME,
		forward: &musterv1.WriteRequest{Write: &musterv1.WriteRequest_ChangeRollout{ChangeRollout: req}},
		command: func(g *state.Group) (draft, error) {
			t := &musterv1.RolloutTransition{Action: req.GetAction(), Id: g.Rollout().GetId(), Step: g.Rollout().GetStep()}
			if req.GetId() != 0 {
				t.Id = req.GetId()
			}
			if req.Step != nil {
				t.Step = req.GetStep()
			}
			return draft{commit: &musterv1.CommitCommand{Message: req.GetMessage(), Rollout: t}}, nil
		},
	}, nil
}

// refreshForCohort fetches the other servers' data planes if a transaction may start a rollout, so that
// newly connected data planes can be in its cohort. Other writes do not wait for a refresh.
func (s *Service) refreshForCohort(ctx context.Context, tx *transaction) {
	req := tx.forward.GetCommit()
	g, found := s.cfg.Store.State().Group(tx.group)
	if !found || req.GetNow() || req.GetManager() != "" || req.GetRollout() == noRollout || req.GetUrgentOnly() || comparesOnly(req) {
		return
	}
	if g.Rollout() != nil { // only a replacement has a new cohort
		staged := stagedKeys(g)
		if !slices.ContainsFunc(req.GetChanges(), func(c *musterv1.Change) bool { return staged[plan.Key(c)] }) {
			return
		}
	}
	if req.GetRollout() != "" || (g.Meta().GetRollout() != "" && slices.ContainsFunc(req.GetChanges(), stagedByDefault)) {
		s.cfg.Refresh(ctx)
	}
}

// stagedByDefault reports whether a change starts the group's default rollout. Certificates alone do not,
// because their rotation may be urgent.
func stagedByDefault(c *musterv1.Change) bool {
	kind := kindOf(c)
	return !state.NeverStaged(kind) && kind != musterv1.Kind_KIND_SSL
}

func kindOf(c *musterv1.Change) musterv1.Kind { return plan.Key(c).Kind }

// rolloutWarnings says which changes are staged, or are not, although the caller may expect otherwise.
func rolloutWarnings(before *state.Group, req *musterv1.CommitRequest, after state.Outcome) []*musterv1.Warning {
	warnings := unstagedWarnings(before, req, after)
	if after.Answer.GetRollout() == 0 {
		return warnings
	}
	for _, c := range after.Group.Staged() {
		if retiresCertificate(c) {
			warnings = append(warnings, &musterv1.Warning{
				Message: fmt.Sprintf("%s is staged: its old keys and client CA stay in use outside the cohort, and a revert gives the new ones to all data planes", c.Key),
				Hint:    "if the old ones are compromised, repeat the change with --now",
			})
		} else if replacesSecret(c) && len(warnings) < maxViolations {
			warnings = append(warnings, &musterv1.Warning{
				Message: fmt.Sprintf("%s is staged: its old secrets stay in use outside the cohort, and a revert restores them unless they are passwords of guards or private keys", c.Key),
				Hint:    "if they are compromised, repeat the change with --now",
			})
		}
	}
	return warnings
}

// replacesSecret reports whether a change gives a secret in an object another value.
func replacesSecret(c state.Change) bool {
	return c.Before != nil && c.After != nil && resource.MaskedDigest(c.Before.Resource) != nil &&
		slices.ContainsFunc(resource.DiffFields(c.Before.Resource, c.After.Resource), func(f resource.FieldDiff) bool { return f.Before == f.After })
}

// retiresCertificate reports whether a change deletes an ssl, or replaces its private keys or its client CA.
func retiresCertificate(c state.Change) bool {
	if c.Key.Kind != musterv1.Kind_KIND_SSL || c.Before == nil {
		return false
	}
	if c.After == nil {
		return true
	}
	before, after := c.Before.Resource.GetSsl(), c.After.Resource.GetSsl()
	ca := before.GetClient().GetCa()
	return before.GetKey() != after.GetKey() || !slices.Equal(before.GetKeys(), after.GetKeys()) || (ca != "" && ca != after.GetClient().GetCa())
}

// unstagedWarnings says which changes reach all data planes at once.
func unstagedWarnings(before *state.Group, req *musterv1.CommitRequest, after state.Outcome) []*musterv1.Warning {
	changed := func(c state.Change) bool { return c.Result() != musterv1.ChangeResult_CHANGE_RESULT_UNCHANGED }
	staged, wasStaged := stagedKeys(after.Group), stagedKeys(before)
	urgent := slices.ContainsFunc(after.Changes, func(c state.Change) bool { return changed(c) && c.Urgent() && !staged[c.Key] })
	ssl := slices.IndexFunc(after.Changes, func(c state.Change) bool {
		return c.Key.Kind == musterv1.Kind_KIND_SSL && c.Before != nil && c.Stageable() && !staged[c.Key] && !wasStaged[c.Key]
	})
	switch plan := req.GetRollout(); {
	case plan == noRollout || req.GetNow() || req.GetUrgentOnly():
	case urgent && (plan != "" || after.Answer.GetRollout() != 0):
		return []*musterv1.Warning{{Message: "consumers, credentials and renewed certificates are never staged: their changes reach all data planes at once"}}
	case ssl >= 0 && before.Meta().GetRollout() != "" && req.GetManager() == "":
		return []*musterv1.Warning{{
			Message: fmt.Sprintf("the group's plan does not cover certificates alone, so the change of %s reaches all data planes at once", after.Changes[ssl].Key),
			Hint:    "pass --rollout to stage it",
		}}
	}
	return nil
}

// onlyTransition reports whether a draft does nothing but change the rollout. Its content was validated
// before, and neither a quota nor a secret manager may prevent an abort.
func (d *draft) onlyTransition() bool {
	return d.commit.GetRollout() != nil && len(d.commit.GetChanges()) == len(d.staysDeleted) && d.commit.GetRollbackTo() == 0
}

// aborts reports whether a command aborts the rollout.
func aborts(commit *musterv1.CommitCommand) bool {
	return commit.GetRollout().GetAction() == musterv1.RolloutAction_ROLLOUT_ACTION_ABORT
}

// checkAbort validates the changes that come with an abort, as changes of the stable side. The restored objects
// are not validated: most data planes serve them already, and they must not block an emergency fix.
func (s *Service) checkAbort(ctx context.Context, e *evaluation) error {
	staged := map[resource.Key]bool{}
	for _, c := range e.before.Staged() {
		staged[c.Key] = true
	}
	own := e.outcome
	own.Changes = slices.DeleteFunc(own.Group.StableChanges(e.before), func(c state.Change) bool {
		return staged[c.Key] && c.Result() == musterv1.ChangeResult_CHANGE_RESULT_UNCHANGED
	})
	// The compilation is of no use, because it lacks the restored objects' new entries.
	_, err := s.checkChanges(ctx, e, nil, e.before.Stable(), own)
	return err
}

// checkStable validates what a transaction does to the stable side of a rollout.
func (s *Service) checkStable(ctx context.Context, e *evaluation) error {
	after := e.outcome.Group
	if after.Rollout() == nil {
		return nil
	}
	stable := state.Outcome{Group: after.Stable(), Changes: after.StableChanges(e.before)}
	if len(stable.Changes) == 0 {
		return nil
	}
	if err := s.checkRoom(e.before.Stable(), stable.Group); err != nil && !e.tx.enforces() { // a later abort checks no quota
		return err
	}
	compiled, problems, err := s.trial(ctx, e, nil, e.before.Stable(), stable)
	if err != nil {
		return err
	}
	if err := s.checkCatchAll(ctx, after.ID(), compiled); err != nil {
		return err
	}
	if len(problems) == 0 {
		problems = splitsToStaged(stable.Group.View(), after.View(), stable.Changes)
	}
	for i := range problems {
		problems[i].Message = fmt.Sprintf("on the stable side of rollout %d: %s", after.Rollout().GetId(), problems[i].Message)
	}
	return e.refuse(problems)
}
