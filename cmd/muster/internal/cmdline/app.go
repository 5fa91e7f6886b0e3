package cmdline

import (
	"context"
	"log/slog"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/internal/logqueue"
	"github.com/musterhq/muster/internal/profile"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// App is one invocation of the command line: its environment, and the flags that many commands share.
type App struct {
	Env     Env
	Version string // of the program
	Command string // the command path, such as muster relay

	profile.Flags
	Insecure       bool
	Group          string
	Owner          string
	Output         string
	RequestTimeout time.Duration

	LogLevel slog.LevelVar // of a command that logs
	jsonLog  *slog.Logger  // used by Say and Report if the log is JSON; else nil

	Logs      logqueue.Set // of a long-running command
	announced func()       // nil before Announce
	stopping  context.CancelCauseFunc
}

// GroupFlag adds --group to a command that works on one group.
func (a *App) GroupFlag(cmd *cobra.Command) {
	a.GroupVar(cmd, &a.Group, "group", "g", `group id or name (default: the context's, else "default")`)
}

// OutputFlag adds --output to a command that prints data.
func (a *App) OutputFlag(cmd *cobra.Command) {
	cmd.Flags().StringVarP(&a.Output, "output", "o", "table", "table, json or yaml")
	_ = cmd.RegisterFlagCompletionFunc("output", cobra.FixedCompletions([]string{"table", "json", "yaml"}, cobra.ShellCompDirectiveNoFileComp))
	prev := cmd.PreRunE
	cmd.PreRunE = func(cmd *cobra.Command, args []string) error {
		switch a.Output {
		case "table", "json", "yaml":
		default:
			return Usagef("--output %q is not one of table, json, yaml", a.Output)
		}
		if prev != nil {
			return prev(cmd, args)
		}
		return nil
	}
}

// CompleteGroups completes a first argument with the ids of groups.
func (a *App) CompleteGroups(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
	if len(args) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return a.Complete(func(c *Conn) ([]string, error) {
		resp, err := c.ListGroups(cmd.Context(), &musterv1.ListGroupsRequest{Stale: true})
		var ids []string
		for _, g := range resp.GetGroups() {
			ids = append(ids, g.GetId())
		}
		return ids, err
	})
}

// NewLogger makes a logger that writes to standard error.
func (a *App) NewLogger(level, format string) (*slog.Logger, error) {
	if err := CheckLog(level, format); err != nil {
		return nil, err
	}
	_ = a.LogLevel.UnmarshalText([]byte(level)) // checked above
	opts := &slog.HandlerOptions{Level: &a.LogLevel}
	if strings.EqualFold(format, "json") {
		a.UseJSONLog()
		return slog.New(slog.NewJSONHandler(a.Env.Stderr, opts)), nil
	}
	return slog.New(slog.NewTextHandler(a.Env.Stderr, opts)), nil
}

// CheckLog returns a usage error for a level or format that [App.NewLogger] would refuse.
func CheckLog(level, format string) error {
	if new(slog.Level).UnmarshalText([]byte(level)) != nil {
		return Usagef("log level %q is not one of debug, info, warn, error", level)
	}
	if !strings.EqualFold(format, "text") && !strings.EqualFold(format, "json") {
		return Usagef("log format %q is not one of text, json", format)
	}
	return nil
}

// UseJSONLog writes the command's own messages as log lines, at any log level, so that stderr is
// JSON only.
func (a *App) UseJSONLog() { a.jsonLog = slog.New(slog.NewJSONHandler(a.Env.Stderr, nil)) }
