package impact

import (
	"fmt"
	"iter"
	"slices"
	"strings"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// This file has what a change of a custom plugin does to the objects that use it.

// CodeUsers yields the routes, services, plugin configs and global rules that run a custom plugin, also as a library, each with the
// plugin that it names. It yields nothing for a key of another kind.
func CodeUsers(view state.View, key resource.Key) iter.Seq2[*state.Entry, string] {
	return func(yield func(*state.Entry, string) bool) {
		if key.Kind != musterv1.Kind_KIND_CUSTOM_PLUGIN {
			return
		}
		seen := map[resource.Key]bool{key: true}
		for pending := []resource.Key{key}; len(pending) > 0; pending = pending[1:] {
			used, _ := view.Get(pending[0])
			for e := range view.Referrers(pending[0]) {
				switch {
				case e.Owner() != used.Owner() || seen[e.Key]: // names resolve only within an owner
				case e.Key.Kind == musterv1.Kind_KIND_CUSTOM_PLUGIN:
					seen[e.Key], pending = true, append(pending, e.Key)
				case !yield(e, pending[0].ID):
					return
				}
			}
		}
	}
}

// runsGlobally reports whether a global rule runs a custom plugin.
func runsGlobally(view state.View, key resource.Key) bool {
	for user := range CodeUsers(view, key) {
		if user.Key.Kind == musterv1.Kind_KIND_GLOBAL_RULE {
			return true
		}
	}
	return false
}

func isCustomPlugin(c state.Change) bool { return c.Key.Kind == musterv1.Kind_KIND_CUSTOM_PLUGIN }

// lostPhases returns a warning if a custom plugin that is in use loses phases.
func (d Difference) lostPhases(c state.Change) resource.Problems {
	phases := func(e *state.Entry) []string { return resourceOf(e).GetCustomPlugin().GetModule().GetPhases() }
	lost := slices.DeleteFunc(slices.Clone(phases(c.Before)), func(phase string) bool { return slices.Contains(phases(c.After), phase) })
	if len(lost) == 0 || c.After == nil {
		return nil
	}
	for user, name := range CodeUsers(d.After, c.Key) {
		if name == c.Key.ID {
			return resource.Problems{{Object: c.Key, Warning: true, Message: fmt.Sprintf("no longer restricts its users, such as %s, in the phase %s", user.Key, strings.Join(lost, ", "))}}
		}
	}
	return nil
}

// assessCode assesses a custom plugin by the requests that run it, and by the errors that data planes report for the plugins in use.
func (k *classifier) assessCode(c state.Change) assessment {
	a := k.assessRoutes(c)
	if runsGlobally(k.After, c.Key) {
		a.signals, a.witnesses = []string{allOutcomes}, nil
	}
	seen := map[string]bool{}
	for user, name := range CodeUsers(k.After, c.Key) {
		if config := pluginsOf(k.After, user)[name]; config != nil && !seen[name] && len(a.signals) > 0 {
			seen[name], a.plugins = true, append(a.plugins, pluginChange{name: name, code: true, before: config, after: config})
		}
	}
	return a
}
