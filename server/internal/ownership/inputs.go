package ownership

import (
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/catalog"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
)

// This file has the rule for plugins that change a request before an owner's global rule judges it.

// allHeaders is the input of a plugin that passes every header to a service. No rewrite is refused for it: nearly each would be.
const allHeaders = "http_"

const clientAddress = "remote_addr"

// guardInputs has global rules by the variables that their plugins admit requests by.
type guardInputs map[string]*state.Entry

func inputsOf(view state.View, rules iter.Seq[*state.Entry]) guardInputs {
	inputs := guardInputs{}
	for rule := range rules {
		for name, config := range rule.Served().GetGlobalRule().GetPlugins() {
			for _, variable := range pluginsIn(view).Inspects(plugin.Configured{Name: name, Where: resource.WhereGlobalRule, Config: config}) {
				inputs[variable] = rule
			}
		}
	}
	return inputs
}

// rewrite returns a variable that one of an object's plugins sets before a rule reads it, and the rule; nil if there is none.
// Authentication is meant to come first, checkClientAddress covers real-ip, and checkCodeOrder code.
func (inputs guardInputs) rewrite(e *state.Entry, name string) (string, *state.Entry) {
	p := plugin.Configured{Name: name, Config: pluginsOf(e)[name]}
	if len(inputs) == 0 {
		return "", nil
	}
	checkedElsewhere := name == realIP || resource.IsInlineCode(name)
	runsAfterRules := p.Position().Step > 1 && e.Key.Kind != musterv1.Kind_KIND_GLOBAL_RULE
	if checkedElsewhere || catalog.PluginNamed(name).Is(catalog.Credential) || runsAfterRules {
		return "", nil
	}
	for _, variable := range p.Sets() {
		if rule := inputs[variable]; rule != nil {
			return variable, rule
		}
	}
	return "", nil
}

func (c *checker) checkInputs(change state.Change) {
	for _, name := range slices.Sorted(maps.Keys(pluginsOf(change.After))) {
		if variable, rule := c.inputs.rewrite(change.After, name); rule != nil && changesPlugin(change, name) {
			c.refuse(change.Key, "plugins."+name, "changes $"+strings.ReplaceAll(variable, "%", "%%")+" before %s checks it", rule, "leave that part of the request as it is")
		}
	}
}

// inputGaps warns of the plugins that change what a global rule of the owner reads. sources are the objects that can have some.
func (g *gapFinder) inputGaps(change state.Change, sources iter.Seq[*state.Entry]) {
	inputs := inputsOf(g.After, slices.Values([]*state.Entry{change.After}))
	if len(inputs) == 0 {
		return
	}
	g.warnOfOthers(change.Key, "checks requests after these objects have changed them", sources, func(source *state.Entry) bool {
		for name := range enabledPlugins(source) {
			if _, rule := inputs.rewrite(source, name); rule != nil || (name == realIP && inputs[clientAddress] != nil) {
				return true
			}
		}
		return false
	})
	if inputs[allHeaders] != nil && change.Before == nil {
		g.warn(change.Key, "sees the headers as the proxy-rewrite of others has changed them", "its service or code should trust only what it can verify, such as a signed token")
	}
}
