package cli

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/level"
	"github.com/musterhq/muster/internal/plan"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

func rolloutCommand(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "rollout",
		Short: "Watch and steer a change that is rolled out in steps",
		Long: `A rollout gives a change to a few data planes first, compares their traffic with that of the
others, and reverts the change if they refuse it, fail or disappear. Start one with --rollout of
apply, sync, edit, delete or promote.`,
		Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(rolloutStatusCommand(a),
		rolloutActionCommand(a, musterv1.RolloutAction_ROLLOUT_ACTION_PAUSE, "Stop the rollout from advancing; it can still revert itself"),
		rolloutActionCommand(a, musterv1.RolloutAction_ROLLOUT_ACTION_RESUME, "Continue a paused rollout; its step holds again from the start"),
		rolloutActionCommand(a, musterv1.RolloutAction_ROLLOUT_ACTION_APPROVE, "Let the current step pass, once its cohort has acknowledged and no gate fails"),
		rolloutActionCommand(a, musterv1.RolloutAction_ROLLOUT_ACTION_ABORT, "Put the staged objects back on all data planes"))
	return cmd
}

func (c *client) getRollout(ctx context.Context, id uint64) (*musterv1.GetRolloutResponse, error) {
	resp, err := musterv1.NewRolloutServiceClient(c.servers).GetRollout(ctx, &musterv1.GetRolloutRequest{Group: c.group, Id: id})
	return resp, c.noGroup(err)
}

// RunningRollout returns nil if the group has none, or the server does not know rollouts.
func (c *client) RunningRollout(ctx context.Context) (*musterv1.Rollout, error) {
	resp, err := c.getRollout(ctx, 0)
	if status.Code(err) == codes.Unimplemented || resp.GetRollout().GetEndedRevision() != 0 {
		return nil, nil
	}
	return resp.GetRollout(), err
}

// rolloutOf returns the rollout on which the objects of a transaction depend, or 0: the one that it started, or
// an earlier one that had staged them already. With wholeGroup every staged object counts.
func (c *client) rolloutOf(ctx context.Context, resp *musterv1.CommitResponse, wholeGroup bool) (uint64, error) {
	if resp.GetRollout() != 0 || !wholeGroup && unchanged(resp.GetChanges()) == 0 {
		return resp.GetRollout(), nil
	}
	newest, err := c.getRollout(ctx, 0)
	if status.Code(err) == codes.Unimplemented {
		return 0, nil
	}
	r := newest.GetRollout()
	ended := r.GetEndedRevision()
	if r == nil || r.GetId() > resp.GetRevision() || ended != 0 && ended <= resp.GetRevision() {
		return 0, err
	}
	if ended != 0 && !wholeGroup { // it has just ended, and no longer lists what it staged
		start, err := c.DiffRevisions(ctx, &musterv1.DiffRevisionsRequest{Group: c.group, From: r.GetId() - 1, To: r.GetId()})
		if err != nil {
			return 0, err
		}
		r.Staged = each(start.GetChanges(), (*musterv1.ResourceChange).GetKey)
	}
	if wholeGroup || plan.Stages(r, resp.GetChanges()) {
		return r.GetId(), nil
	}
	return 0, nil
}

// StagedDeletions returns the objects that only the stable side of a rollout has, with masked secrets. The
// candidate has the listed objects.
func (c *client) StagedDeletions(ctx context.Context, r *musterv1.Rollout, candidate []*musterv1.StoredResource) ([]*musterv1.Resource, error) {
	held := plan.ByKey(candidate)
	keys := slices.DeleteFunc(each(r.GetStaged(), resource.KeyFromProto), func(key resource.Key) bool { return held[key] != nil })
	before, err := c.Fetch(ctx, r.GetId()-1, keys)
	if status.Code(err) == codes.OutOfRange {
		return nil, &failure{
			err:  fmt.Errorf("the history no longer has the objects that rollout %d deletes; nothing was changed", r.GetId()),
			code: exitConflict, try: "muster rollout abort -g " + shellQuote(c.group) + ", then repeat the command",
		}
	}
	return each(keys, func(key resource.Key) *musterv1.Resource { return before[key].GetResource() }), err
}

// sayRollout says that data planes at one revision differ, if they do. It gives up quickly, because its callers
// must also work without a quorum.
func (c *client) sayRollout(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	if r, _ := c.RunningRollout(ctx); r != nil {
		c.app.say("Rollout %d is %s, and its change goes only to %s; see muster rollout status.", r.GetId(), rolloutState(r), firstFew(r.GetCohort()))
	}
}

