package cli

import (
	"context"
	"fmt"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/plan"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// noteChange records a transaction that can be reverted. It prints the command for that at once, because the
// next run does not know the revision.
func (r *groupRelease) noteChange(t *target, resp *musterv1.CommitResponse) {
	revertible := slices.ContainsFunc(resp.GetChanges(), func(c *musterv1.ResourceChange) bool {
		return c.GetResult() != musterv1.ChangeResult_CHANGE_RESULT_UNCHANGED && !state.NeverStaged(c.GetKey().GetKind())
	})
	if !revertible || !r.notesChanges {
		return
	}
	t.App.Say("To undo: %s", t.revertCommand())
	r.mu.Lock()
	defer r.mu.Unlock()
	r.changed = append(r.changed, t)
}

func (t *target) revertCommand() string {
	return fmt.Sprintf("muster revert %s -g %s%s", rev(t.row.Revision), t.Group, t.App.OwnerArgs())
}

// undo reverts the changes of this run, newest first, except those that their rollouts have taken back. It waits for
// data planes only afterwards.
func (r *groupRelease) undo(ctx context.Context) {
	var undone []*target
	for _, t := range slices.Backward(r.changed) {
		if t.result.GetRollout() != 0 && (t.row.Result == resultReverted || t.row.Result == resultAborted) {
			continue
		}
		command, revision := t.revertCommand(), t.row.Revision
		if ctx.Err() != nil { // another run could not undo it
			t.App.Say("Not undone: %s", command)
			t.row.OK, t.row.Result, t.row.Detail, t.row.Try = false, resultInterrupted, "not undone; run "+command, command
			continue
		}
		t.App.Say("Undoing: %s", command)
		req := &musterv1.RevertRequest{Group: t.Group, Revision: revision, Owner: t.App.Owner, Message: "the same change has failed in another group"}
		if t.row.Group == r.failedGroup {
			req.Message = "the change has failed"
		}
		resp, err := t.previewRevert(ctx, req)
		if err == nil && len(req.GetChanges()) == 0 { // only renewed certificates
			continue
		} else if err == nil {
			resp, err = t.revert(ctx, req)
		} else if status.Code(err) == codes.OutOfRange && t.inverse != nil && t.result != nil {
			resp, err = t.commitInverse(ctx, req.GetMessage())
		}
		if err != nil {
			t.fail(context.WithoutCancel(ctx), resultFailed, &cmdline.Failure{Err: fmt.Errorf("%s was not undone: %s", rev(revision), cmdline.Message(err)), Code: cmdline.ExitConflict, Try: command})
			continue
		}
		detail := "reverts " + rev(revision)
		if t.err != nil {
			detail = joinDetails(detail, t.row.Detail)
		}
		t.row.OK, t.row.Result, t.row.Revision, t.row.Detail, t.result = false, resultUndone, resp.GetRevision(), detail, resp
		undone = append(undone, t)
	}
	inParallel(ctx, parallelWaits, undone, func(t *target) {
		if _, err := r.write.follow(ctx, t.client, t.result, 0); err != nil && ctx.Err() == nil {
			t.fail(ctx, resultUndone, err)
		}
	})
}

// inverseOf returns the changes that undo those of a dry run, except for the kinds that a revert leaves alone. It returns nil if the
// dry run does not show an earlier object whole, because it has secrets, or shows it as a rollout stages it.
func (t *target) inverseOf(ctx context.Context, changes []*musterv1.ResourceChange) (inverse []*musterv1.Change) {
	running, err := t.RunningRollout(ctx)
	if err != nil || plan.Stages(running, changes) {
		return nil
	}
	for _, c := range changes {
		switch {
		case !isChange(c) || state.NeverStaged(c.GetKey().GetKind()):
		case c.GetBefore() == nil:
			inverse = append(inverse, &musterv1.Change{Action: &musterv1.Change_Delete{Delete: c.GetKey()}})
		case t.baseline.compared[resource.KeyFromProto(c.GetKey())].GetMaskedDigest() != nil:
			return nil
		default:
			inverse = append(inverse, &musterv1.Change{Action: &musterv1.Change_Put{Put: c.GetBefore()}})
		}
	}
	return inverse
}

// commitInverse undoes the group's transaction without the history. Like a revert, it fails if one of the objects was changed since,
// or has gained dependents.
func (t *target) commitInverse(ctx context.Context, message string) (*musterv1.CommitResponse, error) {
	req := &musterv1.CommitRequest{
		Group: t.Group, Owner: t.App.Owner, Message: message, Rollout: "none", WholePriorities: true, ExpectedRevision: &t.row.Revision,
	}
	written := plan.Versions{}
	for _, c := range t.result.GetChanges() {
		if key := resource.KeyFromProto(c.GetKey()); isDeletion(c) {
			written[key] = nil
		} else if isChange(c) {
			written[key] = &musterv1.StoredResource{Revision: t.row.Revision}
		}
	}
	req.Changes = slices.DeleteFunc(t.inverse, func(c *musterv1.Change) bool {
		_, changed := written[plan.Key(c)] // otherwise somebody else had made the same change
		return !changed
	})
	req.ExpectedObjects = written.Expected()
	return t.API.Commit(ctx, req)
}
