package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/cmd/muster/internal/apply"
	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/plan"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// syncing is one use of the sync command.
type syncing struct {
	*cmdline.App
	input fileFlags
	yes   bool
	watch bool
	write *writeFlags
	scope scopeFlags
	// synced are the files of the last transaction, and revision is the group's after it.
	synced   *apply.Source
	revision uint64
	// reverted are the changes that the files still have although their rollouts did not finish.
	reverted []apply.Reverted
	// undecided is set once some group has kept a child that may have left the files. The runs for all groups share it.
	undecided *atomic.Bool
}

func syncCommand(a *cmdline.App) *cobra.Command {
	s := &syncing{App: a, write: &writeFlags{}, undecided: new(atomic.Bool)}
	var groups groupFlags
	cmd := &cobra.Command{
		Use:   "sync FILE|DIR|- ...",
		Short: "Make a group match the files exactly; deletes the rest",
		Long: `Make the group match the files exactly, as one transaction: create, update, and delete
resources that are not in the files. The command lists what it will delete and asks for
confirmation.

Directories are read recursively, through symbolic links. A broken link is an error.

Several teams can share a group: with --selector or --kind the command sees only a part of it.
Routes written inside services count as services, and credentials inside consumers as
consumers. It is an error if an object of the files already exists outside that part. With
--selector or --owner, --take-over replaces such an object, unless another --owner has it.
A route or credential that a file had nested in its parent is deleted when it leaves the file,
even if it lacks the selector's labels. One that was written separately stays.

With --watch it keeps running and watches the files, including those of a mounted ConfigMap.
Changes made together form one transaction, which is committed once the files have been
unchanged for a second, or for five seconds if it deletes something. Empty, truncated or
invalid files change nothing; a file that ended with #END must keep that line. Failures are
retried, and changes that others make to the synced objects are reverted. It asks before
deleting only at startup, and only on a terminal. A change whose rollout was reverted or
aborted is not sent again until the files change one of its objects.`,
		Example: `  muster sync config/ -g edge
  muster sync config/ -g edge --dry-run
  muster sync config/ -g edge --yes --wait
  muster sync team-a/ -g edge --selector team=a
  muster sync shop/ --owner shop --groups env=prod --values regions.yaml --waves 1,3 --undo
  muster sync /etc/muster/config -g edge --watch`,
		Args: cobra.ArbitraryArgs,
	}
	s.input.add(cmd)
	s.scope.add(a, cmd)
	for _, name := range []string{"file", "selector", "kind"} {
		flag := cmd.Flags().Lookup(name)
		flag.Value = notEmpty{flag.Value, "delete more"}
		flag.DefValue = "" // the help hides an empty default only for pflag's own list types
	}
	cmd.Flags().BoolVarP(&s.yes, "yes", "y", false, "do not ask before deleting")
	cmd.Flags().BoolVar(&s.watch, "watch", false, "watch the files until interrupted")
	s.write.add(cmd)
	s.write.addRollout(cmd, true)
	a.GroupFlag(cmd)
	group := cmd.Flags().Lookup("group")
	group.Value = notEmpty{group.Value, "replace the default group"}
	groups.addRelease(a, cmd, "group", "watch")
	groups.addValues(cmd)
	a.OutputFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := s.scope.parse(a); err != nil {
			return err
		}
		s.input.names = append(s.input.names, args...)
		if s.watch {
			return s.follow(cmd.Context())
		}
		if groups.several {
			write := groupWrite{write: s.write, confirms: isDeletion, verb: "delete", yes: s.yes, check: s.checkDecided}
			return s.input.release(cmd.Context(), a, &groups, write, s.once)
		}
		src, err := s.Read(cmd.Context())
		if err != nil {
			return err
		}
		c, err := connect(a)
		if err != nil {
			return err
		}
		defer c.Close()
		if err := s.once(cmd.Context(), c, s.write, src); err != nil {
			return err
		}
		return s.checkDecided()
	}
	return cmd
}

// once syncs one group. It modifies neither s nor the files.
func (s *syncing) once(ctx context.Context, c *client, w *writeFlags, files *apply.Source) error {
	if err := files.CheckDeclared(); err != nil {
		return err
	}
	one := *s
	one.App, one.write = c.App, w
	return w.retrying(ctx, c, func() error {
		src := files.Clone()
		_, err := one.sync(ctx, c, src, apply.Attempt{MayDelete: true})
		if err == nil && len(src.Undecided()) > 0 {
			s.undecided.Store(true)
		}
		return err
	})
}

