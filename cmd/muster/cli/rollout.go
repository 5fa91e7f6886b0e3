package cli

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/plan"
	"github.com/musterhq/muster/internal/steering"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

func rolloutCommand(a *cmdline.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "rollout",
		Short: "Watch and steer a change that is rolled out in steps",
		Long: `A rollout gives a change to a few data planes first, compares their traffic with that of the
others, and reverts the change if they refuse it, fail or disappear. Start one with --rollout of
apply, sync, edit, delete or promote.`,
		Args: cmdline.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(rolloutStatusCommand(a),
		rolloutActionCommand(a, musterv1.RolloutAction_ROLLOUT_ACTION_PAUSE, "Stop the rollout from advancing; it can still revert itself"),
		rolloutActionCommand(a, musterv1.RolloutAction_ROLLOUT_ACTION_RESUME, "Continue a paused rollout; its step holds again from the start"),
		rolloutActionCommand(a, musterv1.RolloutAction_ROLLOUT_ACTION_APPROVE, "Let the current step pass, once its cohort has acknowledged and no gate fails"),
		rolloutActionCommand(a, musterv1.RolloutAction_ROLLOUT_ACTION_ABORT, "Put the staged objects back on all data planes, except for replaced credentials"))
	return cmd
}

func (c *client) getRollout(ctx context.Context, id uint64) (*musterv1.GetRolloutResponse, error) {
	resp, err := musterv1.NewRolloutServiceClient(c.Servers).GetRollout(ctx, &musterv1.GetRolloutRequest{Group: c.Group, Id: id})
	return resp, c.noGroup(err)
}

// RunningRollout returns nil if the group has none.
func (c *client) RunningRollout(ctx context.Context) (*musterv1.Rollout, error) {
	resp, err := c.getRollout(ctx, 0)
	if resp.GetRollout().GetEndedRevision() != 0 {
		return nil, nil
	}
	return resp.GetRollout(), err
}

