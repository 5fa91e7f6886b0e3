package cli

import (
	"time"

	"github.com/spf13/cobra"
)

// writeFlags are the flags of the commands that commit a transaction.
type writeFlags struct {
	expected string
	message  string
	dryRun   bool
	wait     bool
	timeout  time.Duration
}

func (w *writeFlags) add(cmd *cobra.Command) {
	fl := cmd.Flags()
	fl.StringVar(&w.expected, "expected-revision", "", "refuse unless the group is at this revision (default: the one at the start of the command)")
	fl.StringVarP(&w.message, "message", "m", "", "message for the history")
	fl.BoolVar(&w.dryRun, "dry-run", false, "check everything and show the result, but change nothing")
	fl.BoolVar(&w.wait, "wait", false, "wait until every connected data plane has acknowledged the revision")
	fl.DurationVar(&w.timeout, "timeout", defaultWait, "timeout for --wait")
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
	cmd := &cobra.Command{
		Use:   "apply FILE|DIR|- ...",
		Short: "Create and update what files declare; never deletes",
		Long: `Create and update the resources that files declare, in API7's adc format, as one
transaction: either all of it becomes one new revision, or nothing changes. Resources that
the files do not mention are unchanged. A directory means every .yaml, .yml and .json file
in it.

With --skip-invalid it applies the valid resources and lists the rest with locations and
reasons. Requests for a skipped route may match a broader one.`,
		Example: `  muster apply shop.yaml
  muster apply config/ -g edge -m "release 12" --wait
  cat shop.yaml | muster apply - --dry-run
  muster apply apisix.yaml --skip-invalid -o json | jq .skipped`,
		Args: cobra.ArbitraryArgs,
	}
	a.filesFlag(cmd, &files)
	w.add(cmd)
	cmd.Flags().BoolVar(&a.skipInvalid, "skip-invalid", false, "apply the valid resources and list the others")
	a.groupFlag(cmd)
	a.outputFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		src, err := a.readForGroup(cmd.Context(), append(files, args...))
		if err != nil {
			return err
		}
		c, err := a.connect()
		if err != nil {
			return err
		}
		defer c.close()
		d, resp, err := src.applyRight(cmd.Context(), c, &w)
		if err != nil {
			return err
		}
		if a.skipInvalid {
			err = a.printSkipped(c.group, src, d, resp, w.dryRun)
		} else {
			err = a.printChanges(c.group, resp, d.called, w.dryRun)
		}
		if err != nil {
			return err
		}
		return w.waitFor(cmd.Context(), c, resp)
	}
	return cmd
}

func (a *app) filesFlag(cmd *cobra.Command, files *[]string) {
	cmd.Flags().BoolVar(&a.useEnv, "env", false, "substitute environment variables for ${NAME}, ${{NAME}} and ${{NAME:=default}}")
	cmd.Flags().StringSliceVarP(files, "file", "f", nil, "file, directory, or - for stdin; may be repeated")
	_ = cmd.MarkFlagFilename("file", "yaml", "yml", "json")
}
