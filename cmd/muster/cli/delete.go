package cli

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/cmd/muster/internal/apply"
	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/display"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

func deleteCommand(a *cmdline.App) *cobra.Command {
	var yes bool
	var w writeFlags
	cmd := &cobra.Command{
		Use:   "delete KIND ID | KIND/ID ...",
		Short: "Delete resources of a group, as one transaction",
		Long: `Delete resources by their ids or names, as one transaction. Deleting a service deletes its
routes, deleting a consumer its credentials. The command lists what it will delete and asks
for confirmation.`,
		Example: `  muster delete route orders
  muster delete route/orders service/shop -g edge --yes
  muster delete service/shop --dry-run`,
		ValidArgsFunction: completeResources(a),
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return &cmdline.UsageError{Err: fmt.Errorf("KIND/ID is missing"), Try: cmd.CommandPath() + " --help"}
			}
			return nil
		},
	}
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask for confirmation")
	w.add(cmd)
	w.addRollout(cmd, true)
	a.OwnerFlag(cmd, "owner of the objects")
	a.GroupFlag(cmd)
	a.OutputFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		ctx := cmd.Context()
		keys, err := deleteArgs(args)
		if err != nil {
			return err
		}
		c, err := connect(a)
		if err != nil {
			return err
		}
		defer c.Close()
		return w.retrying(ctx, c, func() error { return c.deleteObjects(ctx, keys, args, yes, &w) })
	}
	return cmd
}

// deleteObjects deletes the objects that args name, after a confirmation unless yes is set.
func (c *client) deleteObjects(ctx context.Context, keys []resource.Key, args []string, yes bool, w *writeFlags) error {
	changes := make([]*musterv1.Change, len(keys))
	for i, key := range keys {
		found, err := c.find(ctx, key, 0, false)
		if w.now && status.Code(err) == codes.NotFound {
			found, err = c.findStable(ctx, key, err)
		}
		if err != nil {
			return c.noResource(err, key)
		}
		if resource.KeyOf(found.GetResource()) == key {
			c.warnOfNamesakes(ctx, key)
		}
		changes[i] = &musterv1.Change{Action: &musterv1.Change_Delete{Delete: resource.KeyOf(found.GetResource()).Proto()}}
	}
	seen, err := c.revisionOf(ctx)
	if err != nil {
		return err
	}
	expected, err := w.base(seen)
	if err != nil {
		return err
	}
	// A dry run lists the cascaded deletions.
	preview, err := c.Transact(ctx, &musterv1.CommitRequest{Changes: changes, ExpectedRevision: expected, DryRun: true, CompareOnly: !w.dryRun, Rollout: w.rollout, Now: w.now}, nil)
	if err != nil {
		return c.explainTransaction(ctx, &apply.Source{}, err, changes)
	}
	called := display.Changes(preview.GetChanges())
	if w.dryRun {
		return printChanges(c.App, c.Group, preview, called, true)
	}
	gone := 0
	for _, ch := range preview.GetChanges() {
		if ch.GetResult() == musterv1.ChangeResult_CHANGE_RESULT_DELETED {
			c.App.Say("  %s", called.Of(resource.KeyFromProto(ch.GetKey())))
			gone++
		}
	}
	try := "muster delete"
	for _, arg := range args {
		try += " " + cmdline.ShellQuote(arg)
	}
	action := fmt.Sprintf("delete %s from group %s", cmdline.Plural(gone, "resource"), c.Group)
	if err := c.App.Confirm(yes, action, c.Group, try+" -g "+cmdline.ShellQuote(c.Group)+c.App.OwnerArgs()+w.rolloutFlags()); err != nil {
		return err
	}
	resp, err := c.Transact(ctx, &musterv1.CommitRequest{Changes: changes, ExpectedRevision: expected, Message: w.message, Rollout: w.rollout, Now: w.now}, nil)
	if err != nil {
		return c.explainTransaction(ctx, &apply.Source{}, err, changes)
	}
	if err := printChanges(c.App, c.Group, resp, called, false); err != nil {
		return err
	}
	return w.waitFor(ctx, c, resp)
}

// findStable finds an object that the running rollout deletes, and that the other data planes still serve. If
// there is none, it returns notFound.
func (c *client) findStable(ctx context.Context, key resource.Key, notFound error) (*musterv1.StoredResource, error) {
	r, _ := c.RunningRollout(ctx)
	staged := each(r.GetStaged(), resource.KeyFromProto)
	for revision := range c.revisionsBefore(ctx, r) {
		if found, err := c.find(ctx, key, revision, false); err == nil && slices.Contains(staged, resource.KeyOf(found.GetResource())) {
			return found, nil
		}
	}
	return nil, notFound
}

// deleteArgs parses `route orders` or any number of `route/orders`.
func deleteArgs(args []string) ([]resource.Key, error) {
	if key, one, err := keyArgs(args[:min(len(args), 2)]); err == nil && one && len(args) == 2 {
		if _, kindErr := resource.ParseKind(args[0]); kindErr == nil {
			return []resource.Key{key}, nil
		}
	}
	if _, err := resource.ParseKind(args[0]); err == nil && len(args) > 2 {
		named := each(args[1:], func(id string) string {
			if _, err := parseKey(id); err != nil {
				id = args[0] + "/" + id
			}
			return cmdline.ShellQuote(id)
		})
		return nil, cmdline.Usagef("to delete several objects, write each as KIND/ID: %s", strings.Join(named, " "))
	}
	keys := make([]resource.Key, len(args))
	for i, arg := range args {
		key, err := parseKey(arg)
		if err != nil {
			return nil, err
		}
		keys[i] = key
	}
	return keys, nil
}
