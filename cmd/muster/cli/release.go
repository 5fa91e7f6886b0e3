package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/cmd/muster/internal/fanout"
	"github.com/musterhq/muster/internal/display"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// writePass says why the code for one group runs. In a release it neither asks nor waits: the release does.
type writePass int

const (
	onlyPass    writePass = iota // the command has one group
	dryRunPass                   // a release checks the group
	comparePass                  // as dryRunPass, regardless of the group's rollout and plan
	commitPass                   // a release changes the group
)

// groupWrite is a command's transaction in any one group.
type groupWrite struct {
	write *writeFlags
	// run is the code for one group. It ends with w.waitFor.
	run func(ctx context.Context, c *client, w *writeFlags) error
	// confirms selects the changes that need a confirmation unless yes is set, and may be nil. verb says what they do.
	confirms func(*musterv1.ResourceChange) bool
	verb     string
	yes      bool
	// revokes is set if the command only deletes consumers and credentials.
	revokes bool
	// check is set for a command that names objects, which a group may lack. It fails if all groups have lacked one.
	check func() error
}

// groupRelease is a write in several groups. It keeps no state between runs: a repeated command finds the groups that are
// equal, and still follows their rollouts and waits for their data planes.
type groupRelease struct {
	*groupJob
	groupWrite
	// urgent makes all groups change at once. keepGoing is also set then.
	urgent, keepGoing bool
	calls             chan struct{} // bounds the writes of a large wave
	// notesChanges is set with --undo, and otherwise if the output is for people.
	notesChanges bool
	// offlineCounts returns what a wait would find in the groups without connected data planes, from one call for all.
	offlineCounts func() map[string]*musterv1.WaitResponse

	mu sync.Mutex
	// failure is the error that has stopped the release, and failedGroup its group.
	failure     error
	failedGroup string
	// changed are the groups in which this run has made a revision, oldest first.
	changed []*target
	ended   int
}

// target is a group of a release.
type target struct {
	*groupRun
	// preview and result are the responses to the dry run and to the transaction.
	preview, result *musterv1.CommitResponse
	// inverse undoes the difference of the dry run, for --undo in a group whose history has lost the revision. It is nil if
	// that cannot be done.
	inverse []*musterv1.Change
	// revisit is set if the release has left the group's rollout running, to look at it again at the end.
	revisit bool
	// overrides is set once the group's rollout has held back an owner's urgent write. The write then aborts the rollout.
	overrides bool
}

// releaseRounds is how often a release includes the groups that were created or relabelled while it ran.
const releaseRounds = 3

// runRelease makes a write in the selected groups, and prints a row for each.
func runRelease(ctx context.Context, c *client, flags *groupFlags, command groupWrite) error {
	job, err := newGroupJob(ctx, c, flags)
	if err != nil {
		return err
	}
	r := &groupRelease{groupJob: job, groupWrite: command, calls: make(chan struct{}, parallelCalls)}
	r.urgent = command.write.urgent || (command.revokes && len(flags.waves) == 0 && !flags.undo)
	r.keepGoing = r.urgent || flags.keepGoing
	r.notesChanges = flags.undo || (c.App.Output != "json" && c.App.Output != "yaml")
	r.offlineCounts = sync.OnceValue(func() map[string]*musterv1.WaitResponse { return c.offlineGroups(ctx) })
	for round, runs := 1, job.runs; len(runs) > 0; round++ {
		err = r.round(ctx, each(runs, func(g *groupRun) *target { return &target{groupRun: g} }))
		if err != nil && round == 1 {
			return err // not confirmed
		}
		if err != nil || r.failure != nil || ctx.Err() != nil || command.write.dryRun || len(flags.selector.Names) > 0 {
			break
		}
		if runs, err = job.addGroups(ctx); len(runs) > 0 {
			r.App.Say("Also selected since the start: %s.", firstFew(each(runs, func(g *groupRun) string { return g.row.Group })))
		}
		if len(runs) > 0 && round == releaseRounds {
			err = &cmdline.Failure{Err: errors.New("new groups keep appearing"), Code: cmdline.ExitConflict, Try: "the same command again"}
			break
		}
	}
	if r.failure != nil && flags.undo {
		r.undo(ctx)
	}
	if err == nil && command.check != nil && !slices.ContainsFunc(job.runs, func(g *groupRun) bool { return !g.row.OK }) {
		err = command.check()
	}
	r.addUncertified(ctx)
	if finished := job.finish(ctx, cmp.Or(r.failure, err), job.fillRows); err == nil || ctx.Err() != nil {
		return finished
	}
	return err
}

