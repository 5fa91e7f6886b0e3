package cli

import (
	"time"

	"github.com/spf13/cobra"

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
	passIdle bool
	urgent   bool
	// wholeGroup is set if the command also deletes what its files lack, so that every staged change is its own.
	wholeGroup bool
	// staged is the last rollout on which a transaction depended, or 0. waitFor sets it.
	staged uint64
	// outdated, if set, reports whether to stop following that rollout, because the command has a newer change.
	outdated func(*musterv1.GetRolloutResponse) bool
	// finished is that rollout once follow has seen it finish.
	finished *musterv1.Rollout
	pass     writePass
	// unconfirmedUrgent is set in an urgent release that nobody has confirmed, which overwrites what others write meanwhile.
	unconfirmedUrgent bool
	// result is the response to the last transaction. waitFor sets it.
	result *musterv1.CommitResponse
}

func (w *writeFlags) add(cmd *cobra.Command) {
	cmd.Flags().StringVar(&w.expected, "expected-revision", "", "refuse unless the group is at this revision (default: refuse only if another write has changed the difference)")
	w.addWithoutBase(cmd)
}

func (w *writeFlags) addWithoutBase(cmd *cobra.Command) {
	fl := cmd.Flags()
	fl.StringVarP(&w.message, "message", "m", "", "message for the history")
	fl.BoolVar(&w.dryRun, "dry-run", false, "check everything and show the result, but change nothing")
	fl.BoolVar(&w.wait, "wait", false, "wait until every connected data plane has acknowledged the revision")
	fl.DurationVar(&w.timeout, "timeout", defaultWait, "timeout for the acknowledgements of --wait; it does not limit rollouts")
}

// addRollout adds the flags of commands whose changes can be staged.
func (w *writeFlags) addRollout(cmd *cobra.Command, withNow bool) {
	fl := cmd.Flags()
	fl.StringVar(&w.rollout, "rollout", "", "roll the change out in steps, such as 5%:2m,region=eu-1:approve,100%; or none, for no canary (default: the group's plan)")
	fl.BoolVar(&w.urgent, "urgent", false, "implies --rollout none; with several groups, change all at once, without a dry run, and continue after failures")
	fl.BoolVar(&w.passIdle, "pass-idle", false, "let the rollout's steps pass without traffic, unless they need an approval or the cohort looks worse")
	fl.Lookup("wait").Usage += ", after a rollout has finished; also wait for a rollout that blocks the change"
	if withNow {
		fl.BoolVar(&w.now, "now", false, "abort a running rollout, and change all data planes at once")
		cmd.MarkFlagsMutuallyExclusive("rollout", "now")
		cmd.MarkFlagsMutuallyExclusive("urgent", "now")
	}
	prev := cmd.PreRunE
	cmd.PreRunE = func(cmd *cobra.Command, args []string) error {
		if err := w.parseUrgent(cmd); err != nil || prev == nil {
			return err
		}
		return prev(cmd, args)
	}
}

// parseUrgent makes --urgent turn the plan off, and refuses the flags that ask for a pace.
func (w *writeFlags) parseUrgent(cmd *cobra.Command) error {
	if !w.urgent {
		return nil
	}
	if (w.rollout != "" && w.rollout != "none") || cmd.Flags().Changed("waves") || cmd.Flags().Changed("undo") {
		return cmdline.Usagef("--urgent changes everything at once, so it cannot be combined with a rollout plan, --waves or --undo")
	}
	w.rollout = "none"
	return nil
}

// rolloutFlags repeats --rollout, --now and --pass-idle for a suggested command, which must reach the same data planes.
func (w *writeFlags) rolloutFlags() (flags string) {
	switch {
	case w.now:
		return " --now"
	case w.rollout != "":
		flags = " --rollout " + cmdline.ShellQuote(w.rollout)
	}
	if w.passIdle {
		flags += " --pass-idle"
	}
	return flags
}

// request returns a transaction without changes.
func (w *writeFlags) request() *musterv1.CommitRequest {
	return &musterv1.CommitRequest{DryRun: w.dryRun, CompareOnly: w.pass == comparePass, Message: w.message, Rollout: w.rollout, Now: w.now, PassIdle: w.passIdle}
}
