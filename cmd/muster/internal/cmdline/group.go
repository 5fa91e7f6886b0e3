package cmdline

import "github.com/spf13/cobra"

// groupValue is a flag that names one group. The last of several wins, as scripts may expect, but not silently.
type groupValue struct {
	app   *App
	name  string
	group *string
	// setting is set for a long-running command, which logs its empty settings itself.
	setting bool
}

func (v *groupValue) String() string { return *v.group }
func (*groupValue) Type() string     { return "string" }

func (v *groupValue) Set(group string) error {
	if *v.group != "" && *v.group != group {
		v.app.Say("warning: --%s takes one group, so %s is ignored", v.name, *v.group)
	}
	if group == "" && !v.setting {
		v.app.Say("warning: --%s is empty, so it is ignored", v.name)
	}
	*v.group = group
	return nil
}

// GroupVar adds a flag that names one group, and warns of a value that it ignores.
func (a *App) GroupVar(cmd *cobra.Command, group *string, name, shorthand, usage string) {
	a.addGroupFlag(cmd, &groupValue{app: a, name: name, group: group}, shorthand, usage)
}

// GroupSetting is [App.GroupFlag] for a long-running command.
func (a *App) GroupSetting(cmd *cobra.Command, usage string) {
	a.addGroupFlag(cmd, &groupValue{app: a, name: "group", group: &a.Group, setting: true}, "g", usage)
}

func (a *App) addGroupFlag(cmd *cobra.Command, v *groupValue, shorthand, usage string) {
	cmd.Flags().VarP(v, v.name, shorthand, usage)
	_ = cmd.RegisterFlagCompletionFunc(v.name, func(cmd *cobra.Command, _ []string, typed string) ([]string, cobra.ShellCompDirective) {
		return a.CompleteGroups(cmd, nil, typed)
	})
}

// ForGroup returns a connection for the work of a command in one of several groups, which prints to env. It shares
// the servers with c, and must not be closed.
func (c *Conn) ForGroup(group string, env Env) *Conn {
	a, one := c.App, *c
	one.Group = group
	one.App = &App{
		Env: env, Version: a.Version, Command: a.Command, Flags: a.Flags, Insecure: a.Insecure,
		Group: group, Owner: a.Owner, Output: a.Output, RequestTimeout: a.RequestTimeout,
	}
	return &one
}