// rolloutOf returns the rollout on which the objects of a transaction depend, or 0: the one that it started, or
// an earlier one that had staged them already. With wholeGroup every staged object counts.
func (c *client) rolloutOf(ctx context.Context, resp *musterv1.CommitResponse, wholeGroup bool) (uint64, error) {
	if resp.GetRollout() != 0 || (!wholeGroup && unchanged(resp.GetChanges()) == 0) {
		return resp.GetRollout(), nil
	}
	newest, err := c.getRollout(ctx, 0)
	r := newest.GetRollout()
	ended := r.GetEndedRevision()
	if r == nil || r.GetId() > resp.GetRevision() || (ended != 0 && ended <= resp.GetRevision()) {
		return 0, err
	}
	if ended != 0 && !wholeGroup { // it has just ended, and no longer lists what it staged
		start, err := c.DiffRevisions(ctx, &musterv1.DiffRevisionsRequest{Group: c.Group, From: r.GetId() - 1, To: r.GetId()})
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
	var deleted []*musterv1.Resource
	for revision := range c.revisionsBefore(ctx, r) {
		if len(keys) == 0 {
			break
		}
		stored, _, err := c.List(ctx, revision, false, slices.Compact(each(keys, func(key resource.Key) musterv1.Kind { return key.Kind }))...)
		if status.Code(err) == codes.OutOfRange {
			break
		} else if err != nil {
			return nil, err
		}
		before := plan.ByKey(stored)
		keys = slices.DeleteFunc(keys, func(key resource.Key) bool {
			if before[key] != nil {
				deleted = append(deleted, before[key].GetResource())
			}
			return before[key] != nil
		})
	}
	if len(keys) > 0 {
		return nil, &cmdline.Failure{
			Err:  fmt.Errorf("the history no longer has the objects that rollout %d deletes; nothing was changed", r.GetId()),
			Code: cmdline.ExitConflict, Try: "muster rollout abort -g " + cmdline.ShellQuote(c.Group) + ", then repeat the command",
		}
	}
	return deleted, nil
}

// revisionsBefore yields the revision before a rollout, which may be nil, and before each that it replaced. The first
// of them that has an object which the rollout deletes has its last form.
func (c *client) revisionsBefore(ctx context.Context, r *musterv1.Rollout) iter.Seq[uint64] {
	return func(yield func(uint64) bool) {
		for r.GetId() > 1 && yield(r.GetId()-1) && r.GetReplaces() != 0 {
			resp, _ := c.getRollout(ctx, r.GetReplaces()) // the history may have dropped it
			r = resp.GetRollout()
		}
	}
}

// sayRollout says that data planes at one revision differ, if they do. It gives up quickly, because its callers
// must also work without a quorum.
func (c *client) sayRollout(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	if r, _ := c.RunningRollout(ctx); r != nil && len(r.GetCohort()) == 0 {
		c.App.Say("Rollout %d is %s, and no data plane has its change yet; see muster rollout status.", r.GetId(), rolloutState(r))
	} else if r != nil {
		c.App.Say("Rollout %d is %s, and its change goes only to %s; see muster rollout status.", r.GetId(), rolloutState(r), firstFew(r.GetCohort()))
	}
}

// namedRollout returns the rollout whose id is the argument. Without one it returns the newest, if there is any.
func (c *client) namedRollout(ctx context.Context, args []string) (_ *musterv1.GetRolloutResponse, err error) {
	var id uint64
	if len(args) > 0 {
		if id, err = parseRev(args[0]); err != nil || id == 0 {
			return nil, cmdline.Usagef("%q is not the id of a rollout; muster history lists them", args[0])
		}
	}
	resp, err := c.getRollout(ctx, id)
	if err == nil && resp.GetRollout() == nil && id != 0 {
		return nil, &cmdline.Failure{Err: fmt.Errorf("the history of group %s has no rollout %d", c.Group, id), Code: cmdline.ExitNotFound, Try: "muster history -g " + cmdline.ShellQuote(c.Group)}
	}
	return resp, err
}

// steeredRollout is namedRollout for a rollout that must be running or paused.
func (c *client) steeredRollout(ctx context.Context, args []string) (*musterv1.Rollout, error) {
	resp, err := c.namedRollout(ctx, args)
	r := resp.GetRollout()
	switch {
	case err != nil || (r != nil && r.GetEndedRevision() == 0):
		return r, err
	case len(args) == 0:
		err = fmt.Errorf("group %s has no running rollout", c.Group)
	default:
		err = fmt.Errorf("rollout %d has ended, so nothing was changed: %s in %s: %s", r.GetId(), rolloutState(r), rev(r.GetEndedRevision()), cmdline.OrDash(c.rolloutNamer(ctx, r).In(r.GetReason())))
	}
	return nil, &cmdline.Failure{Err: err, Code: cmdline.ExitConflict, Try: "muster rollout status -g " + cmdline.ShellQuote(c.Group)}
}

func rolloutStatusCommand(a *cmdline.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "status [ID]",
		Short: "Show the group's rollout, or how the last one ended",
		Long: `Show the steps and gates of the group's rollout, or how the last one ended. With an id from
muster history it shows that rollout. With --watch it prints the progress until the rollout
ends, and exits with 8 if it was reverted or aborted.`,
		Example: "  muster rollout status -g edge\n  muster rollout status --watch\n  muster rollout status 42\n  muster rollout status --groups env=prod",
		Args:    cobra.MaximumNArgs(1),
	}
	watch := cmd.Flags().BoolP("watch", "w", false, "follow the rollout until it ends")
	a.GroupFlag(cmd)
	var groups groupFlags
	groups.add(a, cmd, "group")
	a.OutputFlag(cmd)
	cmd.RunE = connected(a, func(cmd *cobra.Command, args []string, c *client) error {
		if groups.several && len(args) > 0 {
			return cmdline.Usagef("a rollout's id belongs to one group; select it with -g")
		} else if groups.several {
			return showRollouts(cmd.Context(), c, &groups, *watch)
		}
		resp, err := c.namedRollout(cmd.Context(), args)
		if err != nil {
			return err
		} else if resp.GetRollout() == nil {
			return &cmdline.Failure{Err: fmt.Errorf("the history of group %s has no rollout", c.Group), Code: cmdline.ExitNotFound, Try: "muster apply FILE --rollout 5%:2m,100%"}
		}
		if *watch {
			if resp, err = c.followRollout(cmd.Context(), resp.GetRollout().GetId(), nil); err != nil {
				return err
			}
		}
		if err := a.Print(resp, func(t *cmdline.Table) { c.fillRollout(cmd.Context(), t, resp) }); err != nil || !*watch {
			return err
		}
		return c.outcome(cmd.Context(), resp.GetRollout())
	})
	return cmd
}

