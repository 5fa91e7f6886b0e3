package cli

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/cmd/muster/internal/fanout"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// groupFlags are the flags with which a command works on several groups.
type groupFlags struct {
	terms           []string
	all             bool
	valuesFiles     []string
	waves           []int
	undo, keepGoing bool

	// The other fields are set before the command runs.

	// several is false if the command works on one group.
	several    bool
	selector   fanout.Selector
	valuesFile string
	values     fanout.Values
	// except is the id or name of a group that labels do not select.
	except string
}

// add adds --groups and --all-groups. They exclude the flags in single, which concern one group.
func (f *groupFlags) add(a *cmdline.App, cmd *cobra.Command, single ...string) {
	cmd.Flags().StringSliceVar(&f.terms, "groups", nil, "several groups: ids such as eu,us, or labels that all must match, such as env=prod")
	cmd.Flags().BoolVarP(&f.all, "all-groups", "A", false, "every group that you have access to")
	_ = cmd.RegisterFlagCompletionFunc("groups", func(cmd *cobra.Command, _ []string, typed string) ([]string, cobra.ShellCompDirective) {
		return a.CompleteGroups(cmd, nil, typed)
	})
	prev := cmd.PreRunE
	cmd.PreRunE = func(cmd *cobra.Command, args []string) error {
		if err := f.parse(a.Env, cmd, single); err != nil || prev == nil {
			return err
		}
		return prev(cmd, args)
	}
}

// addValues adds the flag of commands that read files.
func (f *groupFlags) addValues(cmd *cobra.Command) {
	cmd.Flags().StringArrayVar(&f.valuesFiles, "values", nil, "with several groups: `file` that maps each group's id to its variables, which are substituted as by --env")
	_ = cmd.MarkFlagFilename("values", "yaml", "yml", "json")
}

// addRelease is add for a command that writes.
func (f *groupFlags) addRelease(a *cmdline.App, cmd *cobra.Command, single ...string) {
	f.add(a, cmd, append(single, "expected-revision")...)
	fl := cmd.Flags()
	fl.IntSliceVar(&f.waves, "waves", nil, "with several groups: how many change together; 1,3 is one, three, then the rest (default: one at a time)")
	fl.BoolVar(&f.undo, "undo", false, "with several groups: after a failure, revert the groups that this run has changed")
	fl.BoolVar(&f.keepGoing, "keep-going", false, "with several groups: report those that fail or wait, and continue with the others")
}

func (f *groupFlags) parse(env cmdline.Env, cmd *cobra.Command, single []string) (err error) {
	given := cmd.Flags().Changed
	if f.several = given("groups") || f.all; !f.several {
		for _, name := range []string{"values", "waves", "undo", "keep-going"} {
			if !given(name) {
				continue
			}
			usage := &cmdline.UsageError{Err: fmt.Errorf("--%s needs --groups or --all-groups", name)}
			if given("group") {
				usage.Try = "--groups " + cmdline.ShellQuote(cmd.Flag("group").Value.String()) + " in place of -g"
			}
			return usage
		}
		return nil
	}
	for _, name := range single {
		if given(name) {
			return cmdline.Usagef("--%s is for one group, and cannot be combined with --groups or --all-groups", name)
		}
	}
	switch {
	case given("now"):
		return &cmdline.UsageError{Err: errors.New("--now would abort the rollouts of other people in every group"), Try: "--urgent, which changes all groups and data planes at once and leaves rollouts running"}
	case f.all && given("groups"):
		return cmdline.Usagef("give either --groups or --all-groups")
	case f.undo && f.keepGoing:
		return cmdline.Usagef("--undo stops at a failure, so it cannot be combined with --keep-going")
	case !f.all:
		if f.selector, err = fanout.ParseSelector(f.terms); err != nil {
			return cmdline.Usagef("--groups %v", err)
		}
	}
	for _, size := range f.waves {
		if size < 1 {
			return cmdline.Usagef("--waves: a wave has at least one group, not %d", size)
		}
	}
	if !given("values") {
		return nil
	}
	f.valuesFile = f.valuesFiles[0]
	if len(f.valuesFiles) > 1 {
		return cmdline.Usagef("--values takes one file, with the values of all groups")
	}
	data, err := env.Files().ReadFile(f.valuesFile)
	if err == nil {
		f.values, err = fanout.ParseValues(data)
	}
	if err != nil {
		return cmdline.Usagef("--values %s: %v", cmdline.ShellQuote(f.valuesFile), err)
	}
	return nil
}

// list returns the selected groups in their order. It fails if there is none.
func (f *groupFlags) list(ctx context.Context, c *client) (selected []*musterv1.Group, _ error) {
	resp, err := c.ListGroups(ctx, &musterv1.ListGroupsRequest{})
	if err != nil {
		return nil, err
	}
	groups, err := f.selector.Select(resp.GetGroups(), c.App.Owner, f.values.Order)
	for _, g := range groups {
		if g.GetId() != f.except && g.GetName() != f.except {
			selected = append(selected, g)
		} else if len(f.selector.Names) > 0 {
			return nil, cmdline.Usagef("--groups includes the source, %s", f.except)
		}
	}
	if err == nil && len(selected) == 0 {
		err = errors.New("no group that you have access to matches")
	}
	if err != nil {
		return nil, &cmdline.Failure{Err: err, Code: cmdline.ExitNotFound, Try: "muster group list"}
	}
	return selected, nil
}
