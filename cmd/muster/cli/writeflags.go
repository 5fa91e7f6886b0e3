package cli

import (
	"context"
	"errors"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// writeFlags are the flags of the commands that commit a transaction.
type writeFlags struct {
	expected string
	message  string
	dryRun   bool
	wait     bool
	timeout  time.Duration
	rollout  string
	now      bool
	// wholeGroup is set if the command also deletes what its files lack, so that every staged change is its own.
	wholeGroup bool
	// staged is the last rollout on which a transaction depended, or 0. waitFor sets it.
	staged uint64
}

func (w *writeFlags) add(cmd *cobra.Command) {
	fl := cmd.Flags()
	fl.StringVar(&w.expected, "expected-revision", "", "refuse unless the group is at this revision (default: the one at the start of the command)")
	fl.StringVarP(&w.message, "message", "m", "", "message for the history")
	fl.BoolVar(&w.dryRun, "dry-run", false, "check everything and show the result, but change nothing")
	fl.BoolVar(&w.wait, "wait", false, "wait until every connected data plane has acknowledged the revision")
	fl.DurationVar(&w.timeout, "timeout", defaultWait, "timeout for --wait")
}

// addRollout adds the flags of commands whose changes can be staged.
func (w *writeFlags) addRollout(cmd *cobra.Command, withNow bool) {
	fl := cmd.Flags()
	fl.StringVar(&w.rollout, "rollout", "", "roll the change out in steps, such as 5%:2m,region=eu-1:approve,100%; or none (default: the group's plan)")
	fl.Lookup("wait").Usage += ", after a rollout has finished"
	if withNow {
		fl.BoolVar(&w.now, "now", false, "abort a running rollout, and change all data planes at once")
		cmd.MarkFlagsMutuallyExclusive("rollout", "now")
	}
}

// rolloutFlags repeats --rollout or --now for a suggested command, which must reach the same data planes.
func (w *writeFlags) rolloutFlags() string {
	switch {
	case w.now:
		return " --now"
	case w.rollout != "":
		return " --rollout " + cmdline.ShellQuote(w.rollout)
	}
	return ""
}

// comparesAgain reports whether to repeat a command after its nth attempt. A rollout's transitions are revisions,
// and must not fail an emergency fix.
func (w *writeFlags) comparesAgain(err error, n int) bool {
	const attempts = 5
	return w.now && w.expected == "" && n < attempts && errors.As(err, new(overtakenError))
}

// request returns a transaction without changes.
func (w *writeFlags) request() *musterv1.CommitRequest {
	return &musterv1.CommitRequest{DryRun: w.dryRun, Message: w.message, Rollout: w.rollout, Now: w.now}
}

// base returns the revision on which the transaction is based.
func (w *writeFlags) base(seen uint64) (*uint64, error) {
	if w.expected == "" {
		return &seen, nil
	}
	n, err := parseRev(w.expected)
	if err != nil {
		return nil, err
	}
	return &n, nil
}

// CheckBase returns a conflict if --expected-revision is not the revision that was compared.
func (w *writeFlags) checkBase(ctx context.Context, c *client, compared uint64) error {
	expected, err := w.base(compared)
	if err != nil || *expected == compared {
		return err
	}
	return c.conflict(ctx, status.Error(codes.Aborted, ""), expected)
}