func rolloutActionCommand(a *cmdline.App, action musterv1.RolloutAction, help string) *cobra.Command {
	name := strings.ToLower(strings.TrimPrefix(action.String(), "ROLLOUT_ACTION_"))
	cmd := &cobra.Command{
		Use:     name + " [ID]",
		Short:   help,
		Long:    help + ".\n\nWith an id it fails if that rollout has ended, instead of acting on a later one.",
		Example: "  muster rollout " + name + " -g edge -m REASON\n  muster rollout " + name + " 42",
		Args:    cobra.MaximumNArgs(1),
	}
	message := cmd.Flags().StringP("message", "m", "", "reason for the history")
	var step uint32
	if action == musterv1.RolloutAction_ROLLOUT_ACTION_APPROVE {
		cmd.Flags().Uint32Var(&step, "step", 0, "fail unless the rollout is at this step, counted from 1")
	}
	a.GroupFlag(cmd)
	a.OutputFlag(cmd)
	cmd.RunE = connected(a, func(cmd *cobra.Command, args []string, c *client) error {
		r, err := c.steeredRollout(cmd.Context(), args)
		if err != nil {
			return err
		}
		req := &musterv1.ChangeRolloutRequest{Group: c.Group, Id: r.GetId(), Action: action, Message: *message}
		subject := fmt.Sprint("rollout ", r.GetId())
		if action == musterv1.RolloutAction_ROLLOUT_ACTION_APPROVE { // never the next step, if the rollout advances meanwhile
			index := cmp.Or(step, r.GetStep()+1) - 1
			req.Step, subject = &index, fmt.Sprintf("step %d of %s", index+1, subject)
		}
		resp, err := musterv1.NewRolloutServiceClient(c.Servers).ChangeRollout(cmd.Context(), req)
		if err != nil {
			return c.noGroup(err)
		}
		if action == musterv1.RolloutAction_ROLLOUT_ACTION_ABORT {
			c.sayKeptCredentials(cmd.Context(), r.GetId())
		}
		return a.Print(resp, func(t *cmdline.Table) {
			t.Text("%s %sed", subject, strings.TrimSuffix(name, "e"))
			t.Text("group %s → %s", c.Group, rev(resp.GetRevision()))
		})
	})
	return cmd
}

// sayKeptCredentials warns if the end of a rollout has not undone its credentials.
func (c *client) sayKeptCredentials(ctx context.Context, id uint64) {
	resp, _ := c.getRollout(ctx, id) // the abort has succeeded, and rollout status says the same
	if _, kept, found := strings.Cut(resp.GetRollout().GetReason(), steering.KeptCredentials); found {
		c.App.Say("Warning: %s%s", steering.KeptCredentials, cmdline.Shown(kept))
	}
}

// followRollout prints the progress of a rollout until it ends, in whichever way. It gives up when outdated, which
// may be nil, returns true.
func (c *client) followRollout(ctx context.Context, id uint64, outdated func(*musterv1.GetRolloutResponse) bool) (*musterv1.GetRolloutResponse, error) {
	ctx, giveUp := context.WithCancel(ctx)
	defer giveUp()
	said := ""
	last, err := c.API.WaitRollout(ctx, c.Group, id, func(resp *musterv1.GetRolloutResponse) {
		r, status := resp.GetRollout(), resp.GetProgress().GetStatus()
		// Counts and times change with every poll; the words before them say what the step waits for.
		line := fmt.Sprintf("Step %d of %d, %s: ", r.GetStep()+1, len(r.GetPlan().GetSteps()), cmdline.Plural(int(resp.GetProgress().GetCohort()), "data plane"))
		if key := line + status[:strings.IndexAny(status+"0", "0123456789")]; status != "" && key != said {
			c.App.Say("%s%s", line, status)
			said = key
		}
		if outdated != nil && outdated(resp) {
			giveUp()
		}
	})
	if last.GetRollout().GetEndedRevision() != 0 {
		return last, nil
	}
	if last != nil && status.Code(err) == codes.NotFound {
		if g, gone := c.GetGroup(ctx, &musterv1.GetGroupRequest{Group: c.Group}); gone == nil && g.GetGroup().GetEpoch() != last.GetRollout().GetEpoch() {
			return nil, &cmdline.Failure{Err: fmt.Errorf("rollout %d was undone: the cluster was restored to a time before it", id), Code: cmdline.ExitReverted}
		}
	}
	return nil, c.noGroup(err)
}

