package cli

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc/status"

	musterclient "github.com/musterhq/muster/client"
	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/failover"
	"github.com/musterhq/muster/internal/plan"
	"github.com/musterhq/muster/internal/sleep"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// blockedError is a transaction that was refused because of a rollout.
type blockedError struct {
	error
	// rollout is the one after which the transaction may succeed, or 0.
	rollout uint64
}

// blocked returns the error for a transaction that a rollout has refused, after committing its urgent changes.
func (c *client) blocked(ctx context.Context, req *musterv1.CommitRequest, refusal error) error {
	r, _ := c.RunningRollout(ctx) // only for the names
	called := display.Objects(req.GetChanges(), (*musterv1.Change).GetPut)
	if urgent := failover.UrgentPart(req, refusal); urgent != nil {
		resp, err := c.API.Commit(ctx, urgent)
		if err != nil {
			return c.conflict(ctx, fmt.Errorf("a rollout refuses the change, and its urgent part failed: %w", err), req.ExpectedRevision)
		}
		c.partial = "the urgent part is committed as " + rev(resp.GetRevision())
		c.App.Say("The urgent part of the change reaches all data planes at once, as %s:", rev(resp.GetRevision()))
		for _, change := range resp.GetChanges() {
			c.App.Say("  %s %s", display.Title(change.GetKey()), strings.ToLower(cmdline.EnumName(change.GetResult())))
		}
	}
	id, _ := strconv.ParseUint(failover.Info(refusal).GetMetadata()["rollout"], 10, 64) // 0 without one
	text := called.Or(c.rolloutNamer(ctx, r)).In(strings.TrimSuffix(status.Convert(refusal).Message(), plan.UrgentNote))
	return &cmdline.Failure{Err: blockedError{errors.New(text), id}, Code: cmdline.ExitConflict}
}

// maxConflicts is how often a command compares again while other writers come first. Each conflict is another
// writer's success, so about this many can write to one group at once.
const maxConflicts = 50

// retrying runs a command's attempt to write until its result is final. With --wait, an attempt that a rollout has
// refused is repeated when that rollout ends. An attempt that another revision has overtaken is repeated too, and
// checkUntouched refuses it if its difference is another. That check is off after a wait and with --now: a rollout's
// transitions are revisions, so they must fail neither such an attempt nor an emergency fix.
func (w *writeFlags) retrying(ctx context.Context, c *client, attempt func() error) error {
	for n, waited := 1, false; ; n++ {
		err := attempt()
		blocked, _ := errors.AsType[blockedError](err)
		switch {
		case w.expected != "":
			return err
		case blocked.rollout != 0 && w.wait && !w.dryRun:
			c.App.Say("Waiting for rollout %d to end, because the change must be staged after it.", blocked.rollout)
			if _, err := c.API.WaitRollout(ctx, c.Group, blocked.rollout, nil); err != nil && !errors.Is(err, musterclient.ErrReverted) && !errors.Is(err, musterclient.ErrNotFound) {
				return err
			}
			n, waited = 0, true
		case n >= maxConflicts || !errors.As(err, new(overtakenError)):
			return err
		case !sleep.For(ctx, rand.N(time.Duration(n)*10*time.Millisecond)): // so that the writers do not collide again
			return ctx.Err()
		}
		if (waited || w.now) && c.base != nil {
			// Without the base the command asks again, and a person may never answer before the next certificate arrives.
			if _, only := c.onlySecretsSince(ctx, *c.base); !only || !c.App.Env.StdinTTY {
				c.base = nil
			}
		}
	}
}

func (c *client) onlySecretsSince(ctx context.Context, base uint64) (current uint64, only bool) {
	return failover.OnlySecretsSince(ctx, c.Servers, c.Group, base)
}

// checkUntouched refuses a transaction if one of its objects has changed since c.base, or one that refers to an object that it
// deletes. Otherwise it makes no change that the comparison at c.base did not have.
func (c *client) checkUntouched(ctx context.Context, req *musterv1.CommitRequest) error {
	compared := req.GetExpectedRevision()
	if c.base == nil || req.ExpectedRevision == nil || *c.base == compared {
		return nil
	}
	deletes := map[resource.Key]bool{} // has every object of the transaction
	for _, change := range req.GetChanges() {
		deletes[plan.Key(change)] = change.GetDelete() != nil
	}
	touches := func(change *musterv1.ResourceChange) bool {
		_, written := deletes[resource.KeyFromProto(change.GetKey())]
		return written || slices.ContainsFunc(resource.References(change.GetAfter()), func(ref resource.Reference) bool { return deletes[ref.To] })
	}
	since, err := c.DiffRevisions(ctx, &musterv1.DiffRevisionsRequest{Group: c.Group, From: *c.base, To: compared})
	if err == nil && *c.base < compared && !slices.ContainsFunc(since.GetChanges(), touches) {
		return nil
	}
	if err != nil { // the history drops revisions of secrets first
		if _, only := c.onlySecretsSince(ctx, *c.base); only {
			return nil
		}
	}
	return c.newerRevisions(ctx, *c.base)
}

// asks reports whether the command must show its changes and ask for confirmation. It has done so before a retry,
// and a release does so for all groups.
func (w *writeFlags) asks(c *client) bool { return w.pass == onlyPass && c.base == nil }
