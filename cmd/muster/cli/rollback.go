package cli

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/cmd/muster/internal/apply"
	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/failover"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func rollbackCommand(a *cmdline.App) *cobra.Command {
	var to string
	var yes bool
	var w writeFlags
	cmd := &cobra.Command{
		Use:   "rollback --to rN",
		Short: "Restore the content of an earlier revision, as a new revision",
		Long: `Restore the group's content at an earlier revision, as a new revision: the history is never
rewritten. The command shows the changes and asks for confirmation.

It warns of each consumer, credential and certificate that comes back. A valid certificate
stays if the earlier one has expired.`,
		Example: `  muster rollback --to r41 -g edge
  muster rollback --to r41 --dry-run
  muster rollback --to r41 --yes -m "r42 broke checkout" --wait`,
		Args: cmdline.NoArgs,
	}
	cmd.Flags().StringVar(&to, "to", "", "the revision to restore")
	_ = cmd.RegisterFlagCompletionFunc("to", completeRevisions(a))
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask for confirmation")
	w.add(cmd)
	a.OwnerFlag(cmd, "also roll back the objects of this owner")
	a.GroupFlag(cmd)
	a.OutputFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		ctx := cmd.Context()
		if to == "" {
			return &cmdline.UsageError{Err: fmt.Errorf("--to is missing"), Try: "muster history, then muster rollback --to rN"}
		}
		n, err := parseRev(to)
		if err != nil {
			return err
		}
		if n == 0 {
			return &cmdline.UsageError{
				Err: errors.New("r0 is the empty group before its first change, and a rollback does not empty a group"),
				Try: "muster history for the revisions; to delete all objects, muster sync a file with only `services: []`",
			}
		}
		c, err := connect(a)
		if err != nil {
			return err
		}
		defer c.Close()
		req := &musterv1.RollbackRequest{Group: c.Group, ToRevision: n, DryRun: true, Message: w.message, Owner: a.Owner}
		seen, err := c.revisionOf(ctx)
		if err != nil {
			return err
		}
		if req.ExpectedRevision, err = w.base(seen); err != nil {
			return err
		}
		preview, err := c.rollback(ctx, req, &w)
		if err != nil {
			return err
		}
		called := display.Changes(preview.GetChanges())
		c.warn(ctx, &apply.Source{}, rolledBack(preview), nil)
		if w.dryRun {
			return printChanges(a, c.Group, rolledBack(preview), called, true)
		}
		running, err := c.RunningRollout(ctx)
		if err != nil {
			return err
		}
		// The preview compares with the candidate, which most data planes may not have.
		if running == nil && different(nil, preview.GetChanges()) == nil {
			except := ""
			if len(preview.GetWarnings()) > 0 {
				except = ", except for what it keeps"
			}
			a.Say("Group %s already has the content of %s%s.", c.Group, rev(n), except)
			return printChanges(a, c.Group, rolledBack(preview), called, false)
		}
		if !yes {
			t := &cmdline.Table{Colour: a.Env.Colour()}
			printDiff(t, preview.GetChanges(), c.namer(ctx, c.Group))
			if err := t.Flush(a.Env.Stderr); err != nil {
				return err
			}
		}
		action := fmt.Sprintf("roll group %s back to %s (%s)", c.Group, rev(n), summary(preview.GetChanges()))
		if running != nil {
			action = fmt.Sprintf("abort rollout %d and %s", running.GetId(), action)
		}
		if err := a.Confirm(yes, action, c.Group, fmt.Sprintf("muster rollback --to %s -g %s%s", rev(n), cmdline.ShellQuote(c.Group), a.OwnerArgs())); err != nil {
			return err
		}
		req.DryRun = false
		resp, err := c.rollback(ctx, req, &w)
		if err != nil {
			return err
		}
		if err := printChanges(a, c.Group, rolledBack(resp), called, false); err != nil {
			return err
		}
		return w.waitFor(ctx, c, rolledBack(resp))
	}
	return cmd
}

// rollback sends a request. Unless the user has named its expected revision, it advances that past revisions of secrets alone.
func (c *client) rollback(ctx context.Context, req *musterv1.RollbackRequest, w *writeFlags) (*musterv1.RollbackResponse, error) {
	for n := 1; ; n++ {
		resp, err := c.Rollback(ctx, req)
		if status.Code(err) == codes.Aborted && w.expected == "" && n < maxConflicts {
			if current, only := failover.OnlySecretsSince(ctx, c.Servers, c.Group, req.GetExpectedRevision()); only {
				req.ExpectedRevision = &current
				continue
			}
		}
		return resp, c.conflict(ctx, c.noRevision(err), req.ExpectedRevision)
	}
}

// rolledBack converts the answer to a rollback into that to a commit.
func rolledBack(r *musterv1.RollbackResponse) *musterv1.CommitResponse {
	return &musterv1.CommitResponse{Revision: r.GetRevision(), Epoch: r.GetEpoch(), Changes: r.GetChanges(), Warnings: r.GetWarnings()}
}
