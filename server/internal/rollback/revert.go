package rollback

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/plan"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// RevertError says why a revision cannot be undone by itself.
type RevertError struct {
	Revision uint64
	Reason   string
	// Later has revisions that edited the same objects since, the newest first. It may be incomplete.
	Later []uint64
}

func (e *RevertError) Error() string {
	return fmt.Sprintf("cannot revert revision %d: %s", e.Revision, e.Reason)
}

// Revert returns the command that undoes one revision and nothing later, with warnings of what stays and what comes back. The command
// has no changes if the revision is already undone, and is an abort if the revision started the running rollout. secrets has those
// of the restored objects that the group lacks. The error is a [RevertError], [resource.Problems], or one of package state. A refusal
// because of later changes comes with the refused command.
func Revert(g *state.Group, revision uint64, secrets map[string]string, now time.Time) (*musterv1.CommitCommand, resource.Problems, error) {
	cmd := &musterv1.CommitCommand{Secrets: secrets}
	starts, last := HistoryOf(g).rolloutChain(revision)
	switch {
	case Aborts(g, revision):
		cmd.Rollout = &musterv1.RolloutTransition{Action: musterv1.RolloutAction_ROLLOUT_ACTION_ABORT, Id: last.GetId(), Step: last.GetStep()}
		return cmd, note("rollout %d is still running, so the revert aborts it; changes that it did not stage stay", last.GetId()), nil
	case last != nil && last.GetState() != musterv1.RolloutState_ROLLOUT_STATE_FINISHED:
		return cmd, note("rollout %d did not finish, and ended in revision %d; changes that it did not stage stay", last.GetId(), last.GetEndedRevision()), nil
	}
	r := &reverter{group: g, revision: revision, made: map[resource.Key]state.Change{}}
	if len(starts) > 1 {
		r.warnings = note("rollout %d replaced rollout %d, so both are undone, with any between them", last.GetId(), starts[0])
	}
	if err := r.readHistory(starts); err != nil {
		return nil, nil, err
	}
	if err := r.invert(cmd); err != nil {
		return nil, nil, err
	}
	err := r.check(cmd, now)
	return cmd, r.warnings, err
}

// Aborts reports whether the revert of a revision aborts the group's rollout.
func Aborts(g *state.Group, revision uint64) bool {
	_, last := HistoryOf(g).rolloutChain(revision)
	return last != nil && last == g.Rollout()
}

func note(format string, args ...any) resource.Problems {
	return resource.Problems{{Warning: true, Message: fmt.Sprintf(format, args...)}}
}

// History is a group's history with an index of its rollouts.
type History struct {
	group *state.Group
	// rollouts has the known ones by id, and replacements by the id of the one that they replaced.
	rollouts, replacements map[uint64]*musterv1.Rollout
}

// HistoryOf indexes the kept revisions of a group.
func HistoryOf(g *state.Group) History {
	h := History{g, map[uint64]*musterv1.Rollout{}, map[uint64]*musterv1.Rollout{}}
	for r := range g.EndedRollouts() {
		h.rollouts[r.GetId()] = r
	}
	if r := g.Rollout(); r != nil {
		h.rollouts[r.GetId()] = r
	}
	for _, r := range h.rollouts {
		if r.GetReplaces() != 0 {
			h.replacements[r.GetReplaces()] = r
		}
	}
	return h
}

// rolloutChain returns the ids of a rollout and of those that it replaced or was replaced by, the oldest first, and the
// newest of them. Both are nil if no known rollout has the id.
func (h History) rolloutChain(id uint64) (ids []uint64, last *musterv1.Rollout) {
	last = h.rollouts[id]
	for h.replacements[last.GetId()] != nil {
		last = h.replacements[last.GetId()]
	}
	for id := last.GetId(); id != 0; id = h.rollouts[id].GetReplaces() {
		ids = append(ids, id)
	}
	slices.Reverse(ids)
	return ids, last
}

// reverter builds the result of Revert for a revision whose changes all data planes have got.
type reverter struct {
	group    *state.Group
	revision uint64
	// made has the changes to undo, and earlier is the last revision before them.
	made     map[resource.Key]state.Change
	earlier  uint64
	kept     Kept
	warnings resource.Problems
}

