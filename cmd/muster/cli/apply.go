package cli

import (
	"context"
	"errors"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/spf13/cobra"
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
		return " --rollout " + shellQuote(w.rollout)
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

func (a *app) applyCommand() *cobra.Command {
	var files []string
	var w writeFlags
	var part scope
	cmd := &cobra.Command{
		Use:   "apply FILE|DIR|- ...",
		Short: "Create and update what files declare; never deletes",
		Long: `Create and update the resources that files declare, in API7's adc format, as one
transaction: either all of it becomes one new revision, or nothing changes. Resources that
the files do not mention are unchanged. A directory means every .yaml, .yml and .json file
in it.

With --skip-invalid it applies the valid resources and lists the rest with locations and
reasons. An invalid route, or one that depends on an invalid resource, is applied closed: it
responds with 503, so that no wider route takes its requests. Nothing is applied if a file
cannot be read, or if an invalid resource may restrict access to all routes.`,
		Example: `  muster apply shop.yaml
  muster apply config/ -g edge -m "release 12" --wait
  muster apply shop.yaml --rollout 5%:2m,100% --wait
  cat shop.yaml | muster apply - --dry-run
  muster apply apisix.yaml --skip-invalid -o json | jq .skipped`,
		Args: cobra.ArbitraryArgs,
	}
	a.filesFlag(cmd, &files)
	w.add(cmd)
	w.addRollout(cmd, true)
	part.add(cmd)
	cmd.Flags().BoolVar(&a.skipInvalid, "skip-invalid", false, "apply the valid resources, close the invalid routes, and list the problems")
	a.groupFlag(cmd)
	a.outputFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := part.parse(); err != nil {
			return err
		}
		src, err := a.readForGroup(cmd.Context(), append(files, args...))
		if err != nil {
			return err
		}
		c, err := a.connect()
		if err != nil {
			return err
		}
		defer c.close()
		if err := part.restrict(cmd.Context(), c, src, false); err != nil {
			return err
		}
		if a.skipInvalid {
			return c.applyValid(cmd.Context(), src, &w)
		}
		d, resp, err := c.apply(cmd.Context(), src, &w)
		for n := 1; w.comparesAgain(err, n); n++ {
			d, resp, err = c.apply(cmd.Context(), src, &w)
		}
		if err != nil {
			return err
		}
		if err := a.printChanges(c.group, resp, d.called, w.dryRun); err != nil {
			return err
		}
		return w.waitFor(cmd.Context(), c, resp)
	}
	return cmd
}

// apply commits the new and changed objects of the files.
func (c *client) apply(ctx context.Context, src *source, w *writeFlags) (*difference, *musterv1.CommitResponse, error) {
	d, err := c.compare(ctx, src, false)
	if err != nil {
		return nil, nil, err
	}
	expected, err := w.base(d.revision)
	if err != nil {
		return nil, nil, err
	}
	if w.now {
		if err := d.override(ctx, c, src, nil); err != nil {
			return nil, nil, err
		}
	}
	resp, err := d.commit(ctx, c, src, expected, w.request())
	return d, resp, err
}

func (a *app) filesFlag(cmd *cobra.Command, files *[]string) {
	cmd.Flags().BoolVar(&a.useEnv, "env", false, "substitute environment variables for ${NAME}, ${{NAME}} and ${{NAME:=default}}")
	cmd.Flags().StringSliceVarP(files, "file", "f", nil, "file, directory, or - for stdin; may be repeated")
	_ = cmd.MarkFlagFilename("file", "yaml", "yml", "json")
}
