package cli

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"google.golang.org/grpc/status"

	musterclient "github.com/musterhq/muster/client"
	"github.com/musterhq/muster/cmd/muster/internal/apply"
	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/failover"
	"github.com/musterhq/muster/internal/plan"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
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
		c.App.Say("The urgent part of the change reaches all data planes at once, as %s:", rev(resp.GetRevision()))
		for _, change := range resp.GetChanges() {
			c.App.Say("  %s %s", display.Title(change.GetKey()), strings.ToLower(cmdline.EnumName(change.GetResult())))
		}
	}
	id, _ := strconv.ParseUint(failover.Info(refusal).GetMetadata()["rollout"], 10, 64) // 0 without one
	text := called.Or(c.rolloutNamer(ctx, r)).In(strings.TrimSuffix(status.Convert(refusal).Message(), plan.UrgentNote))
	return &cmdline.Failure{Err: blockedError{errors.New(text), id}, Code: cmdline.ExitConflict}
}

// retrying runs a command's attempt to write until its result is final. With --wait, an attempt that a rollout has
// refused is repeated when that rollout ends. A rollout's transitions are revisions, so they must fail neither such an
// attempt nor an emergency fix.
func (w *writeFlags) retrying(ctx context.Context, c *client, attempt func() error) error {
	const conflicts = 5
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
		case n >= conflicts || !w.now && !waited || !errors.As(err, new(overtakenError)):
			return err
		}
	}
}

// forAttempt returns files that an attempt of retrying may modify.
func (w *writeFlags) forAttempt(src *apply.Source) *apply.Source {
	if w.wait || w.now {
		return src.Clone()
	}
	return src
}