func (r *reverter) refuse(format string, args ...any) *RevertError {
	return &RevertError{Revision: r.revision, Reason: fmt.Sprintf(format, args...)}
}

// readHistory sets the changes to undo. starts are the revisions that started a finished rollout, or nil.
func (r *reverter) readHistory(starts []uint64) error {
	info, _ := r.group.RevisionInfo(r.revision)
	rollout := info.GetRollout().GetRollout()
	if starts == nil && unfinished(rollout) {
		// The history compares an abort with the rejected candidate, which must not come back.
		aborted, _ := HistoryOf(r.group).rolloutChain(rollout.GetId())
		if err := r.merge(aborted...); err != nil {
			return err
		}
		maps.DeleteFunc(r.made, func(_ resource.Key, c state.Change) bool { return !c.Stageable() })
	}
	if starts == nil {
		starts = []uint64{r.revision}
	}
	r.earlier = starts[0] - 1
	if err := r.merge(starts...); err != nil {
		return err
	}
	maps.DeleteFunc(r.made, func(_ resource.Key, c state.Change) bool { return sameContent(c.Before, c.After) })
	switch {
	case len(r.made) > 0:
		return nil
	case info.GetLevel() != 0:
		return r.refuse("it only upgraded the group, and edited no object")
	case rollout != nil:
		return r.refuse("it is only a step or the end of rollout %d, whose changes are those of revision %[1]d", rollout.GetId())
	}
	return r.refuse("it edited no object, and the values of secrets have no history")
}

// merge adds the changes of later revisions.
func (r *reverter) merge(revisions ...uint64) error {
	for _, n := range revisions {
		if n == 0 || n > r.group.Revision() {
			return &state.InvalidError{Field: "revision", Reason: fmt.Sprintf("revision %d does not exist", n)}
		}
		_, kept := r.group.RevisionInfo(n)
		changes, known := r.group.Changes(n-1, n)
		if !kept || !known {
			return &state.TrimmedError{Group: r.group.ID(), Revision: n, Oldest: r.group.Oldest() + 1}
		}
		for _, c := range changes {
			if sameContent(c.Before, c.After) { // a secret was refreshed
				continue
			}
			if first, found := r.made[c.Key]; found {
				c.Before = first.Before
			}
			r.made[c.Key] = c
		}
	}
	return nil
}

// invert adds the changes to a command. Puts come first, so that no cascade deletes a route that only moved to another service.
func (r *reverter) invert(cmd *musterv1.CommitCommand) error {
	staged := map[resource.Key]bool{}
	for _, c := range r.group.Staged() {
		staged[c.Key] = true
	}
	var back []state.Change
	for _, key := range slices.SortedFunc(maps.Keys(r.made), compareKeys) {
		c := r.made[key]
		current, _ := r.group.View().Get(key)
		switch {
		case sameContent(current, c.Before) && !staged[key]:
		case c.Urgent():
			r.stays(key, "a revert leaves out consumers, credentials and renewed certificates")
		case staged[key]:
			return &state.RolloutError{Group: r.group.ID(), Reason: fmt.Sprintf("%s is staged in rollout %d; wait for it or abort it, then revert", key, r.group.Rollout().GetId())}
		case c.Before == nil && hasConsumers(r.group.View(), key):
			r.stays(key, "consumers belong to it")
		default:
			back = append(back, state.Change{Key: key, Before: current, After: c.Before})
		}
	}
	r.kept = KeepReplacements(back)
	if len(r.kept.Warnings) > 0 {
		r.warnings = slices.Concat(r.warnings, r.kept.Warnings, note("a revert keeps today's passwords, private keys and client CAs; %s", Remedy(r.earlier)))
	}
	var deletes []*musterv1.Change
	for _, c := range back {
		switch earlier := r.kept.inPlaceOf(c); {
		case slices.Contains(r.kept.Keys, c.Key):
		case earlier != nil:
			cmd.Changes = append(cmd.Changes, putOf(earlier))
		default:
			deletes = append(deletes, &musterv1.Change{Action: &musterv1.Change_Delete{Delete: c.Key.Proto()}})
		}
	}
	cmd.Changes = append(cmd.Changes, deletes...)
	return nil
}

func (r *reverter) stays(key resource.Key, reason string) {
	r.warnings = append(r.warnings, resource.Problem{Object: key, Warning: true, Message: "is not changed back: " + reason})
}