// round checks, confirms and changes some groups. It returns an error only if the changes are not confirmed.
func (r *groupRelease) round(ctx context.Context, targets []*target) error {
	r.warnOfUnplanned(targets)
	if !r.urgent || r.confirms != nil || r.write.dryRun {
		inParallel(ctx, parallelCalls, targets, func(t *target) { r.dryRun(ctx, t) })
		if r.write.dryRun || ctx.Err() != nil {
			return nil
		}
		if r.failure != nil {
			r.App.Say("The dry run has failed in group %s, so the groups are not changed. --keep-going changes those that pass.", r.failedGroup)
			return nil
		}
		targets = slices.DeleteFunc(targets, func(t *target) bool { return t.err != nil })
		if err := r.confirm(targets); err != nil {
			return err
		}
	}
	if r.urgent { // no write may queue behind a wait
		inParallel(ctx, parallelCalls, targets, func(t *target) { r.commit(ctx, t) })
		inParallel(ctx, parallelWaits, targets, func(t *target) { r.settle(ctx, t, 0) })
		return nil
	}
	patience := longestHolds
	if len(r.flags.waves) == 0 { // the user has not asked for a pace, so a slow plan must not delay the others
		patience = r.write.timeout
	}
	waves := fanout.Waves(targets, r.flags.waves, func(t *target) bool { return fanout.Offline(t.group) })
	for i, wave := range waves {
		if r.stopped() || ctx.Err() != nil {
			break
		}
		r.App.Say("Wave %d of %d: %s", i+1, len(waves), firstFew(each(wave, func(t *target) string { return t.row.Group })))
		inParallel(ctx, parallelWaits, wave, func(t *target) {
			r.commit(ctx, t)
			r.settle(ctx, t, patience)
		})
	}
	left := slices.DeleteFunc(targets, func(t *target) bool { return !t.revisit })
	inParallel(ctx, parallelWaits, left, func(t *target) { r.settle(ctx, t, longestHolds) })
	return nil
}

// warnOfUnplanned says in which groups --waves and --undo cannot notice a change that breaks traffic.
func (r *groupRelease) warnOfUnplanned(targets []*target) {
	if (len(r.flags.waves) == 0 && !r.flags.undo) || r.revokes {
		return
	}
	var groups []string
	for _, t := range targets {
		if plan := cmp.Or(r.write.rollout, t.group.GetRollout(), "none"); plan == "none" && t.group.GetTemplate() == "" {
			groups = append(groups, t.row.Group)
		}
	}
	if len(groups) > 0 {
		r.App.Say("warning: no rollout plan checks the traffic in %s: a change that data planes accept passes there, even if every request fails. "+
			"Give each group a plan, or pass one such as --rollout 25%%:2m,100%%.", firstFew(groups))
	}
}

// attempt runs the code for one group, and returns the flags in which that code has left its result.
func (r *groupRelease) attempt(ctx context.Context, t *target, pass writePass) (*writeFlags, error) {
	r.calls <- struct{}{}
	defer func() { <-r.calls }()
	w := *r.write
	w.pass, w.dryRun, w.wait, w.now = pass, pass != commitPass, false, t.overrides
	w.unconfirmedUrgent = r.urgent && (r.confirms == nil || r.yes)
	if t.group.GetTemplate() != "" { // it never has data planes
		w.rollout = "none"
	}
	t.stdout.Reset()
	t.partial = ""
	return &w, r.run(ctx, t.client, &w)
}

// dryRun checks a group. A refusal by a rollout is final only if the release would neither wait for that rollout nor
// continue without the group: otherwise the real transaction is still sent, and commits its urgent part.
func (r *groupRelease) dryRun(ctx context.Context, t *target) {
	w, err := r.attempt(ctx, t, dryRunPass)
	if blocked, ok := errors.AsType[blockedError](err); ok && !r.write.dryRun {
		awaitsRollout := r.write.wait && blocked.rollout != 0
		continuesWithout := r.keepGoing || t.refusedAsOffline(err)
		if awaitsRollout || continuesWithout {
			w, err = r.attempt(ctx, t, comparePass)
		}
	}
	t.preview = w.result
	if !w.unconfirmedUrgent {
		t.baseline.pinned = t.baseline.compared
	}
	if err != nil {
		r.fail(ctx, t, err)
	} else if r.write.dryRun {
		t.row.Revision = t.preview.GetRevision()
		t.succeed(resultChecked, summary(t.preview.GetChanges()), t.partial)
	} else {
		t.stdout.Reset() // a group that is skipped has no output
		if r.flags.undo {
			t.inverse = t.inverseOf(ctx, t.preview.GetChanges())
		}
	}
}

