package cli

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/internal/apply"
	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/plan"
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
stays if the earlier one has expired. Objects with an owner stay unless --owner names it; the
command lists them, with the commands that undo their changes.`,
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
		r := &rollback{write: &w, to: n, yes: yes}
		return w.retrying(ctx, c, func() error { return r.attempt(ctx, c) })
	}
	return cmd
}

// rollback is one run of the command.
type rollback struct {
	write *writeFlags
	to    uint64
	yes   bool
	// aborts is the rollout whose abort was confirmed, or 0. seen is the group's revision at that time.
	aborts, seen uint64
	// saidKept is set once an attempt has named the owners whose objects stay.
	saidKept bool
}

// attempt compares, confirms and commits. It may be called again, and then asks no more.
func (r *rollback) attempt(ctx context.Context, c *client) error {
	w := r.write
	stored, seen, err := c.pages(ctx, plan.Digests(c.Group, 0)) // first, so that an object that changes before the dry run is a conflict
	if err != nil {
		return c.noGroup(err)
	}
	if err := w.checkBase(ctx, c, seen); err != nil {
		return err
	}
	req := &musterv1.RollbackRequest{Group: c.Group, ToRevision: r.to, DryRun: true, Message: w.message, Owner: c.App.Owner}
	preview, err := c.Rollback(ctx, req)
	if err != nil {
		return c.noRevision(err)
	}
	called := display.Changes(preview.GetChanges())
	c.warn(ctx, &apply.Source{}, rolledBack(preview), nil)
	r.sayKept(c, preview.GetKeptOwners())
	if w.dryRun {
		return printChanges(c.App, c.Group, rolledBack(preview), called, true)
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
		c.App.Say("Group %s already has the content of %s%s.", c.Group, rev(r.to), except)
		return printChanges(c.App, c.Group, rolledBack(preview), called, false)
	}
	if w.asks(c) {
		r.aborts, r.seen = running.GetId(), seen
		if err := r.confirm(ctx, c, preview.GetChanges()); err != nil {
			return err
		}
	} else if running != nil && running.GetId() != r.aborts {
		return c.newerRevisions(ctx, r.seen)
	}
	req.DryRun, req.ExpectedRevision = false, &seen
	if req.ExpectedObjects, err = c.expect(ctx, plan.VersionsOf(changedKeys(preview.GetChanges()), stored), nil, false); err != nil {
		return err
	}
	resp, err := c.Rollback(ctx, req)
	if err != nil {
		return c.conflict(ctx, c.noRevision(err), req.ExpectedRevision)
	}
	if err := printChanges(c.App, c.Group, rolledBack(resp), called, false); err != nil {
		return err
	}
	return w.waitFor(ctx, c, rolledBack(resp))
}

// sayKept names the commands that undo what the rollback leaves to owners.
func (r *rollback) sayKept(c *client, owners []*musterv1.KeptOwner) {
	if r.saidKept {
		return
	}
	for _, kept := range owners {
		r.saidKept = true
		flags := fmt.Sprintf("-g %s --owner %s", cmdline.ShellQuote(c.Group), cmdline.ShellQuote(kept.GetOwner()))
		c.App.Say("To roll back the objects of owner %q too: muster rollback --to %s %s", kept.GetOwner(), rev(r.to), flags)
		if revisions := kept.GetRevisions(); len(revisions) > 0 {
			c.App.Say("To undo only their last change: muster revert %s %s", rev(revisions[0]), flags)
		}
	}
}

func (r *rollback) confirm(ctx context.Context, c *client, changes []*musterv1.ResourceChange) error {
	a := c.App
	if !r.yes {
		t := &cmdline.Table{Colour: a.Env.Colour()}
		printDiff(t, changes, c.namer(ctx, c.Group))
		if err := t.Flush(a.Env.Stderr); err != nil {
			return err
		}
	}
	action := fmt.Sprintf("roll group %s back to %s (%s)", c.Group, rev(r.to), summary(changes))
	if r.aborts != 0 {
		action = fmt.Sprintf("abort rollout %d and %s", r.aborts, action)
	}
	return a.Confirm(r.yes, action, c.Group, fmt.Sprintf("muster rollback --to %s -g %s%s", rev(r.to), cmdline.ShellQuote(c.Group), a.OwnerArgs()))
}

// rolledBack converts the answer to a rollback into that to a commit.
func rolledBack(r *musterv1.RollbackResponse) *musterv1.CommitResponse {
	return &musterv1.CommitResponse{Revision: r.GetRevision(), Epoch: r.GetEpoch(), Changes: r.GetChanges(), Warnings: r.GetWarnings()}
}