func rolloutStatusCommand(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "status [ID]",
		Short: "Show the group's rollout, or how the last one ended",
		Long: `Show the steps and gates of the group's rollout, or how the last one ended. With an id from
muster history it shows that rollout. With --watch it prints the progress until the rollout
ends, and exits with 8 if it was reverted or aborted.`,
		Example: "  muster rollout status -g edge\n  muster rollout status --watch\n  muster rollout status 42",
		Args:    cobra.MaximumNArgs(1),
	}
	watch := cmd.Flags().BoolP("watch", "w", false, "follow the rollout until it ends")
	a.groupFlag(cmd)
	a.outputFlag(cmd)
	cmd.RunE = connected(a, func(cmd *cobra.Command, args []string, c *client) (err error) {
		var id uint64
		if len(args) > 0 {
			if id, err = parseRev(args[0]); err != nil || id == 0 {
				return usagef("%q is not the id of a rollout; muster history lists them", args[0])
			}
		}
		if err := c.requireServer(cmd.Context(), level.Fourth, "muster rollout"); err != nil {
			return err
		}
		resp, err := c.getRollout(cmd.Context(), id)
		switch {
		case err != nil:
			return err
		case resp.GetRollout() == nil && id != 0:
			return &failure{err: fmt.Errorf("the history of group %s has no rollout %d", c.group, id), code: exitNotFound, try: "muster history -g " + shellQuote(c.group)}
		case resp.GetRollout() == nil:
			return &failure{err: fmt.Errorf("the history of group %s has no rollout", c.group), code: exitNotFound, try: "muster apply FILE --rollout 5%:2m,100%"}
		}
		if *watch {
			if resp, err = c.followRollout(cmd.Context(), resp.GetRollout().GetId()); err != nil {
				return err
			}
		}
		if err := a.print(resp, func(t *table) { c.fillRollout(cmd.Context(), t, resp) }); err != nil || !*watch {
			return err
		}
		return c.outcome(cmd.Context(), resp.GetRollout())
	})
	return cmd
}

func rolloutActionCommand(a *app, action musterv1.RolloutAction, help string) *cobra.Command {
	name := strings.ToLower(strings.TrimPrefix(action.String(), "ROLLOUT_ACTION_"))
	cmd := &cobra.Command{Use: name, Short: help, Example: "  muster rollout " + name + " -g edge -m REASON", Args: noArgs}
	message := cmd.Flags().StringP("message", "m", "", "reason for the history")
	var step uint32
	if action == musterv1.RolloutAction_ROLLOUT_ACTION_APPROVE {
		cmd.Flags().Uint32Var(&step, "step", 0, "fail unless the rollout is at this step, counted from 1")
	}
	a.groupFlag(cmd)
	a.outputFlag(cmd)
	cmd.RunE = connected(a, func(cmd *cobra.Command, _ []string, c *client) error {
		if err := c.requireServer(cmd.Context(), level.Fourth, "muster rollout"); err != nil {
			return err
		}
		r, err := c.RunningRollout(cmd.Context())
		if err != nil {
			return err
		} else if r == nil {
			return &failure{err: fmt.Errorf("group %s has no running rollout", c.group), code: exitConflict, try: "muster rollout status -g " + shellQuote(c.group)}
		}
		req := &musterv1.ChangeRolloutRequest{Group: c.group, Id: r.GetId(), Action: action, Message: *message}
		subject := fmt.Sprint("rollout ", r.GetId())
		if action == musterv1.RolloutAction_ROLLOUT_ACTION_APPROVE { // never the next step, if the rollout advances meanwhile
			index := cmp.Or(step, r.GetStep()+1) - 1
			req.Step, subject = &index, fmt.Sprintf("step %d of %s", index+1, subject)
		}
		resp, err := musterv1.NewRolloutServiceClient(c.servers).ChangeRollout(cmd.Context(), req)
		if err != nil {
			return c.noGroup(err)
		}
		return a.print(resp, func(t *table) {
			t.text("%s %sed", subject, strings.TrimSuffix(name, "e"))
			t.text("group %s → %s", c.group, rev(resp.GetRevision()))
		})
	})
	return cmd
}

// followRollout prints the progress of a rollout until it ends, in whichever way.
func (c *client) followRollout(ctx context.Context, id uint64) (*musterv1.GetRolloutResponse, error) {
	said := ""
	last, err := c.api.WaitRollout(ctx, c.group, id, func(resp *musterv1.GetRolloutResponse) {
		r, status := resp.GetRollout(), resp.GetProgress().GetStatus()
		// Counts and times change with every poll; the words before them say what the step waits for.
		line := fmt.Sprintf("Step %d of %d, %s: ", r.GetStep()+1, len(r.GetPlan().GetSteps()), plural(int(resp.GetProgress().GetCohort()), "data plane"))
		if key := line + status[:strings.IndexAny(status+"0", "0123456789")]; status != "" && key != said {
			c.app.say("%s%s", line, status)
			said = key
		}
	})
	if last.GetRollout().GetEndedRevision() != 0 {
		return last, nil
	}
	return nil, c.noGroup(err)
}

