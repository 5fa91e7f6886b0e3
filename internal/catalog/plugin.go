package catalog

import (
	"cmp"
	"slices"
	"strings"
)

// Plugin is a row of the catalog.
type Plugin struct {
	Name string
	// Phase is the first phase in which APISIX lets the plugin act on a request or its response.
	Phase Phase
	// Priority orders the plugins of a phase in APISIX. The highest runs first.
	Priority int
	Traits   Traits
	// Agent says when Envoy needs an agent for the plugin: Never, Always, or a condition as the
	// reference prints it.
	Agent string
	// Alternative says what to use instead of a plugin that muster lacks. It is empty for the others.
	Alternative string
}

// The unconditional values of Plugin.Agent.
const (
	Never  = "No"
	Always = "Yes"
)

// Phase is a stage of a request in APISIX.
type Phase int

// The phases, in order.
const (
	Rewrite Phase = iota
	Access
	BeforeProxy
	HeaderFilter
	Log
	// NoPhase is that of plugins that see no HTTP request.
	NoPhase
)

// Traits is a set of properties of a plugin.
type Traits uint

const (
	// Guard plugins exist to restrict access.
	Guard Traits = 1 << iota
	// MayGuard plugins are part of access control in some of their uses.
	MayGuard
	// Authenticates marks the guards that establish who the caller is.
	Authenticates
	// Credential marks the plugins that a consumer's credential can hold.
	Credential
	// Responds marks the plugins other than guards that can respond in place of the upstream.
	Responds
	// Reroutes marks the plugins that change where a request is sent.
	Reroutes
	// Optional plugins can be left out without changing any response. Muster ignores those that it
	// lacks, with a warning.
	Optional
	// Limits marks the rate and concurrency limits that muster has. Their policy says where they count.
	Limits

	// The last traits tell a rollout what shows that a change of the plugin fails. Nothing does for a plugin without any.

	// Measured plugins show in the outcomes of requests.
	Measured
	// Reported plugins call a service, and data planes report when that fails.
	Reported
	// Unnoticed plugins can stop working without a change in any outcome, like a logger or an unchallenged guard.
	// Outcomes show only whether adding one harms requests.
	Unnoticed
)

// Is reports whether the plugin has any of the traits.
func (p Plugin) Is(traits Traits) bool { return p.Traits&traits != 0 }

// Present reports whether muster implements the plugin.
func (p Plugin) Present() bool { return p.Agent != "" }

// Plugins returns all rows, sorted by name.
func Plugins() []Plugin { return slices.Clone(plugins) }

// PluginNamed returns a plugin's row. For an unknown name it returns that of a guard which is not
// present and has no alternative.
func PluginNamed(name string) Plugin {
	if i, found := slices.BinarySearchFunc(plugins, name, func(p Plugin, name string) int { return strings.Compare(p.Name, name) }); found {
		return plugins[i]
	}
	return Plugin{Name: name, Traits: Guard}
}

// PluginsWith returns the names of the present plugins that have any of the traits, sorted.
func PluginsWith(traits Traits) []string {
	var names []string
	for _, p := range plugins {
		if p.Present() && p.Is(traits) {
			names = append(names, p.Name)
		}
	}
	return names
}

// IsGuard reports whether leaving a plugin out, or a part of its configuration, could defeat access
// control. That is assumed of every unknown plugin.
func IsGuard(plugin string) bool { return PluginNamed(plugin).Is(Guard | MayGuard) }

// CompareOrder orders two plugins of one object as APISIX runs them. It is negative if a runs first.
func CompareOrder(a, b string) int { return PluginNamed(a).Compare(PluginNamed(b)) }

// Compare is CompareOrder for rows.
func (p Plugin) Compare(q Plugin) int {
	return cmp.Or(cmp.Compare(p.Phase, q.Phase), cmp.Compare(q.Priority, p.Priority))
}
