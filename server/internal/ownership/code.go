package ownership

import (
	"fmt"
	"iter"
	"maps"
	"slices"

	"github.com/musterhq/muster/internal/catalog"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/server/internal/impact"
)

// This file has the rules for users' Lua. They go by when code runs, and never by what its tokens show, which an author can disguise.

func pluginsIn(view state.View) *plugin.Plugins { return plugin.Set().InGroup(getter(view)) }

// configured returns an object's plugin. Other places than global rules and consumers count as routes.
func configured(e *state.Entry, name string) plugin.Configured {
	c := plugin.Configured{Name: name, Config: pluginsOf(e)[name], Origin: e.Key, Where: resource.WhereRoute}
	switch e.Key.Kind {
	case musterv1.Kind_KIND_GLOBAL_RULE:
		c.Where = resource.WhereGlobalRule
	case musterv1.Kind_KIND_CONSUMER:
		c.Where = resource.WhereConsumer
	default:
	}
	return c
}

// ruleGuard is a plugin of a global rule that the code of other owners must not precede.
type ruleGuard struct {
	plugin.Configured
	rule *state.Entry
}

// ruleGuards returns the guards and the code of some global rules, and their limits that count by what code can change.
func ruleGuards(set *plugin.Plugins, rules iter.Seq[*state.Entry]) (guards []ruleGuard) {
	for rule := range rules {
		for _, c := range plugin.Of(rule.Key, resource.WhereGlobalRule, rule.Served().GetGlobalRule().GetPlugins()) {
			if !c.Disabled() && (catalog.IsGuard(c.Name) || set.IsCode(c.Name) || slices.ContainsFunc(set.Inspects(c), codeCanSet)) {
				guards = append(guards, ruleGuard{c, rule})
			}
		}
	}
	return guards
}

func codeCanSet(variable string) bool {
	return slices.ContainsFunc(plugin.Families(variable), func(family string) bool { return family == allHeaders || family == "args" })
}

// precededBy returns the first guard that sees requests after an object's plugin, if that is code; otherwise nil.
func precededBy(set *plugin.Plugins, guards []ruleGuard, e *state.Entry, name string) *ruleGuard {
	for i, g := range guards {
		if set.IsCode(name) && set.PrecedesRule(configured(e, name), g.Configured) {
			return &guards[i]
		}
	}
	return nil
}

// checkCodeOrder refuses new and changed code that would precede the guard of a protected global rule. A custom plugin's env may change,
// because a secret must be replaceable.
func (c *checker) checkCodeOrder() {
	set := pluginsIn(c.After)
	guards := ruleGuards(set, filter(c.After.All(musterv1.Kind_KIND_GLOBAL_RULE), c.protects))
	if len(guards) == 0 {
		return
	}
	const remedy = "run it only in the access phase of a route or service"
	refused := map[resource.Key]bool{}
	for _, change := range c.Changes {
		for _, name := range slices.Sorted(maps.Keys(pluginsOf(change.After))) {
			if g := precededBy(set, guards, change.After, name); g != nil && changesPlugin(change, name) {
				refused[change.Key] = true
				c.refuse(change.Key, resource.FieldPath("plugins", name), "would run before the "+g.Name+" of %s", g.rule, remedy)
			}
		}
	}
	for _, change := range c.Changes {
		if source := resourceOf(change.After).GetCustomPlugin().GetSource(); source == resourceOf(change.Before).GetCustomPlugin().GetSource() {
			continue
		}
		for user, name := range impact.CodeUsers(c.After, change.Key) {
			if g := precededBy(set, guards, user, name); g != nil && !refused[user.Key] {
				c.refuseBeside(change.Key, "source", "would run before the "+g.Name+" of %s", g.rule.Key.String(), g.rule.Owner(), remedy+", also in "+user.Key.String())
				break
			}
		}
	}
}

// checkCodeOwners refuses, whoever asks, what makes an object name the custom plugin of another owner: the name would not resolve.
// A name that was another owner's before stays allowed, so that nobody can block an owner's new plugin by requiring it.
func (c *checker) checkCodeOwners(change state.Change) {
	owner := change.After.Owner()
	had := resource.CodeReferences(resourceOf(change.Before))
	for _, ref := range resource.CodeReferences(change.After.Resource) {
		target, _ := c.After.Get(ref.To)
		earlier, _ := c.Before.Get(ref.To)
		foreignTarget := target != nil && target.Owner() != owner
		wasOwn := earlier != nil && earlier.Owner() == change.Before.Owner()
		if foreignTarget && (!slices.Contains(had, ref) || wasOwn) {
			c.problems = append(c.problems, resource.Problem{
				Object: change.Key, Path: ref.Path, Code: resource.CodeReference, Message: fmt.Sprintf("%s has another owner than this object", ref.To),
				Hint: "code is used only by its owner's objects: copy it under another name",
			})
		}
	}
	// checkReferrers covers the owned users.
	if change.Key.Kind != musterv1.Kind_KIND_CUSTOM_PLUGIN || owner == "" || change.Before == nil || change.Before.Owner() != "" {
		return
	}
	for user := range c.After.Referrers(change.Key) {
		if before, _ := c.Before.Get(user.Key); before == user && user.Owner() == "" {
			c.problems = append(c.problems, resource.Problem{
				Object: change.Key, Code: resource.CodeReferenced, Message: user.Key.String() + " has no owner, and could no longer use this code",
				Hint: "take both objects over together, or use another name",
			})
			return
		}
	}
}

// codeGaps warns of the code of others that precedes a guard of the owner's changed global rules.
func (g *gapFinder) codeGaps() {
	var rules []*state.Entry
	for _, change := range g.Changes {
		if change.Key.Kind == musterv1.Kind_KIND_GLOBAL_RULE {
			rules = append(rules, change.After)
		}
		for user := range impact.CodeUsers(g.After, change.Key) {
			rules = append(rules, user)
		}
	}
	set := pluginsIn(g.After)
	guards := ruleGuards(set, filter(slices.Values(rules), func(e *state.Entry) bool { return !g.isOthers(e) }))
	if len(guards) == 0 {
		return
	}
	users := slices.Values(g.After.PluginUsers(set.IsCode))
	g.warnOfOthers(resource.Key{}, "the code of these objects runs before the owner's global rules, and can change or answer requests first", users, func(e *state.Entry) bool {
		return slices.ContainsFunc(slices.Collect(enabledPlugins(e)), func(name string) bool { return precededBy(set, guards, e, name) != nil })
	})
}
