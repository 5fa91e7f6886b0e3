package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/cmd/muster/internal/apply"
	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/display"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func rollbackCommand(a *cmdline.App) *cobra.Command {
	var to string
	r := &rollback{}
	var w writeFlags
	cmd := &cobra.Command{
		Use:   "rollback --to rN",
		Short: "Restore the content of an earlier revision, as a new revision",
		Long: `Restore the group's content at an earlier revision, as a new revision: the history is never
rewritten. The command shows the changes and asks for confirmation.

Today's consumers, consumer groups, credentials, passwords in guards, private keys and client
CAs stay, so that no revoked one works again. The command lists them, and --with-credentials
restores them too. A valid certificate always stays if the earlier one has expired.

If the rollback would lift a guard or a ban, --yes also needs --lift-guards.

Objects with an owner stay unless --owner names it; the command lists them, with the commands
that undo their changes.`,
		Example: `  muster rollback --to r41 -g edge
  muster rollback --to r41 --dry-run
  muster rollback --to r41 --yes -m "r42 broke checkout" --wait
  muster rollback --to r41 --with-credentials`,
		Args: cmdline.NoArgs,
	}
	cmd.Flags().StringVar(&to, "to", "", "the revision to restore")
	_ = cmd.RegisterFlagCompletionFunc("to", completeRevisions(a))
	cmd.Flags().BoolVarP(&r.yes, "yes", "y", false, "do not ask for confirmation")
	cmd.Flags().BoolVar(&r.withCredentials, "with-credentials", false, "also restore consumers, credentials, passwords, private keys and client CAs, even revoked ones")
	cmd.Flags().BoolVar(&r.liftGuards, "lift-guards", false, "roll back even if that lifts a guard or a ban")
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
		r.write, r.to = &w, n
		return w.retrying(ctx, c, func() error { return r.attempt(ctx, c) })
	}
	return cmd
}

// rollback is one run of the command.
type rollback struct {
	write *writeFlags
	to    uint64
	yes   bool
	// withCredentials and liftGuards are as in the request.
	withCredentials, liftGuards bool
	// confirmedLifts are the lifted guards that somebody has confirmed on a terminal.
	confirmedLifts []*musterv1.Warning
	// aborts is the rollout whose abort was confirmed, or 0. seen is the group's revision at that time.
	aborts, seen uint64
	// saidKept is set once an attempt has named the commands for what stays.
	saidKept bool
}

// attempt compares, confirms and commits. It may be called again, and then asks no more.
func (r *rollback) attempt(ctx context.Context, c *client) error {
	w := r.write
	seen, err := c.revisionOf(ctx) // first, so that an object that changes before the dry run is a conflict
	if err != nil {
		return err
	}
	if err := w.checkBase(ctx, c, seen); err != nil {
		return err
	}
	req := &musterv1.RollbackRequest{Group: c.Group, ToRevision: r.to, DryRun: true, Message: w.message, Owner: c.App.Owner, WithCredentials: r.withCredentials}
	preview, err := c.Rollback(ctx, req)
	if err != nil {
		return c.noRevision(err)
	}
	if err := r.checkAtPrevious(ctx, c, preview); err != nil {
		return err
	}
	called := display.Changes(preview.GetChanges())
	warned := rolledBack(preview)
	warned.Warnings = each(preview.GetWarnings(), func(w *musterv1.Warning) *musterv1.Warning { // only the server knows the names of deleted objects
		return &musterv1.Warning{Field: cmp.Or(w.GetFieldDisplayName(), w.GetField()), Message: w.GetMessage(), Hint: w.GetHint()}
	})
	c.warn(ctx, &apply.Source{}, warned, nil)
	r.sayKept(c, preview)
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
	if err := r.checkLifted(c, preview.GetLiftedGuards()); err != nil {
		return err
	}
	read, err := c.versionsAt(ctx, seen, changedKeys(preview.GetChanges()))
	if status.Code(err) == codes.OutOfRange { // newer revisions have pushed it out of the history
		return c.conflict(ctx, status.Error(codes.Aborted, ""), &seen)
	} else if err != nil {
		return err
	}
	req.LiftGuards = r.liftGuards || len(preview.GetLiftedGuards()) > 0
	if w.asks(c) {
		r.confirmedLifts = preview.GetLiftedGuards()
		r.aborts, r.seen = running.GetId(), seen
		if err := r.confirm(ctx, c, preview.GetChanges()); err != nil {
			return err
		}
	} else if running != nil && running.GetId() != r.aborts {
		return c.newerRevisions(ctx, r.seen)
	}
	req.DryRun, req.ExpectedRevision = false, &seen
	if req.ExpectedObjects, err = c.expect(ctx, read, nil, false); err != nil {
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

// checkLifted refuses a rollback that lifts guards, unless --lift-guards allows that, or somebody confirms them on a terminal.
func (r *rollback) checkLifted(c *client, lifted []*musterv1.Warning) error {
	unconfirmed := slices.DeleteFunc(slices.Clone(lifted), func(w *musterv1.Warning) bool {
		return slices.ContainsFunc(r.confirmedLifts, func(confirmed *musterv1.Warning) bool { return proto.Equal(w, confirmed) })
	})
	prompts := !r.yes && c.App.Env.StdinTTY && r.write.asks(c)
	if len(unconfirmed) == 0 || r.liftGuards || prompts {
		return nil
	}
	objects := each(unconfirmed, func(w *musterv1.Warning) string { return cmp.Or(w.GetFieldDisplayName(), w.GetField(), "others") })
	return &cmdline.Failure{
		Err:  fmt.Errorf("the rollback would lift a guard or a ban of %s; nothing was changed", firstFew(objects)),
		Code: cmdline.ExitConflict,
		Try:  "muster revert rN, which undoes one revision and keeps the others; or " + r.command(c) + " --lift-guards --yes",
	}
}

// command returns the command line for a suggestion, without --lift-guards and --yes.
func (r *rollback) command(c *client) string {
	return fmt.Sprintf("muster rollback --to %s -g %s%s%s", rev(r.to), cmdline.ShellQuote(c.Group), c.App.OwnerArgs(), mark(r.withCredentials, " --with-credentials"))
}

// sayKept names the commands that restore the kept credentials, and undo what the rollback leaves to owners.
func (r *rollback) sayKept(c *client, preview *musterv1.RollbackResponse) {
	if r.saidKept {
		return
	}
	if n := preview.GetKeptCredentials(); n > 0 {
		r.saidKept = true
		c.App.Say("Today's credentials stay in %s. To restore the earlier ones, even if they were revoked: %s --with-credentials", cmdline.Plural(int(n), "object"), r.command(c))
	}
	for _, kept := range preview.GetKeptOwners() {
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
	if n := len(r.confirmedLifts); n > 0 {
		action += ", which lifts guards or bans of " + cmdline.Plural(n, "object")
	}
	if r.aborts != 0 {
		action = fmt.Sprintf("abort rollout %d and %s", r.aborts, action)
	}
	return a.Confirm(r.yes, action, c.Group, r.command(c)+mark(r.liftGuards, " --lift-guards"))
}

// rolledBack converts the answer to a rollback into that to a commit.
func rolledBack(r *musterv1.RollbackResponse) *musterv1.CommitResponse {
	return &musterv1.CommitResponse{Revision: r.GetRevision(), Epoch: r.GetEpoch(), Changes: r.GetChanges(), Warnings: r.GetWarnings()}
}
