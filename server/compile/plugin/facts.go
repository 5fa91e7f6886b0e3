package plugin

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/catalog"
)

// Position is a plugin's place in the order of docs/operate/agent-plugins.md. Global rules run the plugins of step 1, then
// the route does, and likewise for step 2. Within a step, the lower rank runs first.
type Position struct{ Step, Rank int }

// rewriteAt and accessAt return positions in the steps that correspond to APISIX's phases.
func rewriteAt(rank int) Position { return Position{1, rank} }
func accessAt(rank int) Position  { return Position{2, rank} }

// Environment lists the fields of a plugin that belong to an environment, by path, separated by spaces.
type Environment struct {
	// Needed are addresses and credentials. If the source of a promotion has any of them, the target must have one too.
	Needed string
	// Related say how to use the needed fields, and come from the same group.
	Related string
}

// EnvironmentOf returns the fields of the [Environment] of a plugin. They are empty for an unknown one.
func EnvironmentOf(name string) (needed, related string) {
	e := Set().Named(name).Environment
	return e.Needed, e.Related
}

// commonDelivery is the part of Plugin.Delivery that has the same names in all plugins. A plugin need not have each field.
const commonDelivery = "timeout ssl_verify ssl_ca name batch_max_size buffer_duration inactive_timeout max_retry_count retry_delay log_format log_format_extra"

// always is a Sets or Inspects that does not depend on the configuration.
func always(variables ...string) func(Config) []string {
	return func(Config) []string { return variables }
}

// beforeRewrites is the Inspects of a guard that runs before the proxy-rewrite of the same object.
func beforeRewrites(Config) []string { return nil }

// headersIn is the Sets of a plugin with a field that lists the headers.
func headersIn(field string) func(Config) []string {
	return func(c Config) (variables []string) {
		for _, v := range c.GetFields()[field].GetListValue().GetValues() {
			variables = append(variables, "http_"+v.GetStringValue())
		}
		return variables
	}
}

func headerVariables(headers ...string) (variables []string) {
	for _, name := range headers {
		variables = append(variables, "http_"+name)
	}
	return variables
}

// Named returns a plugin, or the zero Plugin if muster lacks it. The caller must not change its content.
func (s *Plugins) Named(name string) Plugin {
	if p := s.find(name); p != nil {
		return *p
	}
	return Plugin{}
}

// Position returns the plugin's position, which for a limit depends on its policy.
func (c Configured) Position() Position { return Set().Position(c) }

// Sets lists the variables to which the plugin gives a value for later plugins, each as [Canonical] has it.
func (c Configured) Sets() []string { return Set().Sets(c) }

// Sets is [Configured.Sets] that knows the group's code. Code may list one of the [Families] of a variable.
func (s *Plugins) Sets(c Configured) []string {
	switch p := s.byName[c.Name]; {
	case c.Disabled():
	case s.IsCode(c.Name) && s.Position(c) == Position{}:
	case s.IsCode(c.Name):
		return canonicalAll(s.codeFacts(c).Sets)
	case p != nil && p.Sets != nil:
		return canonicalAll(p.Sets(Config{Struct: c.Config}))
	case catalog.PluginNamed(c.Name).Is(catalog.Authenticates):
		return canonicalAll(headerVariables(consumerIdentity()...))
	}
	return nil
}

// Inspects lists the variables by which a plugin of APISIX's access phase admits requests, each as
// [Canonical] has it. "http_" stands for all headers.
func (s *Plugins) Inspects(c Configured) []string {
	p := s.find(c.Name)
	if p == nil || p.Schemas[c.Where] == nil || c.Disabled() {
		return nil
	}
	return p.inspected(s.config(c.Name, c.Where, c.Config))
}

func (p *Plugin) inspected(config Config) []string {
	if p.Inspects == nil {
		return nil
	}
	return canonicalAll(p.Inspects(config))
}

// RenamingField returns the field by which the plugin lets a service replace or remove ConsumerHeader, "" if
// it does not. Restrictions and limits know the consumer by that header; in APISIX they ignore it.
func (c Configured) RenamingField() string { return Set().renamingField(c) }

func (s *Plugins) renamingField(c Configured) string {
	if p := s.byName[c.Name]; p != nil && p.Renames != "" && slices.Contains(s.Sets(c), Canonical("consumer_name")) {
		return p.Renames
	}
	return ""
}

// AnonymousConsumers returns the usernames that the plugin gives to callers without credentials.
func (c Configured) AnonymousConsumers() (usernames []string) {
	if c.Disabled() || !catalog.PluginNamed(c.Name).Is(catalog.Authenticates) {
		return nil
	}
	configs := []*structpb.Struct{c.Config}
	for _, a := range alternatives(Config{Struct: c.Config}) {
		configs = append(configs, a.config.GetStructValue())
	}
	for _, config := range configs {
		if username := config.GetFields()["anonymous_consumer"].GetStringValue(); username != "" {
			usernames = append(usernames, username)
		}
	}
	return usernames
}

// anyHeader stands for all headers in Sets and Inspects.
const anyHeader = "http_"

// Families returns the names by which code can set a variable, which is as [Canonical] has it: its own, and that of all headers or
// of the whole query.
func Families(variable string) []string {
	switch name := catalog.VariableNamed(variable).Name; {
	case name == anyHeader && variable != Canonical("consumer_name"):
		return []string{variable, anyHeader}
	case slices.Contains([]string{"arg_", "query_string", "is_args"}, name):
		return []string{variable, "args"}
	}
	return []string{variable}
}

// Canonical returns one name for all variables that have their value from the same header.
func Canonical(variable string) string {
	variable = strings.TrimPrefix(variable, catalog.Exact(""))
	switch header, isHeader := strings.CutPrefix(variable, "http_"); {
	case isHeader:
		return "http_" + catalog.Dashed(header)
	case variable == "consumer_name":
		return "http_" + ConsumerHeader
	case strings.HasPrefix(variable, "cookie_"):
		return "http_cookie"
	}
	return variable
}

func canonicalAll(variables []string) (all []string) {
	for _, v := range variables {
		all = append(all, Canonical(v))
	}
	return all
}
