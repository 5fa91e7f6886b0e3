package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/cmd/muster/internal/fanout"
	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/steering"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// longestHolds is how long the remaining steps of a rollout may hold for a release that keeps going to follow it.
const longestHolds = 10 * time.Minute

// settle follows the rollout of a committed group, waits for its data planes, and ends the group. If the release keeps
// going, it leaves a rollout that waits or that holds for longer than holds. If the release stops, it aborts the rollout.
func (r *groupRelease) settle(ctx context.Context, t *target, holds time.Duration) {
	if t.result == nil {
		return
	}
	id, last := t.row.Rollout, t.revisit || r.urgent
	if r.urgent && id == 0 && fanout.Offline(t.group) && t.group.GetMinDataPlanes() == 0 && r.offlineCounts()[t.Group] != nil {
		r.succeed(t, r.offlineCounts()[t.Group], nil)
		return
	}
	patience := fanout.Patience{Holds: holds, Grace: r.write.timeout}
	var left error // why the rollout is no longer followed
	aborted, w := false, *r.write
	w.outdated = func(status *musterv1.GetRolloutResponse) bool {
		t.sayApproval(status)
		if r.stopped() {
			left = r.abort(ctx, t)
			aborted = left == nil
		} else if r.keepGoing {
			left = t.stillWaiting(status, patience.Exhausted(status, time.Now()))
		}
		return left != nil
	}
	acks, err := w.follow(ctx, t.client, t.result, id)
	if err == nil {
		err = t.checkRefusals(ctx, acks)
	}
	if err == nil && acks.GetConnected() == 0 && !fanout.Offline(t.group) { // the change may have ended them
		lost := joinDetails("the group has lost all its data planes since the command began", offlineNote(acks))
		err = &cmdline.Failure{Err: errors.New(lost), Code: cmdline.ExitTimeout, Try: "muster dp status -g " + t.Group}
	}
	switch code, _ := cmdline.Classify(err); {
	case err == nil:
		r.succeed(t, acks, w.finished)
	case left != nil && r.keepGoing && !last:
		t.App.Say("%s; continuing with the other groups", left)
		t.revisit = true
	case left != nil && r.keepGoing:
		t.fail(ctx, resultWaiting, left)
		r.sayEnded(t)
	case left != nil:
		r.fail(ctx, t, left)
	case aborted && code == cmdline.ExitReverted:
		t.fail(ctx, resultAborted, err)
		r.sayEnded(t)
	default:
		r.fail(ctx, t, err)
	}
}

// offlineGroups returns the counts of the groups that have no connected data plane; none if the call fails.
func (c *client) offlineGroups(ctx context.Context) map[string]*musterv1.WaitResponse {
	resp, _ := c.Fleet.ListGroupSummaries(ctx, &musterv1.ListGroupSummariesRequest{})
	groups := map[string]*musterv1.WaitResponse{}
	for _, summary := range resp.GetSummaries() {
		if n := summary.GetDataPlanes(); n.GetSynced()+n.GetStale()+n.GetNacked() == 0 {
			groups[summary.GetGroup().GetId()] = &musterv1.WaitResponse{Offline: n.GetOffline() - n.GetStopped(), Stopped: n.GetStopped()}
		}
	}
	return groups
}

// succeed ends a group whose connected data planes all have the change. finished is its rollout, or nil.
func (r *groupRelease) succeed(t *target, acks *musterv1.WaitResponse, finished *musterv1.Rollout) {
	changes, result := t.result.GetChanges(), resultDone
	switch {
	case r.check != nil && len(changes) == 0:
		result = resultAbsent
	case acks.GetConnected() == 0:
		result = resultStored
	case different(nil, changes) == nil && t.row.Rollout == 0:
		result = resultUnchanged
	}
	t.succeed(result, summary(changes), t.partial, ackNote(acks), r.trafficNote(t, finished))
	r.sayEnded(t)
}

// trafficNote says that no gate has judged a group's change, if the command's flags suggest that one would.
func (r *groupRelease) trafficNote(t *target, finished *musterv1.Rollout) string {
	if finished != nil {
		return idleNote(finished)
	}
	expectsGates := len(r.flags.waves) > 0 || r.flags.undo || r.write.passIdle
	switch {
	case !expectsGates || t.group.GetTemplate() != "" || different(nil, t.result.GetChanges()) == nil:
		return ""
	case t.group.GetRollout() == "" && r.write.rollout == "":
		return noTrafficCheck + ": the group has no plan"
	}
	return noTrafficCheck + ": the change was not staged"
}

