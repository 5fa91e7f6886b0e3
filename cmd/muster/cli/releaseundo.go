package cli

import (
	"context"
	"fmt"
	"slices"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

// noteChange records a transaction that can be reverted. It prints the command for that at once, because the
// next run does not know the revision.
func (r *release) noteChange(t *target, resp *musterv1.CommitResponse) {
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
func (r *release) undo(ctx context.Context) {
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
