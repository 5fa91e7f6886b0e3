package cli

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/internal/apply"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func rollbackCommand(a *app) *cobra.Command {
	var to string
	var yes bool
	var w writeFlags
	cmd := &cobra.Command{
		Use:   "rollback --to rN",
		Short: "Restore the content of an earlier revision, as a new revision",
		Long: `Restore the group's content at an earlier revision, as a new revision: the history is never
rewritten. The command shows the changes and asks for confirmation.`,
		Example: `  muster rollback --to r41 -g edge
  muster rollback --to r41 --dry-run
  muster rollback --to r41 --yes -m "r42 broke checkout" --wait`,
		Args: noArgs,
	}
	cmd.Flags().StringVar(&to, "to", "", "the revision to restore")
	_ = cmd.RegisterFlagCompletionFunc("to", completeRevisions(a))
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask for confirmation")
	w.add(cmd)
	a.groupFlag(cmd)
	a.outputFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		ctx := cmd.Context()
		if to == "" {
			return &usageError{err: fmt.Errorf("--to is missing"), try: "muster history, then muster rollback --to rN"}
		}
		n, err := parseRev(to)
		if err != nil {
			return err
		}
		c, err := connect(a)
		if err != nil {
			return err
		}
		defer c.close()
		seen, err := c.revisionOf(ctx)
		if err != nil {
			return err
		}
		expected, err := w.base(seen)
		if err != nil {
			return err
		}
		req := &musterv1.RollbackRequest{Group: c.group, ToRevision: n, ExpectedRevision: expected, DryRun: true, Message: w.message}
		preview, err := c.Rollback(ctx, req)
		if err != nil {
			return c.conflict(ctx, c.noRevision(err), expected)
		}
		called := apply.Names{}.LearnChanges(preview.GetChanges())
		if w.dryRun {
			return printChanges(a, c.group, rolledBack(preview), called, true)
		}
		running, err := c.RunningRollout(ctx)
		if err != nil {
			return err
		}
		// The preview compares with the candidate, which most data planes may not have.
		if running == nil && different(nil, preview.GetChanges()) == nil {
			a.say("Group %s already has the content of %s.", c.group, rev(n))
			return printChanges(a, c.group, rolledBack(preview), called, false)
		}
		if !yes {
			t := &table{colour: a.env.colour()}
			printDiff(t, preview.GetChanges())
			if err := t.flush(a.env.Stderr); err != nil {
				return err
			}
		}
		action := fmt.Sprintf("roll group %s back to %s (%s)", c.group, rev(n), summary(preview.GetChanges()))
		if running != nil {
			action = fmt.Sprintf("abort rollout %d and %s", running.GetId(), action)
		}
		if err := a.confirm(yes, action, c.group, fmt.Sprintf("muster rollback --to %s -g %s", rev(n), shellQuote(c.group))); err != nil {
			return err
		}
		req.DryRun = false
		resp, err := c.Rollback(ctx, req)
		if err != nil {
			return c.conflict(ctx, c.noRevision(err), expected)
		}
		if err := printChanges(a, c.group, rolledBack(resp), called, false); err != nil {
			return err
		}
		return w.waitFor(ctx, c, rolledBack(resp))
	}
	return cmd
}

// rolledBack converts the answer to a rollback into that to a commit.
func rolledBack(r *musterv1.RollbackResponse) *musterv1.CommitResponse {
	return &musterv1.CommitResponse{Revision: r.GetRevision(), Epoch: r.GetEpoch(), Changes: r.GetChanges()}
}
