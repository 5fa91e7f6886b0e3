package state

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// stage sets what a finished transaction makes of the group's rollout.
func (t *transaction) stage(g *Group, cmd *musterv1.CommitCommand, at *timestamppb.Timestamp) error {
	t.staging = g.staging
	switch action := cmd.GetRollout().GetAction(); {
	case action == actionStart:
		if err := t.start(g, cmd, at); err != nil {
			return err
		}
	case action != 0:
		t.transition(action, cmd, at)
	case cmd.GetRollbackTo() != 0:
		t.transition(actionAbort, cmd, at)
	}
	if t.staging == nil {
		return nil
	}
	return t.mirror(g, secretsOf(cmd))
}

// start begins a rollout, unless the transaction has nothing to stage. If the transition names the running rollout
// and the transaction changes one of its objects, the new rollout takes over what still differs between the sides.
func (t *transaction) start(g *Group, cmd *musterv1.CommitCommand, at *timestamppb.Timestamp) error {
	start, old := cmd.GetRollout(), g.staging
	s := &staging{staged: map[resource.Key]bool{}, stable: g.view, info: &musterv1.Rollout{
		Id: t.stamp.revision, Epoch: g.Epoch(), State: running, Plan: start.GetPlan(), Author: t.stamp.author, StartedAt: at, Message: cmd.GetMessage(),
		DataPlanes: start.GetDataPlanes(), Grace: start.GetPlan().GetDeadline(),
	}}
	namesRunning := old != nil && start.GetId() == old.info.GetId()
	replaces := false
	for _, c := range t.differ {
		if c.Stageable() {
			s.staged[c.Key] = true
		}
		if namesRunning && old.staged[c.Key] && c.edited() {
			replaces = true
		}
	}
	for _, key := range start.GetUrgent() {
		delete(s.staged, resource.KeyFromProto(key))
	}
	var replaced *musterv1.Rollout
	switch {
	case replaces:
		s.takeOver(old, t.view)
		reason := fmt.Sprintf("replaced by rollout %d", t.stamp.revision)
		if len(s.staged) == 0 {
			reason = "the staged objects were changed back by " + t.stamp.author
		}
		t.transition(actionAbort, &musterv1.CommitCommand{Message: reason}, at)
		replaced = t.event.GetRollout()
	case old != nil && len(s.staged) > 0:
		return &RolloutError{g.ID(), fmt.Sprintf("rollout %d is still running; %s", g.Rollout().GetId(), RolloutRemedy)}
	}
	if len(s.staged) == 0 {
		return nil
	}
	for _, key := range slices.SortedFunc(maps.Keys(s.staged), compareKeys) {
		s.info.Staged = append(s.info.Staged, key.Proto())
	}
	t.staging, s.info.Replaces = s, replaced.GetId()
	t.transition(actionStart, cmd, at)
	t.event.Replaced = replaced
	return nil
}

// takeOver gives s the stable side of the rollout that it replaces, and the staged keys at which the candidate still
// differs. At the others the stable side gets the candidate's entries, as it would from a snapshot.
func (s *staging) takeOver(old *staging, candidate View) {
	stable := old.stable.txn()
	for key := range old.staged {
		before, _ := old.stable.Get(key)
		after, _ := candidate.Get(key)
		if before != after && (before == nil || after == nil || !equalContent(before.Resource, after.Resource)) {
			s.staged[key] = true
			continue
		}
		delete(s.staged, key)
		if after != nil {
			stable.set(stable.withSecrets(&Entry{Key: key, Resource: after.Resource, Revision: after.Revision, Author: after.Author, Created: after.Created}))
		}
	}
	s.stable = stable.commit()
}

// started returns the id of the rollout that the transaction starts, or 0.
func (t *transaction) started() uint64 {
	if t.event.GetAction() != actionStart {
		return 0
	}
	return t.stamp.revision
}

