package cli

import (
	"context"
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// This file has diff, wait and rollout status for several groups.

// diffGroups prints the difference of each group from the files. A group whose rollout has yet to finish is not equal.
func diffGroups(ctx context.Context, c *client, groups *groupFlags, files *fileFlags, part *scopeFlags, del bool) error {
	read, err := files.readForGroups(c.App, groups)
	if err != nil {
		return err
	}
	job, err := readGroups(ctx, c, groups, parallelCalls, func(g *groupRun) error {
		src, err := read(ctx, g.client)
		if err != nil {
			return err
		}
		resp, err := g.printDifference(ctx, src, part, del)
		if err != nil {
			return err
		}
		resp.Rollout = 0 // the one that the change would start
		if g.row.Rollout, err = g.rolloutOf(ctx, resp, del && !part.Limits()); err != nil {
			return err
		}
		result, staged := resultEqual, ""
		g.row.Revision = resp.GetRevision()
		if g.row.Rollout != 0 {
			result, staged = resultStaged, fmt.Sprintf("only the cohort of rollout %d has the staged objects", g.row.Rollout)
		}
		if different(nil, resp.GetChanges()) != nil {
			result = resultDiffers
		}
		g.succeed(result, summary(resp.GetChanges()), staged)
		return nil
	})
	if err != nil {
		return err
	}
	for _, g := range job.runs {
		if g.row.Result == resultDiffers && c.App.Output == "table" { // not through a table, which would remove the colours
			fmt.Fprintf(c.App.Env.Stdout, "Group %s:\n%s\n", g.Group, &g.stdout)
		}
		if g.row.Result != resultEqual {
			err = cmdline.ErrDifferent
		}
	}
	if failed := job.finish(ctx, nil, job.fillRows); failed != nil {
		return failed
	}
	return err
}

// waitForGroups waits for the current revision of each group. req has the condition.
func waitForGroups(ctx context.Context, c *client, groups *groupFlags, req *musterv1.WaitRequest, timeout time.Duration) error {
	job, err := readGroups(ctx, c, groups, parallelWaits, func(g *groupRun) error {
		req := proto.CloneOf(req)
		req.Group = g.Group
		if g.group.GetTemplate() != "" {
			req.MinDataPlanes = new(uint32)
		}
		acks, err := g.printWait(ctx, req, timeout)
		if err != nil {
			return err
		}
		result := resultDone
		g.row.Revision = acks.GetRevision()
		if acks.GetConnected() == 0 {
			result = resultStored
		}
		g.succeed(result, ackNote(acks))
		g.App.Say("%s", result)
		return nil
	})
	if err != nil {
		return err
	}
	return job.finish(ctx, nil, job.fillRows)
}

// showRollouts prints the newest rollout of each group. With watch it follows them, and fails for those that do not finish.
func showRollouts(ctx context.Context, c *client, groups *groupFlags, watch bool) error {
	job, err := readGroups(ctx, c, groups, parallelWaits, func(g *groupRun) error {
		status, err := g.getRollout(ctx, 0)
		if id := status.GetRollout().GetId(); watch && id != 0 {
			status, err = g.followRollout(ctx, id, func(status *musterv1.GetRolloutResponse) bool {
				g.sayApproval(status)
				return false
			})
		}
		r := status.GetRollout()
		if err != nil || r == nil {
			g.succeed(resultNone)
			return err
		}
		g.row.Rollout, g.row.Revision = r.GetId(), max(g.row.Revision, r.GetEndedRevision())
		state, next := r.GetReason(), g.nextCommand(status)
		if r.GetEndedRevision() == 0 {
			state = status.GetProgress().GetStatus()
		}
		step := fmt.Sprintf("rollout %d, step %d of %d: %s", r.GetId(), r.GetStep()+1, len(r.GetPlan().GetSteps()), g.rolloutNamer(ctx, r).In(state))
		g.succeed(rolloutState(r), strings.TrimSuffix(step, ": "), next)
		g.row.Try = next
		if watch {
			if outcome := g.outcome(ctx, r); outcome != nil {
				g.fail(ctx, rolloutState(r), outcome)
			}
		}
		return g.App.Print(status, func(*cmdline.Table) {})
	})
	if err != nil {
		return err
	}
	return job.finish(ctx, nil, job.fillRows)
}
