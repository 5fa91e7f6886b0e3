package cli

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/cmd/muster/internal/apply"
	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/failover"
	"github.com/musterhq/muster/internal/owner"
	"github.com/musterhq/muster/internal/plan"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/admin"
)

func deleteCommand(a *cmdline.App) *cobra.Command {
	var yes bool
	var w writeFlags
	var groups groupFlags
	cmd := &cobra.Command{
		Use:   "delete KIND ID | KIND/ID ...",
		Short: "Delete resources of a group, as one transaction",
		Long: `Delete resources by their ids or names, as one transaction. Deleting a service deletes its
routes, deleting a consumer its credentials. The command lists what it will delete and asks
for confirmation.`,
		Example: `  muster delete route orders
  muster delete route/orders service/shop -g edge --yes
  muster delete service/shop --dry-run
  muster delete consumer/acme -A`,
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
	a.StoredOwnerFlag(cmd, "delete only objects of this owner")
	a.GroupFlag(cmd)
	groups.addRelease(a, cmd, "group")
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
		d := &deletion{keys: keys, args: args, yes: yes, found: make([]atomic.Bool, len(keys))}
		if !groups.several {
			return d.run(ctx, c, &w)
		}
		revokes := !slices.ContainsFunc(keys, func(key resource.Key) bool { return !state.NeverStaged(key.Kind) })
		return runRelease(ctx, c, &groups, groupWrite{write: &w, run: d.run, confirms: isDeletion, verb: "delete", yes: yes, revokes: revokes, check: d.checkFound})
	}
	return cmd
}

// deletion is one use of the delete command.
type deletion struct {
	// keys have the ids or names of args.
	keys []resource.Key
	args []string
	yes  bool
	// found says for each key whether some group has had the object.
	found []atomic.Bool
}

func isDeletion(change *musterv1.ResourceChange) bool {
	return change.GetResult() == musterv1.ChangeResult_CHANGE_RESULT_DELETED
}

// checkFound returns an error if no group has had one of the objects.
func (d *deletion) checkFound() error {
	for i, key := range d.keys {
		if !d.found[i].Load() {
			return inNoGroup(key)
		}
	}
	return nil
}

// resolve returns the deletions in a group. In a release the group may lack objects, and staged has those of them that its
// running rollout deletes.
func (d *deletion) resolve(ctx context.Context, c *client, w *writeFlags) (changes []*musterv1.Change, staged []*musterv1.ResourceChange, _ error) {
	for i, key := range d.keys {
		found, err := c.find(ctx, key, 0, false)
		missing := status.Code(err) == codes.NotFound
		if missing && (w.now || w.pass != onlyPass) {
			found, err = c.findStable(ctx, key, err)
		}
		if missing && err != nil && w.pass != onlyPass {
			continue
		} else if err != nil {
			return nil, nil, c.noResource(err, key)
		}
		if c.App.Owner != "" && owner.Of(found.GetResource()) != c.App.Owner { // somebody else's namesake
			if w.pass != onlyPass {
				c.partial = joinDetails(c.partial, fmt.Sprintf("%s stays, because it does not belong to owner %s", key, c.App.Owner))
				continue
			}
			return nil, nil, &cmdline.Failure{Err: fmt.Errorf("%s does not belong to owner %s", key, c.App.Owner), Code: cmdline.ExitNotFound, Try: "muster get -g " + cmdline.ShellQuote(c.Group)}
		}
		d.found[i].Store(true)
		stored := resource.KeyOf(found.GetResource())
		if missing && !w.now {
			staged = append(staged, &musterv1.ResourceChange{Key: stored.Proto(), Result: musterv1.ChangeResult_CHANGE_RESULT_UNCHANGED})
			continue
		}
		if stored == key && w.pass != commitPass {
			c.warnOfNamesakes(ctx, key)
		}
		changes = append(changes, &musterv1.Change{Action: &musterv1.Change_Delete{Delete: stored.Proto()}})
	}
	return changes, staged, nil
}