// refusedAsOffline reports whether the group's plan refuses a change for lack of data planes. That says nothing about the change.
func (t *target) refusedAsOffline(err error) bool {
	blocked, ok := errors.AsType[blockedError](err)
	return ok && blocked.rollout == 0 && fanout.Offline(t.group)
}

// confirm lists the changes that need a confirmation, and asks once.
func (r *groupRelease) confirm(targets []*target) error {
	if r.confirms == nil {
		return nil
	}
	objects, groups := 0, 0
	for _, t := range targets {
		var names []string
		called := display.Changes(t.preview.GetChanges())
		for _, change := range t.preview.GetChanges() {
			if r.confirms(change) {
				names = append(names, called.Of(resource.KeyFromProto(change.GetKey())))
			}
		}
		if len(names) > 0 {
			objects, groups = objects+len(names), groups+1
			t.App.Say("will %s %s", r.verb, firstOf(names, 20))
		}
	}
	action := fmt.Sprintf("%s %s in %s", r.verb, cmdline.Plural(objects, "resource"), cmdline.Plural(groups, "group"))
	return r.App.Confirm(r.yes || groups == 0, action, cmdline.Plural(groups, "group"), "the same command with")
}

// commit sends the transaction of a group. Afterwards t.result is nil unless it has succeeded.
func (r *groupRelease) commit(ctx context.Context, t *target) {
	for !r.stopped() {
		w, err := r.attempt(ctx, t, commitPass)
		blocked, isBlocked := errors.AsType[blockedError](err)
		// Only a rollout that stages one of the owner's objects holds such a write back, and a tenant could pause it for ever.
		heldBack := isBlocked || w.staged != 0
		urgentOfOwner := r.urgent && r.write.rollout == "none" && t.App.Owner != ""
		if heldBack && urgentOfOwner && !t.overrides {
			t.overrides = true
			continue
		}
		if blocked.rollout != 0 && r.write.wait && !r.keepGoing {
			t.App.Say("Waiting for rollout %d to end, because the change must be staged after it.", blocked.rollout)
			if _, err = t.followRollout(ctx, blocked.rollout, func(*musterv1.GetRolloutResponse) bool { return r.stopped() }); err == nil || r.stopped() {
				continue
			}
		}
		if w.result != nil {
			t.row.Revision, t.row.Rollout = w.result.GetRevision(), w.staged
			r.noteChange(t, w.result)
		}
		if err != nil {
			r.fail(ctx, t, err)
		} else {
			t.result = w.result
			t.row.Result, t.row.Detail = resultCommitted, "not acknowledged yet; run the command again to continue"
		}
		return
	}
}

// stopped reports whether a group has failed, and the release must not change others.
func (r *groupRelease) stopped() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.failure != nil
}

// fail ends a group with an error, and stops the release unless it keeps going.
func (r *groupRelease) fail(ctx context.Context, t *target, err error) {
	result, offline := resultFailed, t.refusedAsOffline(err)
	code, _ := cmdline.Classify(err)
	switch blocked, _ := errors.AsType[blockedError](err); {
	case blocked.rollout != 0:
		why, _, _ := strings.Cut(blocked.Error(), "; ") // its advice is for one group
		result, err = resultWaiting, &cmdline.Failure{Err: errors.New(why), Code: code, Try: fmt.Sprintf("muster rollout status %d -g %s, and this command again when it has ended", blocked.rollout, t.row.Group)}
	case code == cmdline.ExitReverted:
		result = resultReverted
	case code == cmdline.ExitInvalid || code == cmdline.ExitConflict || code == cmdline.ExitDenied:
		result = resultRefused
	}
	r.mu.Lock()
	if r.failure == nil && !r.keepGoing && !offline && ctx.Err() == nil {
		r.failure, r.failedGroup = err, t.row.Group
	}
	r.mu.Unlock()
	t.fail(ctx, result, err)
	t.row.Detail = joinDetails(t.partial, t.row.Detail)
	r.sayEnded(t)
}

// sayEnded prints the progress.
func (r *groupRelease) sayEnded(t *target) {
	r.mu.Lock()
	r.ended++
	ended := r.ended
	r.mu.Unlock()
	t.App.Say("%s (%d of %d)", t.row.Result, ended, len(r.runs))
}
