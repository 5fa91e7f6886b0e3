package cli

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	musterclient "github.com/musterhq/muster/client"
	"github.com/musterhq/muster/cmd/muster/internal/apply"
	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/plan"
	"github.com/musterhq/muster/internal/sleep"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// This file keeps a command from undoing what others write meanwhile. The server refuses a transaction that another has overtaken.
// The command then compares again, and goes on only if the new difference is part of the pinned one.

// maxConflicts is how often a command compares again while other writers come first.
const maxConflicts = 50

// baseline is what a command has read of a group.
type baseline struct {
	// compared is the difference of the last transaction.
	compared plan.Versions
	// pinned is the difference that the command has confirmed, checked or sent; nil before that.
	pinned plan.Versions
	// restored has the objects that a rollout has taken back while the command waited for it. They may differ from pinned.
	restored plan.Versions
	// busy is set once another revision has overtaken the command. Until then every revision is a conflict, so that a sync also
	// learns of new objects. Afterwards only those of its own objects are, or a write loop would starve it.
	busy bool
}

// changedError is a transaction that was not sent, because somebody has changed one of its objects.
type changedError struct{ error }

// asks reports whether the command must show its changes and ask for confirmation. It has done so before a retry,
// and a release does so for all groups.
func (w *writeFlags) asks(c *client) bool {
	return w.pass == onlyPass && (c.baseline.pinned == nil || c.baseline.restored != nil)
}

// retrying runs a command's attempt to write until its result is final. It repeats an attempt that another revision has
// overtaken, and with --wait one that a rollout has refused. Only an emergency fix goes on after a change of its own objects.
func (w *writeFlags) retrying(ctx context.Context, c *client, attempt func() error) error {
	emergency := w.unconfirmedUrgent || (w.now && w.pass == onlyPass)
	for n := 1; ; n++ {
		err := attempt()
		blocked, _ := errors.AsType[blockedError](err)
		overtaken := errors.As(err, new(overtakenError)) || errors.Is(err, apply.ErrOvertaken)
		c.baseline.busy = c.baseline.busy || overtaken
		switch {
		case w.expected != "":
			return err
		case blocked.rollout != 0 && w.wait && !w.dryRun:
			if err := c.awaitRollout(ctx, blocked.rollout); err != nil {
				return err
			}
			n = 0
		case n >= maxConflicts:
			return err
		case emergency && errors.As(err, new(changedError)):
			c.baseline.pinned = nil // so it asks again
		case !overtaken:
			return err
		case !sleep.For(ctx, rand.N(time.Duration(n)*10*time.Millisecond)): // so that the writers do not collide again
			return ctx.Err()
		}
	}
}

// awaitRollout waits for the end of a rollout that has refused a transaction. A revert is nobody's update, so the transaction
// may then replace what the rollout has restored.
func (c *client) awaitRollout(ctx context.Context, id uint64) error {
	c.App.Say("Waiting for rollout %d to end, because the change must be staged after it.", id)
	stable := c.stableVersions(ctx)
	_, err := c.API.WaitRollout(ctx, c.Group, id, nil)
	switch {
	case errors.Is(err, musterclient.ErrReverted):
		c.baseline.restored = stable
	case !errors.Is(err, musterclient.ErrNotFound):
		return err
	}
	return nil
}

// stableVersions returns the objects that the running rollout stages, as they were before it; nil if the history does not tell.
func (c *client) stableVersions(ctx context.Context) plan.Versions {
	r, _ := c.RunningRollout(ctx)
	if r == nil {
		return nil
	}
	var before uint64 // 0 is the empty group
	for before = range c.revisionsBefore(ctx, r) {
		continue // the last is before the first of the rollouts that replaced each other
	}
	keys := each(r.GetStaged(), resource.KeyFromProto)
	if before == 0 {
		return plan.VersionsOf(keys, nil)
	}
	versions, _ := c.versionsAt(ctx, before, keys)
	return versions
}

// versionsAt returns the versions of some objects at a revision (0: the current one).
func (c *client) versionsAt(ctx context.Context, revision uint64, keys []resource.Key) (plan.Versions, error) {
	if len(keys) == 0 { // a request without ids lists the whole group
		return plan.Versions{}, nil
	}
	req := plan.Digests(c.Group, revision)
	if len(keys) <= plan.MaxSelected {
		req.Ids = each(keys, func(key resource.Key) string { return key.ID })
	}
	stored, _, err := c.pages(ctx, req)
	if err != nil {
		return nil, err
	}
	return plan.VersionsOf(keys, stored), nil
}

// expect returns what makes a request depend only on the objects that it changes, whose versions are in read; nil while it
// expects the group's revision. It fails if one of them is not part of the pinned difference, and pins the difference of a real
// transaction. changes have the names of new objects.
func (c *client) expect(ctx context.Context, read plan.Versions, changes []*musterv1.Change, dryRun bool) (*musterv1.ExpectedObjects, error) {
	b := &c.baseline
	if b.pinned != nil {
		for _, key := range read.Keys() {
			if !b.pinned.Has(key, read[key]) && !b.restored.Has(key, read[key]) {
				return nil, c.changedObject(ctx, changes, key, read[key])
			}
		}
	}
	b.compared = read
	if !dryRun {
		b.pinned, b.restored = read, nil
	}
	var expected *musterv1.ExpectedObjects
	if b.busy {
		expected = read.Expected()
	}
	return expected, nil
}

// changedObject returns the error for an object that somebody has changed. stored is nil if it was deleted.
func (c *client) changedObject(ctx context.Context, changes []*musterv1.Change, key resource.Key, stored *musterv1.StoredResource) error {
	what := "deleted"
	if stored != nil {
		verb := "changed"
		if stored.GetCreatedRevision() == stored.GetRevision() {
			verb = "created"
		}
		what = fmt.Sprintf("%s by %s at %s", verb, cmdline.OrDash(stored.GetAuthor()), rev(stored.GetRevision()))
	}
	name := c.namerOf(ctx, &apply.Source{}, changes, nil).Of(key)
	outcome := "nothing was changed"
	if c.partial != "" {
		outcome = "nothing else was changed"
	}
	return &cmdline.Failure{
		Err:  changedError{fmt.Errorf("%s was %s, after this command had compared group %s; %s", name, what, c.Group, outcome)},
		Code: cmdline.ExitConflict,
		Try: fmt.Sprintf("muster history %s -g %s; repeating the command would undo that change",
			cmdline.ShellQuote(key.String()), cmdline.ShellQuote(c.Group)),
	}
}