// checkDecided fails if a key or route that may have left the files still works. The rest is committed by then.
func (s *syncing) checkDecided() error {
	if !s.undecided.Load() {
		return nil
	}
	return &cmdline.Failure{
		Err:  errors.New("the routes and credentials in the warnings above are not in the files, and still work; everything else is in sync"),
		Code: cmdline.ExitConflict,
		Try:  "muster delete for those that you have removed from the files; muster edit to label the others as somebody else's",
	}
}

// notEmpty is a flag that refuses an empty value, as from an unset variable.
type notEmpty struct {
	pflag.Value
	// risk is what sync would do without the flag.
	risk string
}

func (v notEmpty) Set(text string) error {
	if text == "" {
		return fmt.Errorf("without it, sync would %s; give a value, or leave the flag out", v.risk)
	}
	return v.Value.Set(text)
}

// Sync makes the group match what was read, and returns the revision at which it does.
func (s *syncing) Sync(ctx context.Context, src *apply.Source, how apply.Attempt) (uint64, error) {
	if err := src.CheckDeclared(); err != nil {
		return 0, err
	}
	c, err := connect(s.App)
	if err != nil {
		return 0, err
	}
	defer c.Close()
	var revision uint64
	// Without --wait, because the watch itself retries after a rollout, with the files as they are then.
	err = (&writeFlags{now: s.write.now}).retrying(ctx, c, func() (err error) {
		revision, err = s.sync(ctx, c, src.Clone(), how)
		return err
	})
	return revision, err
}

func (s *syncing) sync(ctx context.Context, c *client, src *apply.Source, how apply.Attempt) (uint64, error) {
	if err := s.scope.Restrict(ctx, c, src, true); err != nil {
		return 0, err
	}
	d, err := src.Compare(ctx, c, true)
	if err != nil {
		return 0, err
	}
	d.Names = d.Names.Or(c.namer(ctx, c.Group, d.Revision))
	if _, err := s.write.base(d.Revision); err != nil { // before any question
		return 0, err
	}
	reverted, err := s.leaveOutReverted(ctx, c, d, how)
	if err != nil {
		return 0, err
	}
	if (how.Repair || len(reverted) > 0) && len(d.Puts)+len(d.Deletions) == 0 {
		s.reverted = reverted
		return d.Revision, nil
	}
	if s.write.now {
		if err := d.AbortRollout(ctx, c, &s.scope.Scope); err != nil {
			return 0, err
		}
	}
	switch {
	case len(d.Deletions) > 0 && !how.MayDelete:
		return 0, apply.ErrNotYet
	case len(d.Deletions) > 0:
		if err := s.allowDeletions(c, src, d); err != nil {
			return 0, err
		}
	}
	s.write.wholeGroup = !s.scope.Limits()
	if err := s.write.checkBase(ctx, c, d.Revision); err != nil {
		return 0, err
	}
	resp, err := d.Commit(ctx, c, s.write.request())
	if err != nil {
		return 0, err
	}
	s.synced, s.revision, s.reverted = src, resp.GetRevision(), reverted
	s.yes = true // a watch asks only at startup
	s.scope.Remember(src.Resources)
	if how.Repair {
		if different(nil, resp.GetChanges()) == nil { // only the server could compare the secrets
			return d.Revision, nil
		}
		s.Say("Group %s differed from the files at %s.", c.Group, rev(d.Revision))
	}
	if err := c.printApplied(ctx, src, resp, d.Names, s.write); err != nil {
		return 0, err
	}
	s.write.outdated = func(*musterv1.GetRolloutResponse) bool { return how.Outdated != nil && how.Outdated() }
	matches := d.Revision // after other writers' revisions, the watch must compare again
	if resp.GetRevision() == d.Revision+1 && different(nil, resp.GetChanges()) != nil {
		matches++
	}
	return matches, s.write.waitFor(ctx, c, resp)
}

// leaveOutReverted removes the reverted changes from a difference, and returns those that the files still have. Repairs, retries
// and unrelated edits would start their rollouts again and again.
func (s *syncing) leaveOutReverted(ctx context.Context, c *client, d *apply.Difference, how apply.Attempt) (remaining []apply.Reverted, err error) {
	known := len(s.reverted)
	if err := s.noteRevert(ctx, c, d); err != nil {
		return nil, err
	}
	for i, r := range s.reverted {
		left, waiting, err := d.LeaveOut(ctx, c, r, how.MayDelete)
		if err != nil {
			return nil, err
		}
		if len(left) == 0 {
			continue
		}
		if remaining = append(remaining, r); i >= known || how.Edited {
			s.Say("Not syncing again until the files change: %s. It is retried after an edit of %s; other objects are still synced.", r.Outcome, firstFew(each(left, d.Names.Of)))
			if len(waiting) > 0 {
				s.Say("Also not syncing what depends on it: %s.", firstFew(each(waiting, d.Names.Of)))
			}
		}
	}
	return remaining, nil
}

