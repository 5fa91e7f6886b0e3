package cli

import (
	"errors"
	"path/filepath"
	"slices"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/internal/failover"
	"github.com/musterhq/muster/internal/profile"
)

// contextInfo is a context as commands show it, without its key.
type contextInfo struct {
	Name     string `json:"name"`
	Current  bool   `json:"current"`
	Addr     string `json:"addr"`
	Group    string `json:"group"`
	HasKey   bool   `json:"has_api_key"`
	CAFile   string `json:"ca_file,omitempty"`
	CertFile string `json:"cert_file,omitempty"`
	KeyFile  string `json:"key_file,omitempty"`
}

func infoOf(c *profile.Contexts, s profile.Context) contextInfo {
	return contextInfo{
		Name: s.Name, Current: s.Name == c.Current, Addr: s.Addr, Group: s.Group,
		HasKey: s.APIKey != "" || s.APIKeyFile != "",
		CAFile: s.CAFile, CertFile: s.CertFile, KeyFile: s.KeyFile,
	}
}

func contextCommand(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "context",
		Short: "Store servers, keys and groups under names",
		Long: `A context is a name for an admin address, an API key and a group. Contexts are stored in
$XDG_CONFIG_HOME/muster/contexts.yaml, which only its owner can read. Flags take precedence
over the environment, and the environment over the context.`,
		Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(contextSetCommand(a), contextUseCommand(a), contextListCommand(a), contextShowCommand(a), contextDeleteCommand(a))
	return cmd
}

func contextSetCommand(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "set NAME",
		Short: "Create a context or change one",
		Example: `  muster context set prod --addr https://a:7443,https://b:7443 --group prod --api-key-file key.txt
  pass show muster | muster context set prod --api-key-file -
  muster context set prod --group edge`,
		Args: exactArgs("NAME"),
	}
	a.groupFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		c, err := a.env.profile().LoadContexts()
		if err != nil {
			return err
		}
		s := c.Find(args[0])
		if s == nil {
			if a.Addr == "" {
				return usagef("a new context needs --addr")
			}
			c.Contexts = append(c.Contexts, profile.Context{Name: args[0]})
			s = &c.Contexts[len(c.Contexts)-1]
		}
		if a.Addr != "" {
			if _, err := failover.ParseAddresses(a.Addr); err != nil {
				return err
			}
			s.Addr = a.Addr
		}
		if a.group != "" {
			s.Group = a.group
		}
		if (a.CertFile == "") != (a.KeyFile == "") {
			return usagef("--cert-file and --key-file must be set together")
		}
		for _, file := range []struct{ given, kept *string }{{&a.CAFile, &s.CAFile}, {&a.CertFile, &s.CertFile}, {&a.KeyFile, &s.KeyFile}} {
			if *file.given == "" {
				continue
			}
			if *file.kept, err = filepath.Abs(a.env.path(*file.given)); err != nil {
				return err
			}
		}
		if a.APIKeyFile != "" {
			if s.APIKey, err = a.env.profile().ReadKey(a.APIKeyFile); err != nil {
				return err
			}
			s.APIKeyFile = ""
		}
		if c.Current == "" {
			c.Current = args[0]
		}
		if err := a.env.profile().SaveContexts(c); err != nil {
			return err
		}
		a.say("Context %q saved.", args[0])
		if c.Current != args[0] {
			a.say("Try: muster context use %s", args[0])
		}
		return nil
	}
	return cmd
}

func contextUseCommand(a *app) *cobra.Command {
	return &cobra.Command{
		Use:               "use NAME",
		Short:             "Make a context the current one",
		Example:           "  muster context use prod",
		Args:              exactArgs("NAME"),
		ValidArgsFunction: completeContexts(a.env),
		RunE: func(_ *cobra.Command, args []string) error {
			c, err := a.env.profile().LoadContexts()
			if err != nil {
				return err
			}
			if c.Find(args[0]) == nil {
				return c.Missing(args[0])
			}
			c.Current = args[0]
			if err := a.env.profile().SaveContexts(c); err != nil {
				return err
			}
			a.say("Now using context %q.", args[0])
			return nil
		},
	}
}

func contextListCommand(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "list",
		Short:   "List the contexts",
		Example: "  muster context list\n  muster context list -o json",
		Args:    noArgs,
	}
	a.outputFlag(cmd)
	cmd.RunE = func(*cobra.Command, []string) error {
		c, err := a.env.profile().LoadContexts()
		if err != nil {
			return err
		}
		infos := make([]contextInfo, len(c.Contexts))
		for i, s := range c.Contexts {
			infos[i] = infoOf(c, s)
		}
		return a.print(infos, func(t *table) {
			t.header("CURRENT", "NAME", "ADDR", "GROUP", "KEY")
			for _, i := range infos {
				t.row(mark(i.Current, "*"), i.Name, i.Addr, i.Group, mark(i.HasKey, "yes"))
			}
		})
	}
	return cmd
}

func contextShowCommand(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:               "show [NAME]",
		Short:             "Show a context, without its key",
		Example:           "  muster context show\n  muster context show prod -o json",
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: completeContexts(a.env),
	}
	a.outputFlag(cmd)
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		c, err := a.env.profile().LoadContexts()
		if err != nil {
			return err
		}
		name := c.Current
		if len(args) > 0 {
			name = args[0]
		}
		if name == "" {
			return &failure{err: errors.New("there is no current context"), code: exitNotFound, try: "muster context set NAME --addr HOST:PORT"}
		}
		s := c.Find(name)
		if s == nil {
			return c.Missing(name)
		}
		i := infoOf(c, *s)
		return a.print(i, func(t *table) {
			for _, row := range [][2]string{
				{"name", i.Name}, {"addr", i.Addr}, {"group", i.Group}, {"api key", mark(i.HasKey, "yes")},
				{"ca file", i.CAFile}, {"cert file", i.CertFile}, {"key file", i.KeyFile},
			} {
				t.row(row[0], orDash(row[1]))
			}
		})
	}
	return cmd
}

func contextDeleteCommand(a *app) *cobra.Command {
	return &cobra.Command{
		Use:               "delete NAME",
		Short:             "Delete a context and its key",
		Example:           "  muster context delete prod",
		Args:              exactArgs("NAME"),
		ValidArgsFunction: completeContexts(a.env),
		RunE: func(_ *cobra.Command, args []string) error {
			c, err := a.env.profile().LoadContexts()
			if err != nil {
				return err
			}
			if c.Find(args[0]) == nil {
				return c.Missing(args[0])
			}
			c.Contexts = slices.DeleteFunc(c.Contexts, func(s profile.Context) bool { return s.Name == args[0] })
			if c.Current == args[0] {
				c.Current = ""
			}
			if err := a.env.profile().SaveContexts(c); err != nil {
				return err
			}
			a.say("Context %q deleted.", args[0])
			return nil
		},
	}
}

func completeContexts(env environment) cobra.CompletionFunc {
	return func(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
		c, err := env.profile().LoadContexts()
		if err != nil {
			return nil, cobra.ShellCompDirectiveError
		}
		return c.Names(), cobra.ShellCompDirectiveNoFileComp
	}
}

func mark(on bool, s string) string {
	if on {
		return s
	}
	return ""
}
