package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	musterclient "github.com/musterhq/muster/client"
	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// defaultWait is the default time limit of a wait.
const defaultWait = 30 * time.Second

func waitCommand(a *cmdline.App) *cobra.Command {
	var condition, revision string
	var minimum uint32
	var timeout time.Duration
	var groups groupFlags
	cmd := &cobra.Command{
		Use:   "wait",
		Short: "Wait until data planes have acknowledged a revision",
		Long: `Wait until a revision is acknowledged by the percentage of connected data planes in --for.
Exit code 7 means a timeout, or that all other data planes refuse the revision; the
missing ones are listed. Offline data planes are counted, but not waited for. At least
--min-data-planes must be connected, or the group's minimum if that is higher.`,
		Example: `  muster wait --for acked=100% --revision 42 --timeout 30s
  muster wait -g edge --for acked=95% --min-data-planes 10
  muster wait --groups env=prod`,
		Args: cmdline.NoArgs,
	}
	fl := cmd.Flags()
	fl.StringVar(&condition, "for", "acked=100%", "condition: acked=PERCENT%")
	fl.StringVar(&revision, "revision", "", "revision to wait for (default: the current one)")
	fl.Uint32Var(&minimum, "min-data-planes", 1, "data planes that must be connected")
	fl.DurationVar(&timeout, "timeout", defaultWait, "how long to wait")
	a.GroupFlag(cmd)
	groups.add(a, cmd, "group", "revision")
	a.OutputFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		percent, err := parseCondition(condition)
		if err != nil {
			return err
		}
		var n uint64
		if revision != "" {
			if n, err = parseRev(revision); err != nil {
				return err
			}
		}
		c, err := connect(a)
		if err != nil {
			return err
		}
		defer c.Close()
		req := &musterv1.WaitRequest{Group: c.Group, Revision: n, AckedPercent: percent, MinDataPlanes: &minimum}
		if groups.several {
			return waitForGroups(cmd.Context(), c, &groups, req, timeout)
		}
		_, err = c.printWait(cmd.Context(), req, timeout)
		return err
	}
	return cmd
}

// printWait waits, and prints the outcome.
func (c *client) printWait(ctx context.Context, req *musterv1.WaitRequest, timeout time.Duration) (*musterv1.WaitResponse, error) {
	last, err := c.wait(ctx, req, timeout)
	if last != nil {
		err = errors.Join(err, c.App.Print(last, func(t *cmdline.Table) {
			if last.GetDone() {
				t.Text("group %s: %d of %s acknowledged %s", c.Group, last.GetAcked(), cmdline.Plural(int(last.GetConnected()), "data plane"), rev(last.GetRevision()))
			}
		}))
		c.sayRefusing(last)
		if last.GetDone() {
			c.sayOffline(last)
			c.sayRollout(ctx)
		}
	}
	return last, c.checkServed(ctx, last.GetRevision(), nil, err)
}

// parseCondition parses acked=95%.
func parseCondition(s string) (uint32, error) {
	kind, share, ok := strings.Cut(s, "=")
	if !ok || kind != "acked" {
		return 0, cmdline.Usagef("--for %q is not of the form acked=PERCENT%%", s)
	}
	n, err := strconv.ParseUint(strings.TrimSuffix(share, "%"), 10, 32)
	if err != nil || n < 1 || n > 100 {
		return 0, cmdline.Usagef("--for %q: the percentage must be 1 to 100", s)
	}
	return uint32(n), nil
}

// wait returns the last message of a wait, also after a timeout. If a server goes away it continues
// with the next.
func (c *client) wait(ctx context.Context, req *musterv1.WaitRequest, timeout time.Duration) (*musterv1.WaitResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	last, err := c.API.Wait(ctx, req, func(resp *musterv1.WaitResponse) {
		if c.App.Env.StderrTTY {
			c.App.Say("%d of %d acknowledged %s", resp.GetAcked(), resp.GetConnected(), rev(resp.GetRevision()))
		}
	})
	if err == nil {
		return last, nil
	}
	if errors.Is(err, musterclient.ErrRefused) {
		return last, c.notAcknowledged(context.WithoutCancel(ctx), last, "")
	}
	if status.Code(err) == codes.DeadlineExceeded || errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return last, c.notAcknowledged(context.WithoutCancel(ctx), last, fmt.Sprintf("after %s ", timeout))
	}
	return last, c.noGroup(err)
}

// notAcknowledged returns an error that lists the data planes without an acknowledgement. when
// is the elapsed time.
func (c *client) notAcknowledged(ctx context.Context, last *musterv1.WaitResponse, when string) error {
	if last == nil {
		return &cmdline.Failure{Err: fmt.Errorf("%sthere was no response", when), Code: cmdline.ExitTimeout}
	}
	lines := []string{fmt.Sprintf("%s%d of %d connected data planes have acknowledged %s", when, last.GetAcked(), last.GetConnected(), rev(last.GetRevision()))}
	if least := last.GetMinDataPlanes(); last.GetConnected() < least {
		lines = append(lines, fmt.Sprintf("  at least %d must be connected", least))
	}
	if offline := offlineNote(last); offline != "" {
		lines = append(lines, "  "+offline)
	}
	called := c.namer(ctx, c.Group)
	for _, dp := range last.GetMissing() {
		lines = append(lines, fmt.Sprintf("  %s %s at %s", dp.GetId(), cmdline.EnumName(dp.GetState()), rev(dp.GetRevision())))
		for _, r := range dp.GetRefusals() {
			lines = append(lines, "    refused "+refusalLine(r, called))
		}
	}
	return &cmdline.Failure{Err: errors.New(strings.Join(lines, "\n")), Code: cmdline.ExitTimeout, Try: "muster dp status -g " + cmdline.ShellQuote(c.Group)}
}