// noteRevert records the change of the last transactions if their rollout has ended without it by the compared revision.
func (s *syncing) noteRevert(ctx context.Context, c *client, d *apply.Difference) error {
	if s.write.staged == 0 {
		return nil
	}
	resp, err := c.getRollout(ctx, s.write.staged)
	if status.Code(err) == codes.NotFound { // a restore or the history's limit has removed it
		s.write.staged = 0
		return nil
	}
	ended := resp.GetRollout().GetEndedRevision()
	if err != nil || ended == 0 || ended > d.Revision {
		return err
	}
	s.write.staged = 0
	outcome := c.outcome(ctx, resp.GetRollout())
	if outcome == nil || ended == s.revision { // the files themselves took the change back
		return nil
	}
	keys := d.Unedited(s.synced) // unless the history tells
	if end, err := c.DiffRevisions(ctx, &musterv1.DiffRevisionsRequest{Group: c.Group, From: ended - 1, To: ended}); err == nil {
		keys = each(end.GetChanges(), func(change *musterv1.ResourceChange) resource.Key { return resource.KeyFromProto(change.GetKey()) })
	}
	// A rollback may have ended the rollout, and with --with-credentials brought back one that the files revoke.
	keys = slices.DeleteFunc(keys, func(key resource.Key) bool { return state.NeverStaged(key.Kind) })
	s.reverted = append(s.reverted, apply.NewReverted(s.synced, keys, outcome.Error()))
	return nil
}

// declinedError is the refusal to confirm deletions.
type declinedError struct{ error }

func (e declinedError) Unwrap() error { return e.error }

// allowDeletions lists the deletions and asks for confirmation.
func (s *syncing) allowDeletions(c *client, src *apply.Source, d *apply.Difference) error {
	if err := src.CheckDeletions(d); err != nil || s.write.dryRun || !s.write.asks(c) {
		return err
	}
	group := c.Group
	s.Say("%s in group %s missing in the files:", cmdline.Plural(len(d.Deletions), "resource"), group)
	for i, del := range d.Deletions {
		if i == 20 {
			s.Say("  ... and %d more", len(d.Deletions)-i)
			break
		}
		s.Say("  %s", d.Names.Of(plan.Key(del)))
	}
	action := fmt.Sprintf("delete %s from group %s", cmdline.Plural(len(d.Deletions), "resource"), group)
	if err := s.Confirm(s.yes, action, group, "muster sync "+s.input.repeat(&s.scope)+" -g "+cmdline.ShellQuote(group)+s.write.rolloutFlags()); err != nil {
		return declinedError{err}
	}
	return nil
}

// follow keeps the group equal to the files until ctx ends.
func (s *syncing) follow(ctx context.Context) error {
	if len(s.input.names) == 0 || slices.Contains(s.input.names, "-") {
		return cmdline.Usagef("--watch needs at least one file or directory, and cannot watch stdin")
	}
	if s.write.expected != "" {
		return cmdline.Usagef("--watch creates many revisions, so it cannot be combined with --expected-revision")
	}
	s.yes = s.yes || !s.Env.StdinTTY
	s.Say("Watching %s.", strings.Join(s.input.names, ", "))
	return apply.Watch(ctx, s.Env.Files(), s.input.names, s, !s.write.dryRun)
}

// CurrentRevision returns the group's current revision.
func (s *syncing) CurrentRevision(ctx context.Context) (uint64, error) {
	c, err := connect(s.App)
	if err != nil {
		return 0, err
	}
	defer c.Close()
	return c.revisionOf(ctx)
}

// Read reads the files.
func (s *syncing) Read(ctx context.Context) (*apply.Source, error) {
	return s.input.readForGroup(ctx, s.App)
}

// Final reports whether an error ends a watch, because a retry cannot fix it.
func (*syncing) Final(err error) bool {
	code, _ := cmdline.Classify(err)
	trimmed := status.Code(err) == codes.OutOfRange // other writers pushed the compared revision out of the history
	return code == cmdline.ExitDenied || code == cmdline.ExitNotFound && !trimmed || errors.As(err, &declinedError{})
}

// Failed prints an error after which the watch continues.
func (s *syncing) Failed(ctx context.Context, err error) {
	if blocked, _ := errors.AsType[blockedError](err); blocked.rollout != 0 {
		why, _, _ := strings.Cut(blocked.Error(), "; ") // without the advice
		s.Say("Waiting for rollout %d to end: %s.", blocked.rollout, why)
		return
	}
	s.Report(ctx, err)
}