// outcome returns an error unless an ended rollout has finished.
func (c *client) outcome(ctx context.Context, r *musterv1.Rollout) error {
	if r.GetState() == musterv1.RolloutState_ROLLOUT_STATE_FINISHED {
		return nil
	}
	return &cmdline.Failure{
		Err:  fmt.Errorf("rollout %d was %s in %s: %s", r.GetId(), rolloutState(r), rev(r.GetEndedRevision()), cmdline.OrDash(c.rolloutNamer(ctx, r).In(r.GetReason()))),
		Code: cmdline.ExitReverted, Try: fmt.Sprintf("muster rollout status %d -g %s", r.GetId(), cmdline.ShellQuote(c.Group)),
	}
}

func rolloutState(r *musterv1.Rollout) string {
	return strings.ToLower(strings.TrimPrefix(r.GetState().String(), "ROLLOUT_STATE_"))
}

// rolloutEvent describes a transition for the history.
func rolloutEvent(e *musterv1.RolloutEvent) string {
	action := strings.ToLower(strings.TrimPrefix(e.GetAction().String(), "ROLLOUT_ACTION_"))
	if e.GetAction() == musterv1.RolloutAction_ROLLOUT_ACTION_HOLD {
		action = "held for approval"
	}
	if replaced := e.GetReplaced(); replaced != nil {
		action += fmt.Sprint(", replaces rollout ", replaced.GetId())
	}
	return fmt.Sprintf("rollout %d, step %d: %s", e.GetRollout().GetId(), e.GetRollout().GetStep()+1, action)
}

// describePlan returns a group's plan, and says if it misses the group's main writer.
func describePlan(g *musterv1.Group) string {
	if g.GetType() == state.TypeIngressController {
		return g.GetRollout() + " (does not stage the changes of the Kubernetes controller)"
	}
	return g.GetRollout()
}

// replacements returns the ids of the rollout that r replaced and of the one that replaced r. Each is 0 if
// there is none, or the history does not say.
func (c *client) replacements(ctx context.Context, r *musterv1.Rollout) (replaces, replacedBy uint64) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	resp, _ := c.ListRevisions(ctx, &musterv1.ListRevisionsRequest{Group: c.Group, Stale: true, MaxChanges: new(uint32)})
	return replacementsIn(resp.GetRevisions(), r.GetId())
}

func replacementsIn(revisions []*musterv1.Revision, id uint64) (replaces, replacedBy uint64) {
	for _, revision := range revisions {
		switch e := revision.GetRollout(); {
		case e.GetReplaced() == nil:
		case e.GetRollout().GetId() == id:
			replaces = e.GetReplaced().GetId()
		case e.GetReplaced().GetId() == id:
			replacedBy = e.GetRollout().GetId()
		}
	}
	return replaces, replacedBy
}

// fillWait adds why a running rollout needs an approval, and when it runs out of time.
func fillWait(t *cmdline.Table, group string, r *musterv1.Rollout, p *musterv1.RolloutProgress, now time.Time, named display.Namer) {
	if r.GetEndedRevision() != 0 {
		return
	}
	if r.GetHeld() != "" && !r.GetApproved() {
		t.Row("held", named.In(r.GetHeld()))
	}
	if (r.GetHeld() != "" || p.GetWaitsForApproval()) && !r.GetApproved() {
		t.Row("needs", steering.Command(group, r, p))
	}
	if at := r.GetDeadline(); at != nil {
		t.Row("deadline", fmt.Sprintf("reverts in %s unless the step passes", cmdline.ShortDuration(max(at.AsTime().Sub(now), 0))))
	}
}

// editorsBlocked is the consequence of an owner's running rollout. The editors cannot approve it.
const editorsBlocked = "the group's editors are blocked from staging changes until it ends"

// noTrafficCheck says that nothing has shown whether a change breaks requests.
const noTrafficCheck = "no traffic was checked"

// idleNote says which steps of a rollout, which may be nil, have passed with --pass-idle; it is empty for none.
func idleNote(r *musterv1.Rollout) string {
	switch idle, steps := int(r.GetIdleSteps()), len(r.GetPlan().GetSteps()); idle {
	case 0:
		return ""
	case steps:
		return noTrafficCheck + ": there was too little"
	default:
		return fmt.Sprintf("%s in %d of %d steps: there was too little", noTrafficCheck, idle, steps)
	}
}

// noCohort describes the cohort of a rollout that has not begun its first step.
const noCohort = "none yet; the traffic before the first step is being counted"

