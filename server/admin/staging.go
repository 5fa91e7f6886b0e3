package admin

import (
	"context"
	"fmt"
	"slices"

	"github.com/musterhq/muster/internal/level"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/fleet"
	"github.com/musterhq/muster/server/internal/rollout"
)

// This file has the rollout rules of the write path.

// noRollout is the plan that turns the group's default off.
const noRollout = "none"

// checkRolloutRequest runs at the server that gets a request, because an older leader would ignore the
// fields and change all data planes at once.
func (s *Service) checkRolloutRequest(ctx context.Context, req *musterv1.CommitRequest) error {
	switch plan := req.GetRollout(); {
	case plan == "" || plan == noRollout:
		return nil
	case req.GetNow():
		return &state.InvalidError{Field: "now", Reason: "cannot be combined with a rollout plan"}
	}
	return s.requireServers(ctx, level.Rollouts, "a rollout")
}

// transitionFor returns how a request changes the group's rollout; nil if it does not.
func (s *Service) transitionFor(g *state.Group, req *musterv1.CommitRequest) (_ *musterv1.RolloutTransition, startRefusal, err error) {
	plan, running := req.GetRollout(), g.Rollout()
	switch {
	case req.GetNow() && running != nil:
		return &musterv1.RolloutTransition{Action: musterv1.RolloutAction_ROLLOUT_ACTION_ABORT, Id: running.GetId(), Step: running.GetStep()}, nil, nil
	case req.GetNow() || plan == noRollout:
		return nil, nil, nil
	case plan != "" && req.GetManager() != "":
		return nil, nil, &state.InvalidError{Field: "rollout", Reason: "is not available to controllers, whose endpoint changes must not wait"}
	case plan == "" && running == nil && req.GetManager() == "" && slices.ContainsFunc(req.GetChanges(), stagedByDefault):
		plan = g.Meta().GetRollout()
	}
	if plan == "" {
		return nil, nil, nil
	}
	parsed, err := s.parsePlan("rollout", plan)
	if err != nil {
		return nil, nil, err
	}
	start, startRefusal := s.chooseCohort(g, parsed)
	return start, startRefusal, nil
}

// chooseCohort returns the start of a rollout with its first cohort. If there is no cohort, it returns the
// start together with an error for checkStart.
func (s *Service) chooseCohort(g *state.Group, plan *musterv1.RolloutPlan) (*musterv1.RolloutTransition, error) {
	planes := s.cfg.Fleet.List(g.ID(), fleet.ListOptions{})
	cohort, err := rollout.Start(g.NextRevision(), plan, planes)
	if err != nil {
		err = &state.RolloutError{Group: g.ID(), Reason: err.Error()}
	}
	var connected uint32
	for _, p := range planes {
		if p.GetState() != musterv1.DataPlaneState_DATA_PLANE_STATE_OFFLINE {
			connected++
		}
	}
	return &musterv1.RolloutTransition{Action: musterv1.RolloutAction_ROLLOUT_ACTION_START, Plan: plan, Cohort: cohort, DataPlanes: connected}, err
}

// checkStart refuses a rollout without a cohort, but only if the transaction turns out to stage something.
func (e *evaluation) checkStart() error {
	if e.outcome.Answer.GetRollout() == 0 {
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
	if !found || g.Rollout() != nil || req.GetNow() || req.GetManager() != "" || req.GetRollout() == noRollout {
		return
	}
	if req.GetRollout() != "" || g.Meta().GetRollout() != "" && slices.ContainsFunc(req.GetChanges(), stagedByDefault) {
		s.cfg.Refresh(ctx)
	}
}

// stagedByDefault reports whether a change starts the group's default rollout. Certificates alone do not,
// because their rotation may be urgent.
func stagedByDefault(c *musterv1.Change) bool {
	kind := kindOf(c)
	return !state.NeverStaged(kind) && kind != musterv1.Kind_KIND_SSL
}

func kindOf(c *musterv1.Change) musterv1.Kind {
	if c.GetDelete() != nil {
		return c.GetDelete().GetKind()
	}
	return resource.KeyOf(c.GetPut()).Kind
}

// rolloutWarnings says which changes are staged, or are not, although the caller may expect otherwise.
func rolloutWarnings(before *state.Group, req *musterv1.CommitRequest, after state.Outcome) []*musterv1.Warning {
	warnings := unstagedWarnings(before, req, after)
	if after.Answer.GetRollout() == 0 {
		return warnings
	}
	for _, c := range after.Group.Staged() {
		if retiresCertificate(c) {
			warnings = append(warnings, &musterv1.Warning{
				Message: fmt.Sprintf("%s is staged: its old keys and client CA stay in use outside the cohort, and a revert restores them", c.Key),
				Hint:    "if they are compromised, repeat the change with --now",
			})
		}
	}
	return warnings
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
	return before.GetKey() != after.GetKey() || !slices.Equal(before.GetKeys(), after.GetKeys()) || ca != "" && ca != after.GetClient().GetCa()
}

// unstagedWarnings says which changes reach all data planes at once.
func unstagedWarnings(before *state.Group, req *musterv1.CommitRequest, after state.Outcome) []*musterv1.Warning {
	changed := func(c state.Change) bool { return c.Result() != musterv1.ChangeResult_CHANGE_RESULT_UNCHANGED }
	urgent := slices.ContainsFunc(after.Changes, func(c state.Change) bool { return changed(c) && c.Urgent() })
	switch plan := req.GetRollout(); {
	case plan == noRollout || req.GetNow():
	case urgent && (plan != "" || after.Answer.GetRollout() != 0):
		return []*musterv1.Warning{{Message: "consumers, credentials and renewed certificates are never staged: their changes reach all data planes at once"}}
	case plan == "" && before.Rollout() != nil && before.Meta().GetRollout() != "" && len(after.Changes) > 0 && slices.ContainsFunc(req.GetChanges(), stagedByDefault):
		return []*musterv1.Warning{{
			Message: fmt.Sprintf("rollout %d is running, so this change is not staged and reaches all data planes at once", before.Rollout().GetId()),
			Hint:    "pass --rollout to have it refused instead",
		}}
	}
	return nil
}

// onlyTransition reports whether a command does nothing but change the rollout. Its content was validated
// before, and neither a quota nor a secret manager may prevent an abort.
func onlyTransition(commit *musterv1.CommitCommand) bool {
	return commit.GetRollout() != nil && len(commit.GetChanges()) == 0 && commit.GetRollbackTo() == 0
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
	if err := s.checkRoom(e.before.Stable(), stable.Group); err != nil { // a later abort checks no quota
		return err
	}
	_, problems, err := s.trial(ctx, e, nil, e.before.Stable(), stable)
	if err != nil {
		return err
	}
	for i := range problems {
		problems[i].Message = fmt.Sprintf("on the stable side of rollout %d: %s", after.Rollout().GetId(), problems[i].Message)
	}
	return e.refuse(problems)
}
