package cli

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/internal/apply"
	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/display"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func revertCommand(a *cmdline.App) *cobra.Command {
	var yes bool
	var w writeFlags
	cmd := &cobra.Command{
		Use:   "revert rN",
		Short: "Undo the changes of one revision, and nothing later",
		Long: `Undo the changes of one revision, as a new revision that reaches all data planes at once. The
command shows the changes and asks for confirmation. It refuses if one of the objects was
edited since, and changes nothing if the revision is already undone.

Consumers and credentials stay as they are, and so do replaced passwords, private keys and
client CAs. For a rollout, name the revision that started it; a running one is aborted.`,
		Example: `  muster revert r41 -g edge
  muster revert r41 --dry-run
  muster revert r41 --owner shop --yes -m "r41 broke checkout" --wait`,
		Args:              cmdline.ExactArgs("rN"),
		ValidArgsFunction: completeRevisions(a),
	}
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask for confirmation")
	w.addWithoutBase(cmd)
	a.OwnerFlag(cmd, "the owner of the objects that the revision changed")
	a.GroupFlag(cmd)
	a.OutputFlag(cmd)
	cmd.RunE = connected(a, func(cmd *cobra.Command, args []string, c *client) error {
		ctx := cmd.Context()
		n, err := parseRev(args[0])
		if err != nil {
			return err
		}
		req := &musterv1.RevertRequest{Revision: n, Owner: a.Owner, Message: w.message}
		resp, err := c.previewRevert(ctx, req)
		if err != nil {
			return err
		}
		called := display.Changes(resp.GetChanges())
		switch {
		case len(req.GetChanges()) == 0:
			a.Say("Group %s has nothing left to undo of %s.", c.Group, rev(n))
		case !w.dryRun:
			if err := c.confirmRevert(ctx, req, resp, yes); err != nil {
				return err
			}
			if resp, err = c.revert(ctx, req); err != nil {
				return err
			}
		}
		if err := printChanges(a, c.Group, resp, called, w.dryRun); err != nil {
			return err
		}
		return w.waitFor(ctx, c, resp)
	})
	return cmd
}

// previewRevert makes the dry run of a revert, and lists its changes in the request. Without any, there is nothing to undo.
func (c *client) previewRevert(ctx context.Context, req *musterv1.RevertRequest) (*musterv1.CommitResponse, error) {
	req.DryRun, req.Changes = true, nil
	preview, err := c.revert(ctx, req)
	req.DryRun = false
	for _, change := range preview.GetChanges() {
		if change.GetResult() != musterv1.ChangeResult_CHANGE_RESULT_UNCHANGED {
			req.Changes = append(req.Changes, &musterv1.ResourceChange{Key: change.GetKey(), Result: change.GetResult()})
		}
	}
	return preview, err
}

// revert sends a request for the client's group, and prints the new warnings.
func (c *client) revert(ctx context.Context, req *musterv1.RevertRequest) (*musterv1.CommitResponse, error) {
	req.Group = c.Group
	resp, err := musterv1.NewRevertServiceClient(c.Servers).Revert(ctx, req)
	if err != nil {
		if explained := c.noRevision(err); explained != err { //nolint:errorlint // it returns other errors unchanged
			return nil, explained
		}
		return nil, c.explainTransaction(ctx, &apply.Source{}, err, nil)
	}
	c.warn(ctx, &apply.Source{}, resp.GetCommit(), nil)
	return resp.GetCommit(), nil
}

func (c *client) confirmRevert(ctx context.Context, req *musterv1.RevertRequest, preview *musterv1.CommitResponse, yes bool) error {
	if !yes {
		t := &cmdline.Table{Colour: c.App.Env.Colour()}
		printDiff(t, preview.GetChanges(), c.namer(ctx, c.Group))
		if err := t.Flush(c.App.Env.Stderr); err != nil {
			return err
		}
	}
	action := fmt.Sprintf("revert %s of group %s (%s)", rev(req.GetRevision()), c.Group, summary(req.GetChanges()))
	again := fmt.Sprintf("muster revert %s -g %s", rev(req.GetRevision()), cmdline.ShellQuote(c.Group))
	return c.App.Confirm(yes, action, c.Group, again+mark(req.GetOwner() != "", " --owner "+req.GetOwner()))
}