// waitFor waits for the revision of a transaction if --wait is set. In a release it only records the result.
func (w *writeFlags) waitFor(ctx context.Context, c *client, resp *musterv1.CommitResponse) error {
	if w.result = resp; w.dryRun {
		return nil
	}
	id, err := c.rolloutOf(ctx, resp, w.wholeGroup)
	w.staged = cmp.Or(id, w.staged)
	switch {
	case w.pass == commitPass, w.wait && err != nil:
		return err
	case !w.wait: // the transaction is the result, so a failure here only leaves out a note
		if id != resp.GetRollout() {
			c.App.Say("Rollout %d is not finished: only its cohort has the staged objects, and it may still be reverted.", id)
		}
		c.sayEditorsBlocked(id)
		return nil
	}
	last, err := w.follow(ctx, c, resp, id)
	switch {
	case err != nil:
		return err
	case last.GetConnected() == 0:
		c.App.Say("No data plane is connected to group %s, so there is nothing to wait for.", c.Group)
		c.sayOffline(last)
		return nil
	}
	c.App.Say("%s acknowledged %s.", cmdline.Plural(int(last.GetAcked()), "data plane"), rev(last.GetRevision()))
	c.sayRefusing(last)
	c.sayOffline(last)
	return nil
}

// sayEditorsBlocked explains a rollout that an owner's command leaves running. id may be 0.
func (c *client) sayEditorsBlocked(id uint64) {
	if id != 0 && c.App.Owner != "" {
		c.App.Say("Rollout %d has objects of owner %s, so %s. To see what finishes it: muster rollout status %[1]d -g %[4]s",
			id, c.App.Owner, editorsBlocked, cmdline.ShellQuote(c.Group))
	}
}

// follow waits for the end of the rollout on which a transaction depends, unless id is 0, and then for all connected data planes.
func (w *writeFlags) follow(ctx context.Context, c *client, resp *musterv1.CommitResponse, id uint64) (*musterv1.WaitResponse, error) {
	revision := resp.GetRevision()
	if id != 0 {
		ended, err := c.followRollout(ctx, id, w.outdated)
		if err == nil {
			err = c.outcome(ctx, ended.GetRollout())
		} else if ctx.Err() != nil {
			c.sayEditorsBlocked(id)
		}
		if err != nil {
			return nil, err
		}
		w.finished, revision = ended.GetRollout(), ended.GetRollout().GetEndedRevision()
		c.App.Say("Rollout %d finished: %s.", id, joinDetails(w.finished.GetReason(), idleNote(w.finished)))
	}
	none := uint32(0)
	last, err := c.wait(ctx, &musterv1.WaitRequest{Group: c.Group, Revision: revision, AckedPercent: 100, MinDataPlanes: &none}, w.timeout)
	return last, c.checkServed(ctx, resp.GetRevision(), resp.GetChanges(), err)
}

// offlineNote counts the known data planes that a wait left out; it is empty for none.
func offlineNote(last *musterv1.WaitResponse) string {
	n := int(last.GetOffline() + last.GetStopped())
	if n == 0 {
		return ""
	}
	verb := "are"
	if n == 1 {
		verb = "is"
	}
	var kinds []string
	if last.GetOffline() > 0 {
		kinds = append(kinds, fmt.Sprintf("%d lost or rejected", last.GetOffline()))
	}
	if last.GetStopped() > 0 {
		kinds = append(kinds, fmt.Sprintf("%d stopped cleanly", last.GetStopped()))
	}
	return fmt.Sprintf("%s %s offline (%s)", cmdline.Plural(n, "known data plane"), verb, strings.Join(kinds, ", "))
}

// sayOffline prints how many known data planes a wait left out.
func (c *client) sayOffline(last *musterv1.WaitResponse) {
	if note := offlineNote(last); note != "" {
		c.App.Say("%s.", note)
	}
	if last.GetOffline() > 0 {
		c.App.Say("Try: muster dp status -g %s --state lost,rejected", cmdline.ShellQuote(c.Group))
	}
}

// sayRefusing prints how many data planes acknowledged the revision but still refuse a resource
// of an earlier one.
func (c *client) sayRefusing(last *musterv1.WaitResponse) {
	if n := int(last.GetAckedRefusing()); n > 0 {
		c.App.Say("%d of them still refuse resources of earlier revisions.\nTry: muster dp status -g %s", n, cmdline.ShellQuote(c.Group))
	}
}
