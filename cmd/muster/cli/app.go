package cli

import (
	"log/slog"
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/internal/profile"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// app is one invocation of the command line: its environment, and the flags that many commands share.
type app struct {
	env     environment
	version string // of the program
	command string // the command path, such as muster relay

	profile.Flags
	insecure       bool
	group          string
	output         string
	requestTimeout time.Duration

	logLevel slog.LevelVar // of a command that logs
	jsonLog  *slog.Logger  // used by Say and Report if the log is JSON; else nil
}

// groupFlag adds --group to a command that works on one group.
func (a *app) groupFlag(cmd *cobra.Command) {
	cmd.Flags().StringVarP(&a.group, "group", "g", "", `group id or name (default: the context's, else "default")`)
	_ = cmd.RegisterFlagCompletionFunc("group", func(cmd *cobra.Command, _ []string, typed string) ([]string, cobra.ShellCompDirective) {
		return a.completeGroups(cmd, nil, typed)
	})
}

// outputFlag adds --output to a command that prints data.
func (a *app) outputFlag(cmd *cobra.Command) {
	cmd.Flags().StringVarP(&a.output, "output", "o", "table", "table, json or yaml")
	_ = cmd.RegisterFlagCompletionFunc("output", cobra.FixedCompletions([]string{"table", "json", "yaml"}, cobra.ShellCompDirectiveNoFileComp))
	prev := cmd.PreRunE
	cmd.PreRunE = func(cmd *cobra.Command, args []string) error {
		switch a.output {
		case "table", "json", "yaml":
		default:
			return usagef("--output %q is not one of table, json, yaml", a.output)
		}
		if prev != nil {
			return prev(cmd, args)
		}
		return nil
	}
}

// completeGroups completes a first argument with the ids of groups.
func (a *app) completeGroups(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
	if len(args) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return a.complete(func(c *connection) ([]string, error) {
		resp, err := c.ListGroups(cmd.Context(), &musterv1.ListGroupsRequest{Stale: true})
		var ids []string
		for _, g := range resp.GetGroups() {
			ids = append(ids, g.GetId())
		}
		return ids, err
	})
}
