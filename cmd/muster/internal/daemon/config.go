package daemon

import (
	"fmt"
	"io"
	"strconv"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
)

// Names are the daemons, which are the commands that read a file of settings.
func Names() []string { return []string{"server", "relay", "agent", "gateway"} }

// definition is a daemon's command, with its settings.
type definition struct {
	cmd      *cobra.Command
	settings []Setting
	load     settingsLoader
}

func define(a *cmdline.App, name string) definition {
	switch name {
	case "relay":
		return relayDaemon(a)
	case "agent":
		return agentDaemon(a)
	case "gateway":
		return gatewayDaemon(a)
	}
	return serverDaemon(a)
}

// Command returns a new command of one of [Names], and its settings.
func Command(a *cmdline.App, name string) (*cobra.Command, []Setting) {
	d := define(a, name)
	return d.cmd, d.settings
}

// GivenSettings returns the parsed flags of a daemon as the keys and values of its file. A value is a
// string, or for envoy_args a list of strings.
func GivenSettings(fl *pflag.FlagSet, settings []Setting) map[string]any {
	values := map[string]any{}
	for _, s := range settings {
		if r, ok := s.given(fl); ok && r.items != nil {
			values[s.Key] = r.items
		} else if ok {
			values[s.Key] = r.Value
		}
	}
	return values
}

// ConfigCommand returns `muster config`.
func ConfigCommand(a *cmdline.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "config",
		Short: "Show the settings of a server, relay, agent or gateway",
		Args:  cmdline.NoArgs,
		RunE:  func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	all := configPrintCommand(a, "server", &cobra.Command{
		Use:   "print [server|relay|agent|gateway]",
		Short: "Print a configuration file with every setting, or the resolved one",
		Long: `Print a configuration file with every setting of a server, or of the named daemon, and its
meaning; with --resolved, the values that result from the file, the environment and the
daemon's flags, and the source of each. Keys and certificates are in files that settings
refer to; a join token is not shown.

--resolved refuses the values that the daemon refuses. It does not open files or ports, check
a join token, or ask for required settings, so it also works away from the daemon's host.`,
		Example: `  muster config print > server.yaml
  muster config print --resolved --config server.yaml
  muster config print agent --resolved --config /etc/muster-agent/agent.yaml -o json`,
	})
	for _, name := range Names() {
		all.AddCommand(configPrintCommand(a, name, &cobra.Command{Use: name, Short: "Print the settings of muster " + name, Hidden: true}))
	}
	cmd.AddCommand(all)
	return cmd
}

// configPrintCommand makes cmd print the settings of a daemon.
func configPrintCommand(a *cmdline.App, name string, cmd *cobra.Command) *cobra.Command {
	d := define(a, name)
	of, settings := d.cmd, d.settings
	cmd.Args = cmdline.NoArgs
	cmd.Flags().AddFlagSet(of.Flags())
	cmd.SetUsageFunc(of.UsageFunc())
	merged := cmd.Flags().Bool("resolved", false, "print the values in effect and their sources")
	a.OutputFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if !*merged {
			writeTemplate(a.Env.Stdout, settings)
			return nil
		}
		values, err := d.load(cmd)
		if err != nil {
			return err
		}
		var rows []resolved
		for _, v := range values {
			if v.blank != nil {
				a.Say("Warning: %s: %s has no value, so its default is used: %s", v.blank.place, v.Key, v.blank.fallback)
			}
			if v.Key == "join_token" && v.Value != "" {
				v.Value = "***"
			}
			rows = append(rows, v)
		}
		return a.Print(rows, func(t *cmdline.Table) {
			t.Header("SETTING", "VALUE", "FROM")
			for _, v := range rows {
				t.Row(v.Key, cmdline.OrDash(v.Value), v.Source)
			}
		})
	}
	return cmd
}

// writeTemplate writes a file in which each setting is a comment.
func writeTemplate(w io.Writer, settings []Setting) {
	for _, s := range settings {
		if s.Section != "" {
			fmt.Fprintf(w, "## %s\n\n", s.Section)
		}
		fmt.Fprintf(w, "# %s\n", s.Help)
		if s.env() != "" {
			fmt.Fprintf(w, "# env %s, flag --%s\n", s.env(), s.flag())
		}
		value := yamlScalar(s.Fallback)
		if s.Key == envoyArgsKey {
			value = "[]"
		}
		fmt.Fprintf(w, "#%s: %s\n\n", s.Key, value)
	}
}

func yamlScalar(s string) string {
	if s == "" || s[0] == ':' {
		return strconv.Quote(s)
	}
	return s
}
