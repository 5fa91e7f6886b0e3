package cli

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/failover"
	"github.com/musterhq/muster/internal/plan"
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
			delete(c.baseline.pinned, resource.KeyFromProto(change.GetKey())) // a retry must not write it again
			c.App.Say("  %s %s", display.Title(change.GetKey()), strings.ToLower(cmdline.EnumName(change.GetResult())))
		}
	}
	id, _ := strconv.ParseUint(failover.Info(refusal).GetMetadata()["rollout"], 10, 64) // 0 without one
	text := called.Or(c.rolloutNamer(ctx, r)).In(strings.TrimSuffix(status.Convert(refusal).Message(), plan.UrgentNote))
	return &cmdline.Failure{Err: blockedError{errors.New(text), id}, Code: cmdline.ExitConflict}
}