func (c *client) fillRollout(ctx context.Context, t *cmdline.Table, resp *musterv1.GetRolloutResponse) {
	r, p, named := resp.GetRollout(), resp.GetProgress(), c.rolloutNamer(ctx, resp.GetRollout())
	t.Row("rollout", fmt.Sprintf("%d, %s", r.GetId(), rolloutState(r)))
	t.Row("started", strings.TrimSuffix(fmt.Sprintf("%s by %s: %s", c.App.Env.Ago(r.GetStartedAt()), cmdline.OrDash(r.GetAuthor()), r.GetMessage()), ": "))
	replaces, replacedBy := c.replacements(ctx, r)
	if replaces != 0 {
		t.Row("replaces", fmt.Sprint("rollout ", replaces))
	}
	if replacedBy != 0 {
		t.Row("replaced by", fmt.Sprint("rollout ", replacedBy))
	}
	if r.GetOwner() != "" {
		t.Row("owner", r.GetOwner()+", whose grant an approval needs; "+editorsBlocked)
	}
	if r.GetPlan().GetPassIdle() {
		t.Row("plan", r.GetPlan().GetText()+", with --pass-idle")
	} else {
		t.Row("plan", r.GetPlan().GetText())
	}
	t.Row("step", fmt.Sprintf("%d of %d, %s", r.GetStep()+1, len(r.GetPlan().GetSteps()), describeStep(r)))
	switch {
	case r.GetEndedRevision() != 0:
		t.Row("ended", rev(r.GetEndedRevision())+": "+cmdline.OrDash(named.In(r.GetReason())))
	case p == nil:
		t.Row("status", "unknown: no leader has looked at this step yet")
		t.Row("cohort", cmp.Or(firstFew(r.GetCohort()), noCohort))
	case len(r.GetCohort()) == 0:
		t.Row("status", named.In(p.GetStatus()))
		t.Row("cohort", noCohort)
	default:
		t.Row("status", named.In(p.GetStatus()))
		t.Row("cohort", fmt.Sprintf("%d of %d have acknowledged: %s", p.GetAcked(), p.GetCohort(), firstFew(r.GetCohort())))
		rest := cmdline.Plural(int(p.GetRest()), "data plane")
		if n := p.GetIneligible(); n > 0 {
			rest += fmt.Sprintf(", of which %d cannot take part", n)
		}
		t.Row("rest", rest)
	}
	if note := idleNote(r); note != "" {
		t.Row("idle", note)
	}
	fillWait(t, c.Group, r, p, c.App.Env.Now(), named)
	if staged := r.GetStaged(); len(staged) > 0 {
		t.Row("staged", named.In(firstFew(each(staged, display.Title))))
	}
	if len(p.GetOffline()) > 0 {
		t.Row("offline", firstFew(p.GetOffline())+"; they keep what they have until they reconnect")
	}
	fillStaged(t, p)
	if len(p.GetGates()) > 0 {
		t.Text("")
		t.Header("GATE", "RESULT", "ROUTE", "COHORT", "REST")
	}
	for _, g := range p.GetGates() {
		t.Row(g.GetName(), g.GetResult(), cmdline.OrDash(g.GetRoute()), shareOf(g.GetName(), g.GetCohortShare(), g.GetCohortRequests()), shareOf(g.GetName(), g.GetRestShare(), g.GetRestRequests()))
	}
}

// fillStaged says what measures each staged object.
func fillStaged(t *cmdline.Table, p *musterv1.RolloutProgress) {
	if len(p.GetChanges()) == 0 {
		return
	}
	t.Text("")
	t.Header("CHANGE", "EVIDENCE", "DETAIL")
	for _, c := range p.GetChanges() {
		class := strings.ToLower(strings.TrimPrefix(c.GetEvidence().String(), "CHANGE_EVIDENCE_"))
		t.Row(display.Title(c.GetKey()), strings.ReplaceAll(class, "_", " "), c.GetDetail())
	}
	if n := p.GetOmittedChanges(); n > 0 {
		t.Text("and %d more", n)
	}
}

func shareOf(gate string, share float64, requests uint64) string {
	if gate == "dependencies" {
		return fmt.Sprintf("%.0f of %s", share*float64(requests), cmdline.Plural(int(requests), "data plane"))
	}
	if requests == 0 {
		return "no requests"
	}
	if gate == "volume" { // it counts the expected requests, not those that came
		return fmt.Sprintf("%.1f%% of %d missing", 100*share, requests)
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
	return who + " for " + cmdline.ExactDuration(step.GetHold().AsDuration())
}

func firstFew(names []string) string { return firstOf(names, 5) }

// firstOf joins a few names, and counts the others.
func firstOf(names []string, few int) string {
	if len(names) > few {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:few], ", "), len(names)-few)
	}
	return strings.Join(names, ", ")
}
