package state

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/openid"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

const (
	actionStart   = musterv1.RolloutAction_ROLLOUT_ACTION_START
	actionAdvance = musterv1.RolloutAction_ROLLOUT_ACTION_ADVANCE
	actionExtend  = musterv1.RolloutAction_ROLLOUT_ACTION_EXTEND
	actionPause   = musterv1.RolloutAction_ROLLOUT_ACTION_PAUSE
	actionResume  = musterv1.RolloutAction_ROLLOUT_ACTION_RESUME
	actionApprove = musterv1.RolloutAction_ROLLOUT_ACTION_APPROVE
	actionFinish  = musterv1.RolloutAction_ROLLOUT_ACTION_FINISH
	actionAbort   = musterv1.RolloutAction_ROLLOUT_ACTION_ABORT
	actionRevert  = musterv1.RolloutAction_ROLLOUT_ACTION_REVERT
	actionHold    = musterv1.RolloutAction_ROLLOUT_ACTION_HOLD

	running = musterv1.RolloutState_ROLLOUT_STATE_RUNNING
	paused  = musterv1.RolloutState_ROLLOUT_STATE_PAUSED
)

// staging is a running rollout. The group's view is the candidate side; the stable side has the same
// content except at the staged keys. It is immutable.
type staging struct {
	info   *musterv1.Rollout
	staged map[resource.Key]bool
	stable View
}

// RolloutError says that a transaction conflicts with the group's rollout, or with the lack of one.
type RolloutError struct{ Group, Reason string }

func (e *RolloutError) Error() string { return fmt.Sprintf("group %q: %s", e.Group, e.Reason) }

// RolloutRemedy ends the reason of a RolloutError if the transaction may succeed once the running rollout has ended.
const RolloutRemedy = "wait for it, abort it, or apply the change with --now"

// Rollout returns the running or paused rollout, or nil. It is shared; do not modify it.
func (g *Group) Rollout() *musterv1.Rollout {
	if g.staging == nil {
		return nil
	}
	return g.staging.info
}

// Stable returns the group as data planes outside the cohort get it, without history. Without a rollout
// that is g itself.
func (g *Group) Stable() *Group {
	if g.staging == nil {
		return g
	}
	return &Group{meta: g.meta, view: g.staging.stable, history: history{base: g.staging.stable, baseRev: g.Revision()}}
}

// Candidate returns the group as if its rollout had finished, without the revision that this would take.
func (g *Group) Candidate() *Group {
	if g.staging == nil {
		return g
	}
	return &Group{meta: g.meta, view: g.view, history: g.history, bytes: g.bytes, forms: g.forms}
}

// EndedRollouts yields the ended rollouts of the history with the revisions that ended them, the newest first.
func (g *Group) EndedRollouts() iter.Seq2[*musterv1.Rollout, *musterv1.Revision] {
	return func(yield func(*musterv1.Rollout, *musterv1.Revision) bool) {
		for info := range g.Revisions() {
			if r := cmp.Or(info.GetRollout().GetReplaced(), info.GetRollout().GetRollout()); r.GetEndedRevision() != 0 && !yield(r, info) {
				return
			}
		}
	}
}

// Staged returns the changes that lead from the stable side to the candidate, in key order.
func (g *Group) Staged() []Change {
	var changes []Change
	for _, k := range g.Rollout().GetStaged() {
		key := resource.KeyFromProto(k)
		before, _ := g.staging.stable.Get(key)
		after, _ := g.view.Get(key)
		changes = append(changes, Change{key, before, after})
	}
	return changes
}

// RolloutOwner returns the owner of the first staged object that has one on either side; empty if there is none.
func (g *Group) RolloutOwner() string {
	for _, c := range g.Staged() {
		if name := cmp.Or(c.After.Owner(), c.Before.Owner()); name != "" {
			return name
		}
	}
	return ""
}

// StableChanges returns the changes of the stable side since another state of the group. It costs O(resources).
func (g *Group) StableChanges(since *Group) []Change {
	return slices.Collect(Differences(since.Stable().view, g.Stable().view))
}