// transition changes or ends the rollout. A repeated pause, resume, hold or approval changes nothing.
func (t *transaction) transition(action musterv1.RolloutAction, cmd *musterv1.CommitCommand, at *timestamppb.Timestamp) {
	was, given := t.staging.info, cmd.GetRollout()
	r := proto.CloneOf(was)
	if action <= actionExtend {
		r.StepRevision = t.stamp.revision
		r.Cohort = slices.Compact(slices.Sorted(slices.Values(append(r.Cohort, given.GetCohort()...))))
		r.Members, r.Baseline = cmp.Or(given.GetMembers(), r.GetMembers()), cmp.Or(given.GetBaseline(), r.GetBaseline())
	}
	// The first step begins when its baseline has been counted.
	begins := action == actionExtend && was.GetMembers() != nil && len(was.GetCohort()) == 0
	switch action {
	case actionStart, actionExtend:
		if action == actionStart || begins {
			r.StepStartedAt = at
		}
	case actionAdvance:
		r.Step, r.StepStartedAt, r.Approved, r.Held = r.GetStep()+1, at, false, ""
	case actionPause:
		r.State = paused
	case actionResume:
		if r.GetState() == paused {
			r.State, r.StepStartedAt = running, at
		}
	case actionHold:
		r.Held = cmp.Or(r.GetHeld(), cmd.GetMessage())
	case actionApprove:
		r.Approved = true
	case actionFinish:
		r.State = musterv1.RolloutState_ROLLOUT_STATE_FINISHED
	case actionAbort:
		r.State = musterv1.RolloutState_ROLLOUT_STATE_ABORTED
	case actionRevert:
		r.State = musterv1.RolloutState_ROLLOUT_STATE_REVERTED
	}
	if given.GetIdle() && (action == actionAdvance || action == actionFinish) {
		r.IdleSteps++
	}
	if proto.Equal(r, was) {
		return
	}
	if r.GetGrace() != nil && (action != actionExtend || begins) {
		setDeadline(r, action == actionAdvance || action == actionPause, at)
	}
	if r.GetState() != running && r.GetState() != paused {
		r.EndedRevision, r.Reason, t.staging = t.stamp.revision, cmp.Or(cmd.GetMessage(), "requested by "+t.stamp.author), nil
	} else {
		t.staging = &staging{r, t.staging.staged, t.staging.stable}
	}
	brief := proto.CloneOf(r)
	brief.Cohort, brief.Staged, brief.Members, brief.Baseline = nil, nil, nil, nil
	t.event = &musterv1.RolloutEvent{Action: action, Rollout: brief, CohortSize: uint32(len(r.GetCohort()))}
}

// awaitsApproval reports whether the current step cannot pass until somebody approves it.
func awaitsApproval(r *musterv1.Rollout) bool {
	return !r.GetApproved() && (r.GetPlan().GetSteps()[r.GetStep()].GetApprove() || r.GetHeld() != "")
}

// setDeadline starts or stops the clock of a rollout after a transition. With charge, the time by which the step has
// outlasted its hold is taken from the grace; otherwise the step was waiting for what has now come.
func setDeadline(r *musterv1.Rollout, charge bool, at *timestamppb.Timestamp) {
	grace := r.GetGrace().AsDuration()
	if charge && r.GetDeadline() != nil {
		grace = max(0, min(grace, r.GetDeadline().AsTime().Sub(at.AsTime())))
	}
	r.Grace, r.Deadline = durationpb.New(grace), nil
	if r.GetState() == running && !awaitsApproval(r) {
		r.Deadline = timestamppb.New(at.AsTime().Add(r.GetPlan().GetSteps()[r.GetStep()].GetHold().AsDuration() + grace))
	}
}

func (v View) has(key resource.Key) bool {
	_, found := v.Get(key)
	return found
}

// mirror repeats the transaction's other changes, and its secrets, on the stable side. It refuses a
// transaction that changes a staged object on either side.
func (t *transaction) mirror(g *Group, secrets map[string]string) error {
	s := t.staging
	refuse := func(what string) error {
		return &RolloutError{g.ID(), fmt.Sprintf("%s rollout %d; %s", what, s.info.GetId(), RolloutRemedy)}
	}
	var both []Change
	for _, c := range t.differ {
		switch {
		case !c.edited():
		case !s.staged[c.Key] && c.After == nil && !s.stable.has(c.Key): // only a replaced rollout had it
		case !s.staged[c.Key]:
			both = append(both, c)
		case t.started() == 0:
			return refuse(named(c.Key) + " is staged in")
		}
	}
	puts, deletes, needed := t.view.redoing(both, secrets)
	stable := newTransaction(s.stable, t.stamp)
	stable.edit.level = t.view.level
	if err := stable.run(g.ID(), append(puts, deletes...), needed); err != nil {
		return refuse(fmt.Sprintf("%v on the stable side of", err))
	}
	for _, c := range stable.differ {
		if c.edited() && s.staged[c.Key] {
			return refuse(named(c.Key) + " would be deleted with its service, but is staged in")
		}
	}
	if len(stable.differ) > 0 || stable.view.level != s.stable.level {
		t.staging = &staging{s.info, s.staged, stable.view}
	}
	return nil
}
