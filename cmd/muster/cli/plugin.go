package cli

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/manual"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
)

func pluginCommand(a *cmdline.App) *cobra.Command {
	cmd := &cobra.Command{Use: "plugin", Short: "Show the plugins and their fields", Args: cmdline.NoArgs, RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() }}
	cmd.AddCommand(pluginListCommand(a), pluginShowCommand(a))
	return cmd
}

// pluginReference is what is printed of a plugin.
type pluginReference struct {
	Name    string           `json:"name"`
	Text    string           `json:"text"`
	Places  []plugin.Section `json:"places"`
	Example string           `json:"example"`
	Custom  *customReference `json:"custom,omitempty"`
}

func referenceOf(p *plugin.Plugin) pluginReference {
	return pluginReference{Name: p.Name, Text: p.Text, Places: p.Reference(), Example: strings.TrimSpace(p.Example)}
}

// summary is the first sentence.
func (r pluginReference) summary() string {
	first, _, _ := strings.Cut(strings.Join(strings.Fields(r.Text), " "), ". ")
	first = strings.TrimSuffix(first, ".")
	if r.Custom != nil {
		return strings.TrimSpace(first + " (custom: " + r.Custom.summary + ")")
	}
	return first
}

func pluginListCommand(a *cmdline.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List the plugins",
		Long:  "List the plugins that this program supports, and then the group's custom plugins. Only those\nneed a server.",
		Args:  cmdline.NoArgs,
	}
	a.GroupFlag(cmd)
	a.OutputFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		custom, err := customReferences(cmd.Context(), a)
		if err != nil {
			return err
		}
		var all []pluginReference
		for _, p := range plugin.All() {
			all = append(all, referenceOf(&p))
		}
		all = append(all, custom...)
		return a.Print(all, func(t *cmdline.Table) {
			t.Header("PLUGIN", "WHAT IT DOES")
			for _, r := range all {
				t.Row(r.Name, manual.ExpandLinks(r.summary()))
			}
		})
	}
	return cmd
}

func pluginShowCommand(a *cmdline.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "show NAME",
		Short: "Show what a plugin does, its fields and an example",
		Long: `Show what a plugin does, its fields, which API7 fields are unsupported and why, and an
example. Of a custom plugin it shows the phases and the schema; only that needs a server.`,
		Example: "  muster plugin show cors",
		Args:    cmdline.ExactArgs("NAME"),
		ValidArgsFunction: func(_ *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
			if len(args) > 0 {
				return nil, cobra.ShellCompDirectiveNoFileComp
			}
			return plugin.Set().Names(), cobra.ShellCompDirectiveNoFileComp
		},
	}
	a.GroupFlag(cmd)
	a.OutputFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		for _, p := range plugin.All() {
			if p.Name == args[0] {
				r := referenceOf(&p)
				return a.Print(r, r.table)
			}
		}
		custom, err := customReferences(cmd.Context(), a)
		if err != nil {
			return err
		}
		for _, r := range custom {
			if r.Name == args[0] {
				return a.Print(r, r.customTable)
			}
		}
		return &cmdline.UsageError{Err: fmt.Errorf("%w", plugin.Set().Check(args[0], resource.WhereRoute, nil)), Try: "muster plugin list"}
	}
	return cmd
}

// table writes the reference for a terminal.
func (r pluginReference) table(t *cmdline.Table) {
	t.Text("%s\n\n%s", r.Name, manual.ExpandLinks(r.Text))
	for _, s := range r.Places {
		t.Text("\nOn %s:", s.Places())
		t.Header("FIELD", "TYPE", "DEFAULT", "MEANING")
		for _, f := range s.Fields {
			if f.Type != "" {
				t.Row(f.Name, f.Type, defaultOf(f), manual.ExpandLinks(meaningOf(f)))
			}
		}
		for i, f := range refusals(s.Fields) {
			if i == 0 {
				t.Text("\nRefused:")
			}
			t.Text("  %s: %s", f.Name, f.Refused)
		}
	}
	t.Text("\nExample:\n\n%s", r.Example)
}

func defaultOf(f plugin.Field) string {
	if f.Required {
		return "required"
	}
	return cmdline.OrDash(f.Default)
}

// meaningOf is a field's text, with the values that it takes.
func meaningOf(f plugin.Field) string {
	switch {
	case f.Refused != "":
		return fmt.Sprintf("%s Only %s: %s.", f.Text, f.Values, f.Refused)
	case f.Values != "":
		return fmt.Sprintf("%s Values: %s.", f.Text, f.Values)
	}
	return f.Text
}

// refusals lists fields of API7 that are refused, those with the same reason in one.
func refusals(fields []plugin.Field) []plugin.Field {
	var out []plugin.Field
	for _, f := range fields {
		switch last := len(out) - 1; {
		case f.Type != "":
		case last >= 0 && out[last].Refused == f.Refused:
			out[last].Name += ", " + f.Name
		default:
			out = append(out, f)
		}
	}
	return out
}