// NeverStaged reports whether changes of a kind reach both sides at once, so that a revoked or replaced
// credential stops working everywhere, and no abort brings it back.
func NeverStaged(kind musterv1.Kind) bool {
	return kind == musterv1.Kind_KIND_CONSUMER || kind == musterv1.Kind_KIND_CREDENTIAL
}

// Urgent reports whether a change is of a kind that is never staged, or only renews a certificate.
func (c Change) Urgent() bool {
	if c.Key.Kind != musterv1.Kind_KIND_SSL || c.Before == nil || c.After == nil {
		return NeverStaged(c.Key.Kind)
	}
	before, after := proto.CloneOf(c.Before.Resource.GetSsl()), c.After.Resource.GetSsl()
	before.Cert, before.Key, before.Certs, before.Keys, before.UpdateTime = after.GetCert(), after.GetKey(), after.GetCerts(), after.GetKeys(), after.GetUpdateTime()
	return proto.Equal(before, after)
}

// Stageable reports whether a rollout stages the change. It excludes the urgent ones, and new consumer groups,
// because consumers on both sides may refer to them.
func (c Change) Stageable() bool {
	return c.edited() && !c.Urgent() && (c.Key.Kind != musterv1.Kind_KIND_CONSUMER_GROUP || c.Before != nil)
}

// edited is false for a resource of which only a secret changed.
func (c Change) edited() bool {
	return c.Before == nil || c.After == nil || c.Before.Resource != c.After.Resource
}

// reverts reports whether a command puts the staged keys back. A rollback replaces the whole content instead.
func reverts(cmd *musterv1.CommitCommand) bool {
	action := cmd.GetRollout().GetAction()
	return (action == actionAbort || action == actionRevert) && cmd.GetRollbackTo() == 0
}

// unfinishedAt returns the rollout that ran at a revision, or 0 if there was none or it has finished. The
// history keeps the candidate side, so a rollback to that revision would give it to all data planes.
func (g *Group) unfinishedAt(revision uint64) uint64 {
	if revision == 0 {
		return 0
	}
	if r := g.Rollout(); r != nil && revision >= r.GetId() {
		return r.GetId()
	}
	for r := range g.EndedRollouts() {
		if r.GetId() <= revision && revision < r.GetEndedRevision() && r.GetState() != musterv1.RolloutState_ROLLOUT_STATE_FINISHED {
			return r.GetId()
		}
	}
	return 0
}

// checkTransition refuses a command that does not fit the state of the group's rollout.
func (g *Group) checkTransition(cmd *musterv1.CommitCommand) error {
	t, r := cmd.GetRollout(), g.Rollout()
	refuse := func(format string, args ...any) error { return &RolloutError{g.ID(), fmt.Sprintf(format, args...)} }
	action := t.GetAction()
	switch {
	case cmd.GetLevel() != 0 && (t != nil || (r != nil && cmd.GetUpgradedTo() == 0)):
		return refuse("the level cannot change during a rollout")
	case g.unfinishedAt(cmd.GetRollbackTo()) != 0:
		id := g.unfinishedAt(cmd.GetRollbackTo())
		before := id - 1
		for g.unfinishedAt(before) != 0 { // those that it replaced
			before = g.unfinishedAt(before) - 1
		}
		return refuse("revision %d has the changes of rollout %d, which did not finish; roll back to revision %d, or apply them again", cmd.GetRollbackTo(), id, before)
	case t == nil:
		return nil
	case action < actionStart || action > actionHold || (action == actionHold && !g.view.rules().holdsRollouts()):
		return &InvalidError{"rollout.action", "is missing or unknown"}
	case action != actionAbort && (cmd.GetRollbackTo() != 0 || (action != actionStart && len(cmd.GetChanges()) > 0)):
		return &InvalidError{"rollout.action", "cannot be combined with changes or a rollback"}
	case action == actionStart && len(t.GetPlan().GetSteps()) == 0:
		return &InvalidError{"rollout.plan", "has no steps"}
	case action == actionStart:
		return nil
	case r == nil:
		return refuse("no rollout is running")
	case t.GetId() != r.GetId() || t.GetStep() != r.GetStep():
		return refuse("rollout %d is at step %d, not rollout %d at step %d", r.GetId(), r.GetStep()+1, t.GetId(), t.GetStep()+1)
	}
	passes := action == actionAdvance || action == actionFinish
	switch {
	case passes && r.GetState() == paused:
		return refuse("rollout %d is paused", r.GetId())
	case passes && awaitsApproval(r):
		return refuse("step %d of rollout %d is not approved", r.GetStep()+1, r.GetId())
	case action == actionAdvance && int(r.GetStep())+1 == len(r.GetPlan().GetSteps()):
		return refuse("rollout %d is at its last step", r.GetId())
	}
	return nil
}