// check applies the rule of [KeepCertificates] to a command, and refuses it if it would undo something later. That order lets a
// revert which kept a certificate be repeated.
func (r *reverter) check(cmd *musterv1.CommitCommand, now time.Time) error {
	g := r.group
	after, err := state.Preview(g, cmd, "", nil)
	if err != nil { // a later edit explains that better than a reference does
		var touched []state.Change
		for _, c := range cmd.GetChanges() {
			current, _ := g.View().Get(plan.Key(c))
			touched = append(touched, state.Change{Key: plan.Key(c), Before: current})
		}
		if problems, ok := errors.AsType[resource.Problems](err); ok && len(r.kept.Keys) > 0 {
			for i := range problems {
				problems[i].Hint = fmt.Sprintf("a revert keeps today's private keys; muster rollback --to r%d --with-credentials restores the earlier ones", r.earlier)
			}
		}
		return cmp.Or(r.checkEdits(touched), err)
	}
	sides := []Difference{{g.View(), after.Group.View(), after.Changes}}
	if g.Rollout() != nil {
		sides = append(sides, Difference{g.Stable().View(), after.Group.Stable().View(), after.Group.StableChanges(g)})
	}
	objects, kept := KeepCertificates(now, sides...)
	if refused, _ := kept.Warnings(); len(refused) > 0 {
		return refused
	}
	for _, object := range objects {
		others := slices.DeleteFunc(cmd.Changes, func(c *musterv1.Change) bool { return plan.Key(c) == resource.KeyOf(object) })
		cmd.Changes = slices.Insert(others, 0, putOf(object))
	}
	if after, err = state.Preview(g, cmd, "", nil); err != nil {
		return err
	}
	r.warnings = slices.Concat(r.warnings, kept, Difference{g.View(), after.Group.View(), after.Changes}.Revived())
	return r.checkEdits(after.Changes)
}

// checkEdits refuses changes of objects that were edited after the revision, and the deletion of later routes with their service.
func (r *reverter) checkEdits(changes []state.Change) error {
	const shown = 10
	var edits []string
	var edited []resource.Key
	for _, c := range changes {
		switch made, own := r.made[c.Key]; {
		case own && sameContent(made.After, c.Before), !own && c.After != nil:
			continue
		case c.Before == nil:
			edits = append(edits, fmt.Sprintf("%s was deleted", c.Key))
		default:
			edits = append(edits, fmt.Sprintf("%s was written in revision %d by %s", c.Key, c.Before.Revision, c.Before.Author))
		}
		edited = append(edited, c.Key)
	}
	if len(edits) == 0 {
		return nil
	}
	if len(edits) > shown {
		edits, edited = append(edits[:shown], fmt.Sprintf("and %d more", len(edits)-shown)), edited[:shown]
	}
	err := r.refuse("that would undo later changes (%s); revert those first, or apply the objects as they should be", strings.Join(edits, ", "))
	for info := range r.group.Revisions() {
		n := info.GetRevision()
		if n <= r.revision || len(err.Later) == shown {
			break
		}
		if len(r.group.Edits(n)) > 0 && slices.ContainsFunc(edited, func(key resource.Key) bool { return r.group.ChangeOf(n, key) != nil }) {
			err.Later = append(err.Later, n)
		}
	}
	return err
}

// sameContent compares entries, which may be nil, without their times and the values of their secrets.
func sameContent(a, b *state.Entry) bool {
	return state.Change{Before: a, After: b}.Result() == musterv1.ChangeResult_CHANGE_RESULT_UNCHANGED
}

func putOf(r *musterv1.Resource) *musterv1.Change {
	return &musterv1.Change{Action: &musterv1.Change_Put{Put: proto.CloneOf(r)}}
}

// hasConsumers reports whether a key is that of a consumer group with members.
func hasConsumers(v state.View, key resource.Key) bool {
	if key.Kind == musterv1.Kind_KIND_CONSUMER_GROUP {
		for e := range v.All(musterv1.Kind_KIND_CONSUMER) {
			if e.Resource.GetConsumer().GetGroupId() == key.ID {
				return true
			}
		}
	}
	return false
}

func compareKeys(a, b resource.Key) int {
	return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.ID, b.ID))
}
