package daemon

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
)

// ConfigCommand returns `muster config`.
func ConfigCommand(a *cmdline.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "config",
		Short: "Show the configuration of a server",
		Args:  cmdline.NoArgs,
		RunE:  func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(configPrintCommand(a))
	return cmd
}

func configPrintCommand(a *cmdline.App) *cobra.Command {
	var file string
	var merged bool
	settings := ServerSettings()
	cmd := &cobra.Command{
		Use:   "print",
		Short: "Print a configuration file with every setting, or the resolved one",
		Long: `Print a configuration file with every setting of "muster server" and its meaning; with
--resolved, the values that result from the file, the environment and the flags, and the
source of each. Keys and certificates are in files that settings refer to; a join token is
not shown.`,
		Example: `  muster config print > muster.yaml
  muster config print --resolved --config muster.yaml
  muster config print --resolved -o json`,
		Args: cmdline.NoArgs,
	}
	settingFlags(cmd, settings, &file)
	cmd.Flags().BoolVar(&merged, "resolved", false, "print the values in effect and their sources")
	a.OutputFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if !merged {
			for _, s := range settings {
				if s.Section != "" {
					fmt.Fprintf(a.Env.Stdout, "## %s\n\n", s.Section)
				}
				fmt.Fprintf(a.Env.Stdout, "# %s\n# env %s, flag --%s\n#%s: %s\n\n", s.Help, s.env(), s.flag(), s.Key, yamlScalar(s.Fallback))
			}
			return nil
		}
		values, err := resolve(a.Env, cmd, settings, file)
		if err != nil {
			return err
		}
		for i, v := range values {
			if v.Key == "join_token" && v.Value != "" {
				values[i].Value = "***"
			}
		}
		return a.Print(values, func(t *cmdline.Table) {
			t.Header("SETTING", "VALUE", "FROM")
			for _, v := range values {
				t.Row(v.Key, cmdline.OrDash(v.Value), v.Source)
			}
		})
	}
	return cmd
}

func yamlScalar(s string) string {
	if s == "" {
		return `""`
	}
	return s
}