// withStable adds the changes that put the staged keys back, except where the given ones or overrides take precedence. The
// secrets come from the stable side, so an abort needs no secret manager.
func (g *Group) withStable(changes []*musterv1.Change, overrides []*musterv1.Resource, secrets map[string]string) ([]*musterv1.Change, map[string]string) {
	put, deleted := map[resource.Key]bool{}, map[resource.Key]bool{}
	for _, c := range changes {
		if c.GetDelete() != nil {
			deleted[resource.KeyFromProto(c.GetDelete())] = true
		} else {
			put[resource.KeyOf(c.GetPut())] = true
		}
	}
	var back []Change
	for _, r := range overrides {
		if key := resource.KeyOf(r); !put[key] && !deleted[key] {
			put[key], back = true, append(back, Change{Key: key, After: &Entry{Resource: r}})
		}
	}
	for _, c := range g.Staged() {
		if c.Before != nil {
			if _, parent := parentOf(c.Before); deleted[parent] && parent.ID != "" {
				c.Before = nil // it goes with its service
			}
		}
		if !put[c.Key] && !deleted[c.Key] && c.Before != c.After {
			back = append(back, Change{c.Key, c.After, c.Before})
		}
	}
	puts, deletes, needed := g.staging.stable.redoing(back, secrets)
	// The given deletions may be of objects that only the stable side has: those stay deleted.
	changes = slices.DeleteFunc(slices.Clone(changes), func(c *musterv1.Change) bool {
		key := resource.KeyFromProto(c.GetDelete())
		_, exists := g.view.Get(key)
		return g.staging.staged[key] && !exists
	})
	isPut := func(c *musterv1.Change) bool { return c.GetPut() != nil }
	givenDeletes := slices.DeleteFunc(slices.Clone(changes), isPut)
	givenPuts := slices.DeleteFunc(changes, func(c *musterv1.Change) bool { return !isPut(c) })
	return slices.Concat(givenPuts, puts, givenDeletes, deletes), needed
}

// deletedFromStable returns the deletions among some changes of objects that only the stable side has.
func (g *Group) deletedFromStable(changes []*musterv1.Change) (deleted []Change) {
	for _, c := range changes {
		key := resource.KeyFromProto(c.GetDelete())
		if _, exists := g.view.Get(key); g.staging.staged[key] && !exists {
			before, _ := g.staging.stable.Get(key)
			deleted = append(deleted, Change{key, before, nil})
		}
	}
	return deleted
}

// redoing returns the commands that make changes in another view, and the given secrets with those of v
// that the puts need. Puts must come first, so that no cascade deletes a route that only moved.
func (v View) redoing(changes []Change, secrets map[string]string) (puts, deletes []*musterv1.Change, needed map[string]string) {
	needed = map[string]string{}
	for _, c := range changes {
		if c.After == nil {
			deletes = append(deletes, &musterv1.Change{Action: &musterv1.Change_Delete{Delete: c.Key.Proto()}})
			continue
		}
		puts = append(puts, &musterv1.Change{Action: &musterv1.Change_Put{Put: proto.CloneOf(c.After.Resource)}})
		for _, ref := range append(resource.SecretRefs(c.After.Resource), openid.DocumentURL(c.After.Resource)) {
			if secret, known := v.storedSecret(ref); known {
				needed[ref] = secret
			}
		}
	}
	maps.Copy(needed, secrets)
	return puts, deletes, needed
}