// run deletes the objects of one group, after a confirmation unless yes is set.
func (d *deletion) run(ctx context.Context, c *client, w *writeFlags) error {
	return w.retrying(ctx, c, func() error { return d.attempt(ctx, c, w) })
}

func (d *deletion) attempt(ctx context.Context, c *client, w *writeFlags) error {
	c.partial = ""
	changes, staged, err := d.resolve(ctx, c, w)
	if err != nil {
		return err
	}
	seen, err := c.revisionOf(ctx)
	if err != nil {
		return err
	}
	req := w.request()
	req.Changes = changes
	resp := &musterv1.CommitResponse{Revision: seen}
	if len(changes) == 0 {
		c.baseline.compared = plan.Versions{}
	} else if resp, err = d.commit(ctx, c, w, req, seen); failover.Info(err).GetReason() == admin.ReasonResourceNotFound {
		return overtakenError{err} // somebody else has just deleted it
	} else if err != nil {
		return c.explainTransaction(ctx, &apply.Source{}, err, changes)
	}
	resp.Changes = append(resp.Changes, staged...)
	if err := printChanges(c.App, c.Group, resp, nil, w.dryRun); err != nil {
		return err
	}
	return w.waitFor(ctx, c, resp)
}

// commit sends deletions that expect the revision seen.
func (d *deletion) commit(ctx context.Context, c *client, w *writeFlags, req *musterv1.CommitRequest, seen uint64) (*musterv1.CommitResponse, error) {
	if w.unconfirmedUrgent { // not even a loop that adds credentials may delay a revocation
		return c.Transact(ctx, req, nil, nil)
	}
	expected, err := w.base(seen)
	if err == nil {
		err = w.checkBase(ctx, c, seen)
	}
	if err != nil {
		return nil, err
	}
	dryRun := proto.CloneOf(req)
	dryRun.DryRun, dryRun.CompareOnly = true, true
	preview, err := c.Transact(ctx, dryRun, nil, nil)
	if err != nil {
		return nil, err
	}
	read, err := c.versionsAt(ctx, 0, cascade(req.GetChanges(), preview.GetChanges()))
	if err != nil {
		return nil, err
	}
	maps.DeleteFunc(read, func(_ resource.Key, stored *musterv1.StoredResource) bool { return stored == nil }) // only the stable side has it
	if !w.dryRun && w.asks(c) {
		if err := d.confirm(c, w, preview.GetChanges()); err != nil {
			return nil, err
		}
	}
	req.ExpectedRevision = expected
	return c.Transact(ctx, req, read, nil)
}

// cascade returns the objects that deletions remove. Their results may also have those that the abort of a rollout changes.
func cascade(deletions []*musterv1.Change, results []*musterv1.ResourceChange) []resource.Key {
	named := each(deletions, plan.Key)
	keys := slices.Clone(named)
	for _, change := range results {
		isChild := slices.ContainsFunc(resource.References(change.GetBefore()), func(ref resource.Reference) bool { return slices.Contains(named, ref.To) })
		if isDeletion(change) && isChild {
			keys = append(keys, resource.KeyFromProto(change.GetKey()))
		}
	}
	return keys
}

// confirm lists the deletions with their cascades, and asks for confirmation.
func (d *deletion) confirm(c *client, w *writeFlags, changes []*musterv1.ResourceChange) error {
	called := display.Changes(changes)
	gone := 0
	for _, ch := range changes {
		if isDeletion(ch) {
			c.App.Say("  %s", called.Of(resource.KeyFromProto(ch.GetKey())))
			gone++
		}
	}
	try := "muster delete"
	for _, arg := range d.args {
		try += " " + cmdline.ShellQuote(arg)
	}
	action := fmt.Sprintf("delete %s from group %s", cmdline.Plural(gone, "resource"), c.Group)
	return c.App.Confirm(d.yes, action, c.Group, try+" -g "+cmdline.ShellQuote(c.Group)+c.App.OwnerArgs()+w.rolloutFlags())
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