// outcome returns an error unless an ended rollout has finished.
func (c *client) outcome(ctx context.Context, r *musterv1.Rollout) error {
	if r.GetState() == musterv1.RolloutState_ROLLOUT_STATE_FINISHED {
		return nil
	}
	return &failure{
		err:  fmt.Errorf("rollout %d was %s in %s: %s", r.GetId(), rolloutState(r), rev(r.GetEndedRevision()), orDash(c.rolloutNamer(ctx)(r, r.GetReason()))),
		code: exitReverted, try: fmt.Sprintf("muster rollout status %d -g %s", r.GetId(), shellQuote(c.group)),
	}
}

func rolloutState(r *musterv1.Rollout) string {
	return strings.ToLower(strings.TrimPrefix(r.GetState().String(), "ROLLOUT_STATE_"))
}

// rolloutEvent describes a transition for the history.
func rolloutEvent(e *musterv1.RolloutEvent) string {
	action := strings.ToLower(strings.TrimPrefix(e.GetAction().String(), "ROLLOUT_ACTION_"))
	return fmt.Sprintf("rollout %d, step %d: %s", e.GetRollout().GetId(), e.GetRollout().GetStep()+1, action)
}

func (c *client) fillRollout(ctx context.Context, t *table, resp *musterv1.GetRolloutResponse) {
	r, p, named := resp.GetRollout(), resp.GetProgress(), c.rolloutNamer(ctx)
	t.row("rollout", fmt.Sprintf("%d, %s", r.GetId(), rolloutState(r)))
	t.row("started", strings.TrimSuffix(fmt.Sprintf("%s by %s: %s", c.app.env.ago(r.GetStartedAt()), orDash(r.GetAuthor()), r.GetMessage()), ": "))
	t.row("plan", r.GetPlan().GetText())
	t.row("step", fmt.Sprintf("%d of %d, %s", r.GetStep()+1, len(r.GetPlan().GetSteps()), describeStep(r)))
	switch {
	case r.GetEndedRevision() != 0:
		t.row("ended", rev(r.GetEndedRevision())+": "+orDash(named(r, r.GetReason())))
	case p == nil:
		t.row("status", "unknown: no leader has looked at this step yet")
		t.row("cohort", firstFew(r.GetCohort()))
	default:
		t.row("status", p.GetStatus())
		t.row("cohort", fmt.Sprintf("%d of %d have acknowledged: %s", p.GetAcked(), p.GetCohort(), firstFew(r.GetCohort())))
		rest := plural(int(p.GetRest()), "data plane")
		if n := p.GetIneligible(); n > 0 {
			rest += fmt.Sprintf(", of which %d cannot take part", n)
		}
		t.row("rest", rest)
	}
	if staged := r.GetStaged(); len(staged) > 0 {
		t.row("staged", named(r, firstFew(each(staged, func(k *musterv1.ResourceKey) string { return resource.KeyFromProto(k).String() }))))
	}
	if len(p.GetOffline()) > 0 {
		t.row("offline", firstFew(p.GetOffline())+"; they keep what they have until they reconnect")
	}
	if len(p.GetGates()) > 0 {
		t.text("")
		t.header("GATE", "RESULT", "ROUTE", "COHORT", "REST")
	}
	for _, g := range p.GetGates() {
		t.row(g.GetName(), g.GetResult(), orDash(g.GetRoute()), shareOf(g.GetCohortShare(), g.GetCohortRequests()), shareOf(g.GetRestShare(), g.GetRestRequests()))
	}
}

func shareOf(share float64, requests uint64) string {
	if requests == 0 {
		return "no requests"
	}
	return fmt.Sprintf("%.1f%% of %d", 100*share, requests)
}

func describeStep(r *musterv1.Rollout) string {
	step := r.GetPlan().GetSteps()[r.GetStep()]
	who := strconv.Itoa(int(step.GetPercent())) + "%"
	if selector := step.GetSelector(); len(selector) > 0 {
		who = strings.Join(each(slices.Sorted(maps.Keys(selector)), func(key string) string { return key + "=" + selector[key] }), "+")
	}
	if step.GetApprove() {
		return who + " until approved"
	}
	return who + " for " + exactDuration(step.GetHold().AsDuration())
}

func firstFew(names []string) string {
	const few = 5
	if len(names) > few {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:few], ", "), len(names)-few)
	}
	return strings.Join(names, ", ")
}
