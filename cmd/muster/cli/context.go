package cli

import (
	"context"
	"errors"
	"path/filepath"
	"slices"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/failover"
	"github.com/musterhq/muster/internal/profile"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/auth"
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

func contextCommand(a *cmdline.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "context",
		Short: "Store servers, keys and groups under names",
		Long: `A context is a name for an admin address, an API key and a group. Contexts are stored in
$XDG_CONFIG_HOME/muster/contexts.yaml, which only its owner can read. Flags take precedence
over the environment, and the environment over the context.`,
		Args: cmdline.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(contextSetCommand(a), contextUseCommand(a), contextListCommand(a), contextShowCommand(a), contextDeleteCommand(a))
	return cmd
}

func contextSetCommand(a *cmdline.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "set NAME",
		Short: "Create a context or change one",
		Example: `  muster context set prod --addr https://a:7443,https://b:7443 --group prod --api-key-file key.txt
  pass show muster | muster context set prod --api-key-file -
  muster context set prod --group edge`,
		Args: cmdline.ExactArgs("NAME"),
	}
	a.GroupFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		c, err := a.Env.Profile().LoadContexts()
		if err != nil {
			return err
		}
		s := c.Find(args[0])
		if s == nil {
			if a.Addr == "" {
				return cmdline.Usagef("a new context needs --addr")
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
		if a.Group != "" {
			s.Group = a.Group
		}
		if (a.CertFile == "") != (a.KeyFile == "") {
			return cmdline.Usagef("--cert-file and --key-file must be set together")
		}
		for _, file := range []struct{ given, kept *string }{{&a.CAFile, &s.CAFile}, {&a.CertFile, &s.CertFile}, {&a.KeyFile, &s.KeyFile}} {
			if *file.given == "" {
				continue
			}
			if *file.kept, err = filepath.Abs(a.Env.Path(*file.given)); err != nil {
				return err
			}
		}
		if a.APIKeyFile != "" {
			if s.APIKey, err = a.Env.Profile().ReadKey(a.APIKeyFile); err != nil {
				return err
			}
			s.APIKeyFile = ""
		}
		if c.Current == "" {
			c.Current = args[0]
		}
		if err := a.Env.Profile().SaveContexts(c); err != nil {
			return err
		}
		a.Say("Context %q saved.", args[0])
		if c.Current != args[0] {
			a.Say("Try: muster context use %s", args[0])
		}
		return nil
	}
	return cmd
}

func contextUseCommand(a *cmdline.App) *cobra.Command {
	return &cobra.Command{
		Use:               "use NAME",
		Short:             "Make a context the current one",
		Example:           "  muster context use prod",
		Args:              cmdline.ExactArgs("NAME"),
		ValidArgsFunction: completeContexts(a.Env),
		RunE: func(_ *cobra.Command, args []string) error {
			c, err := a.Env.Profile().LoadContexts()
			if err != nil {
				return err
			}
			if c.Find(args[0]) == nil {
				return c.Missing(args[0])
			}
			c.Current = args[0]
			if err := a.Env.Profile().SaveContexts(c); err != nil {
				return err
			}
			a.Say("Now using context %q.", args[0])
			return nil
		},
	}
}

func contextListCommand(a *cmdline.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "list",
		Short:   "List the contexts",
		Example: "  muster context list\n  muster context list -o json",
		Args:    cmdline.NoArgs,
	}
	a.OutputFlag(cmd)
	cmd.RunE = func(*cobra.Command, []string) error {
		c, err := a.Env.Profile().LoadContexts()
		if err != nil {
			return err
		}
		infos := make([]contextInfo, len(c.Contexts))
		for i, s := range c.Contexts {
			infos[i] = infoOf(c, s)
		}
		return a.Print(infos, func(t *cmdline.Table) {
			t.Header("CURRENT", "NAME", "ADDR", "GROUP", "KEY")
			for _, i := range infos {
				t.Row(mark(i.Current, "*"), i.Name, i.Addr, i.Group, mark(i.HasKey, "yes"))
			}
		})
	}
	return cmd
}

func contextShowCommand(a *cmdline.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:               "show [NAME]",
		Short:             "Show a context, without its key",
		Example:           "  muster context show\n  muster context show prod -o json",
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: completeContexts(a.Env),
	}
	a.OutputFlag(cmd)
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		c, err := a.Env.Profile().LoadContexts()
		if err != nil {
			return err
		}
		name := c.Current
		if len(args) > 0 {
			name = args[0]
		}
		if name == "" {
			return &cmdline.Failure{Err: errors.New("there is no current context"), Code: cmdline.ExitNotFound, Try: "muster context set NAME --addr HOST:PORT"}
		}
		s := c.Find(name)
		if s == nil {
			return c.Missing(name)
		}
		i := infoOf(c, *s)
		return a.Print(i, func(t *cmdline.Table) {
			for _, row := range [][2]string{
				{"name", i.Name}, {"addr", i.Addr}, {"group", i.Group}, {"api key", mark(i.HasKey, "yes")},
				{"ca file", i.CAFile}, {"cert file", i.CertFile}, {"key file", i.KeyFile},
			} {
				t.Row(row[0], cmdline.OrDash(row[1]))
			}
		})
	}
	return cmd
}

func contextDeleteCommand(a *cmdline.App) *cobra.Command {
	return &cobra.Command{
		Use:               "delete NAME",
		Short:             "Delete a context and its key",
		Example:           "  muster context delete prod",
		Args:              cmdline.ExactArgs("NAME"),
		ValidArgsFunction: completeContexts(a.Env),
		RunE: func(_ *cobra.Command, args []string) error {
			c, err := a.Env.Profile().LoadContexts()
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
			if err := a.Env.Profile().SaveContexts(c); err != nil {
				return err
			}
			a.Say("Context %q deleted.", args[0])
			return nil
		},
	}
}

// contextHolds returns the name of the selected context if the command authenticates with the key that is stored
// in it, and that key has a name; otherwise "".
func contextHolds(ctx context.Context, a *cmdline.App, c *client, keyName string) string {
	saved, err := a.Env.Profile().Selected(a.ContextName)
	if err != nil || saved.APIKey == "" || a.APIKeyFile != "" {
		return ""
	}
	if t, err := a.Target(); err != nil || t.APIKey != saved.APIKey {
		return ""
	}
	if me, err := c.Access.WhoAmI(ctx, &musterv1.WhoAmIRequest{}); err != nil || me.GetName() != auth.KeyAuthor(keyName) {
		return ""
	}
	return saved.Name
}

// storeRotatedKey puts a key into a context. A failure is only reported, because the rotation has succeeded.
func storeRotatedKey(a *cmdline.App, name, key string) {
	all, err := a.Env.Profile().LoadContexts()
	if err == nil && all.Find(name) == nil {
		err = all.Missing(name)
	}
	if err == nil {
		all.Find(name).APIKey = key
		err = a.Env.Profile().SaveContexts(all)
	}
	if err != nil {
		a.Say("Context %q still has the old key: %s. Try: muster context set %[1]s --api-key-file -", name, err)
		return
	}
	a.Say("Context %q has the new key.", name)
}

func completeContexts(env cmdline.Env) cobra.CompletionFunc {
	return func(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
		c, err := env.Profile().LoadContexts()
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