// ackNote says how many data planes a wait that was met has covered.
func ackNote(acks *musterv1.WaitResponse) string {
	note := "no data plane is connected"
	if n := acks.GetConnected(); n > 0 {
		note = fmt.Sprintf("%d of %s acknowledged", acks.GetAcked(), cmdline.Plural(int(n), "data plane"))
	}
	if n := acks.GetAckedRefusing(); n > 0 {
		note += fmt.Sprintf(", but %d still refuse other resources", n)
	}
	return joinDetails(note, offlineNote(acks))
}

// checkRefusals fails if data planes have acknowledged the revision, but refuse an object of the transaction that an
// earlier revision wrote. That happens when a failed command is repeated.
func (t *target) checkRefusals(ctx context.Context, acks *musterv1.WaitResponse) error {
	if acks.GetAckedRefusing() == 0 {
		return nil
	}
	written := map[resource.Key]bool{}
	for _, change := range t.result.GetChanges() {
		written[resource.KeyFromProto(change.GetKey())] = true
	}
	resp, err := t.Fleet.ListDataPlanes(ctx, &musterv1.ListDataPlanesRequest{Group: t.Group})
	for _, dp := range resp.GetDataPlanes() {
		for _, refusal := range dp.GetRefusals() {
			i := slices.IndexFunc(refusal.GetObjects(), func(key *musterv1.ResourceKey) bool { return written[resource.KeyFromProto(key)] })
			if i >= 0 && dp.GetState() != musterv1.DataPlaneState_DATA_PLANE_STATE_OFFLINE {
				return &cmdline.Failure{Err: fmt.Errorf("%s still refuses %s", dp.GetId(), display.Title(refusal.GetObjects()[i])), Code: cmdline.ExitTimeout, Try: "muster dp status -g " + t.Group}
			}
		}
	}
	return err
}

// nextCommand returns the command with which a person ends the wait of a running rollout, or "" if it needs none.
func (g *groupRun) nextCommand(status *musterv1.GetRolloutResponse) string {
	switch r := status.GetRollout(); {
	case r.GetState() == musterv1.RolloutState_ROLLOUT_STATE_PAUSED:
		return fmt.Sprintf("muster rollout resume %d -g %s", r.GetId(), g.Group)
	case fanout.NeedsApproval(status):
		return steering.Command(g.Group, r, status.GetProgress())
	}
	return ""
}

// advisesAbort reports whether a rollout that is not paused waits for a person while its cohort looks worse.
func advisesAbort(status *musterv1.GetRolloutResponse) bool {
	r := status.GetRollout()
	return r.GetState() == musterv1.RolloutState_ROLLOUT_STATE_RUNNING && fanout.NeedsApproval(status) && steering.LooksWorse(r, status.GetProgress())
}

// sayApproval prints the command that a rollout waits for, when that changes.
func (g *groupRun) sayApproval(status *musterv1.GetRolloutResponse) {
	command := g.nextCommand(status)
	switch {
	case command == "" || command == g.suggested:
	case advisesAbort(status):
		g.App.Say("The cohort looks worse. Unless that is intended: %s", command)
	default:
		g.App.Say("To continue: %s", command)
	}
	g.suggested = command
}

// stillWaiting returns the error for a rollout that is left running for a reason, and nil without a reason.
func (t *target) stillWaiting(status *musterv1.GetRolloutResponse, reason string) error {
	if reason == "" {
		return nil
	}
	try := t.nextCommand(status)
	id, detail, blocked := status.GetRollout().GetId(), try, ""
	if try == "" {
		detail, try = status.GetProgress().GetStatus(), fmt.Sprintf("muster rollout status %d --watch -g %s", id, t.Group)
	}
	if t.App.Owner != "" {
		blocked = editorsBlocked
	}
	return &cmdline.Failure{Err: errors.New(joinDetails(fmt.Sprintf("rollout %d %s", id, reason), blocked, detail)), Code: cmdline.ExitTimeout, Try: try}
}

// abort aborts the group's rollout, unless it has just ended.
func (r *groupRelease) abort(ctx context.Context, t *target) error {
	id := t.row.Rollout
	_, err := musterv1.NewRolloutServiceClient(t.Servers).ChangeRollout(ctx, &musterv1.ChangeRolloutRequest{
		Group: t.Group, Id: id, Action: musterv1.RolloutAction_ROLLOUT_ACTION_ABORT, Message: "the same change has failed in another group", // tenants must not learn which
	})
	if err == nil {
		return nil
	}
	if status, _ := t.getRollout(ctx, id); status.GetRollout().GetEndedRevision() != 0 {
		return nil
	}
	code, _ := cmdline.Classify(err)
	return &cmdline.Failure{Err: fmt.Errorf("rollout %d could not be aborted: %s", id, cmdline.Message(err)), Code: code, Try: fmt.Sprintf("muster rollout abort %d -g %s", id, t.Group)}
}
