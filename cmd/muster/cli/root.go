package cli

import (
	"context"
	"errors"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/cmd/muster/internal/daemon"
	"github.com/musterhq/muster/cmd/muster/internal/setup"
	"github.com/musterhq/muster/internal/failover"
	"github.com/musterhq/muster/internal/manual"
)

// Run runs muster with args (without the program's name) and returns the exit
// code. It returns when everything that the command started has ended.
func Run(ctx context.Context, args []string, env Env) int {
	a := env.newApp()
	defer a.FlushLogs()
	root := rootCommand(a, env.Ingress)
	root.SetArgs(args)
	root.SetIn(env.Stdin)
	root.SetOut(env.Stdout)
	root.SetErr(env.Stderr)
	err := root.ExecuteContext(ctx)
	if err == nil {
		return cmdline.ExitOK
	}
	return a.Report(ctx, err)
}

func rootCommand(a *cmdline.App, ingress func(context.Context, IngressConfig) error) *cobra.Command {
	root := &cobra.Command{
		Use:   "muster",
		Short: "A control plane for fleets of API gateways",
		Long: `muster stores the configuration of groups of API gateways, replicates it, compiles it to
xDS and pushes each change to every data plane of the group.

Start here:  muster dev
Manual:      ` + manual.URL("docs/README.md"),
		SilenceErrors: true,
		SilenceUsage:  true,
		Args:          cmdline.NoArgs,
		RunE:          func(cmd *cobra.Command, _ []string) error { return cmd.Help() },

		PersistentPreRun: func(cmd *cobra.Command, _ []string) { a.Command = cmd.CommandPath() },
		Version:          readBuildVersion().String(),
	}
	root.SetVersionTemplate("{{.Version}}\n")
	root.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
		// In `muster aply -f x` the flag is unknown only because the command is.
		if words := cmd.Flags().Args(); cmd.HasSubCommands() && len(words) > 0 {
			return cmdline.NoArgs(cmd, words)
		}
		try := cmd.CommandPath() + " --help"
		if _, unknown := errors.AsType[*pflag.NotExistError](err); unknown {
			try = cmdline.OrChangelog(try, "flag")
		}
		return &cmdline.UsageError{Err: err, Try: try}
	})
	pf := root.PersistentFlags()
	a.AddFlags(pf)
	pf.BoolVar(&a.Insecure, "insecure", false, "allow plaintext to an address that is not loopback")
	_ = root.RegisterFlagCompletionFunc("context", completeContexts(a.Env))
	pf.DurationVar(&a.RequestTimeout, "request-timeout", failover.DefaultTimeout, "time limit for one request, including retries")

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
	add("run", daemon.DevCommand(a), setup.Command(a), daemon.ServerCommand(a), daemon.RelayCommand(a), daemon.AgentCommand(a), daemon.GatewayCommand(a), ingressCommand(a, ingress), daemon.ConfigCommand(a))
	add("config", groupCommand(a), applyCommand(a), syncCommand(a), diffCommand(a), getCommand(a), dumpCommand(a), editCommand(a), deleteCommand(a), historyCommand(a), rollbackCommand(a), revertCommand(a), rolloutCommand(a), promoteCommand(a))
	add("fleet", dpCommand(a), traceCommand(a), upstreamCommand(a), acmeCommand(a), topCommand(a), waitCommand(a), bootstrapCommand(a))
	add("cluster", doctorCommand(a), debugCommand(a), clusterCommand(a), snapshotCommand(a), fallbackStoreCommand(a), apiKeyCommand(a), authCommand(a), joinTokenCommand(a), certificateCommand(a), caCommand(a), auditCommand(a))
	add("local", lintCommand(a), convertCommand(a), explainCommand(a), pluginCommand(a), contextCommand(a), loginCommand(a), logoutCommand(a), versionCommand(a))
	root.AddCommand(chartCommand(a))
	root.SetHelpCommandGroupID("local")
	root.SetCompletionCommandGroupID("local")
	return root
}
