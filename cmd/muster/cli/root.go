package cli

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/musterhq/muster/internal/failover"
	"github.com/musterhq/muster/internal/profile"
)

// app is one invocation of the command line.
type app struct {
	env Env

	// Flags that many commands share.
	profile.Flags
	insecure       bool
	command        string // the command path, such as muster relay
	group          string
	output         string
	requestTimeout time.Duration

	logLevel slog.LevelVar // of a command that logs
	jsonLog  *slog.Logger  // used by say and report if the log is JSON; else nil
}

// Run runs muster with args (without the program's name) and returns the exit
// code. It returns when everything that the command started has ended.
func Run(ctx context.Context, args []string, env Env) int {
	a := &app{env: env.withOldNames()}
	root := a.rootCommand()
	root.SetArgs(args)
	root.SetIn(env.Stdin)
	root.SetOut(env.Stdout)
	root.SetErr(env.Stderr)
	err := root.ExecuteContext(ctx)
	if err == nil {
		return exitOK
	}
	return a.report(ctx, err)
}

func (a *app) rootCommand() *cobra.Command {
	root := &cobra.Command{
		Use:   "muster",
		Short: "A control plane for fleets of API gateways",
		Long: `muster stores the configuration of groups of API gateways, replicates it, compiles it to
xDS and pushes each change to every data plane of the group.

Start here:  muster dev`,
		SilenceErrors: true,
		SilenceUsage:  true,
		Args:          noArgs,
		RunE:          func(cmd *cobra.Command, _ []string) error { return cmd.Help() },

		PersistentPreRun: func(cmd *cobra.Command, _ []string) { a.command = cmd.CommandPath() },
		Version:          readBuildVersion().String(),
	}
	root.SetVersionTemplate("{{.Version}}\n")
	root.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
		// In `muster aply -f x` the flag is unknown only because the command is.
		if words := cmd.Flags().Args(); cmd.HasSubCommands() && len(words) > 0 {
			return noArgs(cmd, words)
		}
		return &usageError{err: err, try: cmd.CommandPath() + " --help"}
	})
	pf := root.PersistentFlags()
	a.AddFlags(pf)
	pf.BoolVar(&a.insecure, "insecure", false, "allow plaintext to an address that is not loopback")
	_ = root.RegisterFlagCompletionFunc("context", a.completeContexts)
	pf.DurationVar(&a.requestTimeout, "request-timeout", failover.DefaultTimeout, "time limit for one request, including retries")

	root.AddGroup(
		&cobra.Group{ID: "run", Title: "Run:"},
		&cobra.Group{ID: "config", Title: "Change a group:"},
		&cobra.Group{ID: "fleet", Title: "Watch the fleet:"},
		&cobra.Group{ID: "cluster", Title: "Operate the cluster:"},
		&cobra.Group{ID: "local", Title: "On this machine:"},
	)
	add := func(group string, cmds ...*cobra.Command) {
		for _, c := range cmds {
			c.GroupID = group
			root.AddCommand(c)
		}
	}
	add("run", a.devCommand(), a.serverCommand(), a.relayCommand(), a.agentCommand(), a.gatewayCommand(), a.ingressCommand(), a.configCommand())
	add("config", a.groupCommand(), a.applyCommand(), a.syncCommand(), a.diffCommand(), a.getCommand(), a.dumpCommand(), a.editCommand(), a.deleteCommand(), a.historyCommand(), a.rollbackCommand(), a.rolloutCommand(), a.promoteCommand())
	add("fleet", a.dpCommand(), a.traceCommand(), a.upstreamCommand(), a.waitCommand(), a.bootstrapCommand())
	add("cluster", a.doctorCommand(), a.debugCommand(), a.clusterCommand(), a.snapshotCommand(), a.fallbackStoreCommand(), a.apiKeyCommand(), a.authCommand(), a.joinTokenCommand(), a.certificateCommand(), a.caCommand(), a.auditCommand())
	add("local", a.lintCommand(), a.convertCommand(), a.explainCommand(), a.pluginCommand(), a.contextCommand(), a.loginCommand(), a.logoutCommand(), a.versionCommand())
	root.AddCommand(a.chartCommand())
	root.SetGlobalNormalizationFunc(func(_ *pflag.FlagSet, name string) pflag.NormalizedName {
		return pflag.NormalizedName(newName(name))
	})
	root.SetHelpCommandGroupID("local")
	root.SetCompletionCommandGroupID("local")
	return root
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

func noArgs(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	if cmd.HasSubCommands() {
		err := fmt.Errorf("unknown command %q for %q", args[0], cmd.CommandPath())
		if cmd.SuggestionsMinimumDistance <= 0 {
			cmd.SuggestionsMinimumDistance = 2
		}
		try := cmd.CommandPath() + " --help"
		if near := cmd.SuggestionsFor(args[0]); len(near) > 0 {
			err = fmt.Errorf("%w (did you mean %q?)", err, near[0])
		}
		return &usageError{err: err, try: try}
	}
	return &usageError{err: fmt.Errorf("unexpected argument %q", args[0]), try: cmd.CommandPath() + " --help"}
}

// exactArgs requires the named arguments.
func exactArgs(names ...string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		switch {
		case len(args) < len(names):
			return &usageError{err: fmt.Errorf("%s is missing", names[len(args)]), try: cmd.CommandPath() + " --help"}
		case len(args) > len(names):
			return &usageError{err: fmt.Errorf("unexpected argument %q", args[len(names)]), try: cmd.CommandPath() + " --help"}
		}
		return nil
	}
}

// usageError is a mistake in the command line.
type usageError struct {
	err error
	try string
}

func (e *usageError) Error() string { return e.err.Error() }
func (e *usageError) Unwrap() error { return e.err }

func usagef(format string, args ...any) error {
	return &usageError{err: fmt.Errorf(format, args...)}
}

// errDifferent makes Run return exitDifferent without a message.
var errDifferent = errors.New("different")
