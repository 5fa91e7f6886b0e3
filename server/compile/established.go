package compile

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/internal/radix"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
)

// In APISIX a plugin's conditions see what earlier plugins have established. Here they become conditions
// of routes, and would see what the client has sent instead. Such a combination is refused.
//
// Parts serve as the index: global rules and consumers list the variables that they set, and routes
// those that they read. So a change compiles only the routes that it concerns.
const (
	readsPrefix = "reads/"
	setsPrefix  = "sets/"
)

// setters are the kinds of the index of setsPrefix, in order.
var setters = []musterv1.Kind{musterv1.Kind_KIND_GLOBAL_RULE, musterv1.Kind_KIND_CONSUMER, musterv1.Kind_KIND_CONSUMER_GROUP}

func setsPart(kind musterv1.Kind, variable string) string {
	return setsPrefix + resource.KindName(kind) + "/" + variable
}

// established returns the index entries of a global rule, consumer or consumer group.
func established(object resource.Key, configs []plugin.Configured) []plugin.Part {
	var parts []plugin.Part
	for _, c := range configs {
		// Conditions see the address from a global real-ip. Code has entries of its own. On a consumer, other plugins are credentials.
		coveredElsewhere := c.Name == plugin.RealIP || resource.IsInlineCode(c.Name)
		isCredential := c.Where != resource.WhereGlobalRule && c.Name != "proxy-rewrite"
		if c.Origin != object || coveredElsewhere || isCredential {
			continue
		}
		variables := c.Sets()
		if len(variables) > 0 && c.Where != resource.WhereGlobalRule {
			variables = append(variables, anyHeader)
		}
		for _, variable := range variables {
			parts = append(parts, plugin.Part{Name: setsPart(object.Kind, variable), Unique: c.Name + " " + object.String(), Config: []byte(object.ID + " " + c.Name)})
		}
	}
	return parts
}

// establishedByRule is established for a global rule, which may be nil.
func (t *txn) establishedByRule(key resource.Key, rule *musterv1.GlobalRule) []plugin.Part {
	configs := plugin.Of(key, resource.WhereGlobalRule, rule.GetPlugins())
	parts := append(established(key, configs), hiddenEntries(key, configs)...)
	for _, c := range configs {
		parts = append(parts, t.codeEntries(c)...)
		if variable := pseudoVariable(c); variable != "" {
			parts = append(parts, plugin.Part{Name: setsPart(key.Kind, variable), Unique: c.Name + " " + key.String(), Config: []byte(key.ID + " " + c.Name)})
		}
		if variables := t.plugins.Inspects(c); len(variables) > 0 {
			parts = append(parts, plugin.Part{Name: setsPart(key.Kind, inspectedByRules), Unique: c.Name + " " + key.String(), Config: []byte(strings.Join(variables, " "))})
		}
	}
	return parts
}

// scheduleReaders has the routes compiled whose plugins depend on what has changed in the index.
func (t *txn) scheduleReaders() {
	var all bool
	for name := range t.stale {
		if rest, ok := strings.CutPrefix(name, setsPrefix); ok {
			kind, variable, _ := strings.Cut(rest, "/")
			ofRule := kind == resource.KindName(musterv1.Kind_KIND_GLOBAL_RULE)
			if !ofRule && firstPart(t.parts.Root(), name) == firstPart(t.from.parts.Root(), name) {
				continue
			}
			all = all || strings.HasPrefix(variable, besideGroup) || variable == codeOfRules ||
				(ofRule && firstPart(t.parts.Root(), setsPart(musterv1.Kind_KIND_CONSUMER, besideGroup+anyHeader)) != "")
			for _, p := range partsAt(t.parts.Root(), "\x00"+readsPrefix+variable+"\x00") {
				t.todo[p.origin.ID] = struct{}{}
			}
		}
		if id, ok := strings.CutPrefix(name, plugin.NamedPrefix+"route/"); ok {
			t.todo[id] = struct{}{}
		}
		if id, ok := strings.CutPrefix(name, plugin.NamedPrefix+"service/"); ok && holds(t.parts.Root(), "\x00"+name+"\x00") != holds(t.from.parts.Root(), "\x00"+name+"\x00") {
			all = all || id == plugin.NoService
			for e := range t.view.RoutesOf(id) {
				t.todo[e.Key.ID] = struct{}{}
			}
		}
	}
	if all {
		for e := range t.view.All(musterv1.Kind_KIND_ROUTE) {
			t.todo[e.Key.ID] = struct{}{}
		}
	}
}

// firstPart returns the content of the first index entry with a name, "" if there is none.
func firstPart(parts *radix.Node[part], name string) (content string) {
	parts.WalkPrefix([]byte("\x00"+name+"\x00"), func(_ []byte, p part) bool { content = string(p.config); return true })
	return content
}

// announce tells the restrictions of consumers, and the code of global rules, the ids that they ask for.
func (c *routeCompiler) announce(o *plugin.Output) {
	if firstPart(c.index.Root(), setsPart(musterv1.Kind_KIND_GLOBAL_RULE, codeOfRules)) != "" {
		o.NoteIDs()
		o.JudgedAs(c.key)
	}
	for _, key := range []resource.Key{c.key, {Kind: musterv1.Kind_KIND_SERVICE, ID: cmp.Or(c.service.GetId(), plugin.NoService)}} {
		if holds(c.index.Root(), "\x00"+plugin.NamedPrefix+key.String()+"\x00") {
			o.Announce(key)
		}
	}
}

// checkConditions reports the conditions of the route's plugins that cannot see what an earlier plugin
// sets. It returns the route's index entries.
func (c *routeCompiler) checkConditions(configs []plugin.Configured) []plugin.Part {
	var parts []plugin.Part
	for _, reader := range c.plugins.Parts(configs) {
		for _, vars := range reader.Conditions() {
			for _, v := range comparisons(vars.All) {
				variable := plugin.Canonical(v.Var)
				parts = append(parts, plugin.Part{Name: readsPrefix + variable}, plugin.Part{Name: readsPrefix + plugin.Canonical("consumer_name")})
				if setter, found := c.setterOf(variable, c.plugins.Row(reader), configs); found {
					c.unseen(reader, "plugins."+reader.Name+"."+vars.Path+v.Path, v.Var, setter)
				}
			}
		}
	}
	return parts
}

// comparisons returns the comparisons of an expression, at any depth.
func comparisons(all []resource.Condition) (leaves []resource.Condition) {
	for _, v := range all {
		if v.Logic == "" {
			leaves = append(leaves, v)
		}
		leaves = append(leaves, comparisons(v.All)...)
	}
	return leaves
}

// setterOf finds a plugin that sets a variable before another runs in APISIX.
func (c *routeCompiler) setterOf(variable string, reader catalog.Plugin, configs []plugin.Configured) (setter plugin.Configured, found bool) {
	covers := func(set string) bool { return slices.Contains(plugin.Families(variable), set) }
	for _, p := range configs {
		if c.plugins.Row(p).Compare(reader) < 0 && slices.ContainsFunc(c.plugins.Sets(p), covers) {
			return p, true
		}
	}
	for _, entry := range partsAt(c.index.Root(), "\x00"+setsPart(musterv1.Kind_KIND_GLOBAL_RULE, codeOfRules)+"\x00") {
		if words := strings.Fields(string(entry.config)); slices.ContainsFunc(words[2:], covers) {
			return plugin.Configured{Name: words[1], Origin: resource.Key{Kind: musterv1.Kind_KIND_GLOBAL_RULE, ID: words[0]}}, true
		}
	}
	late := reader.Phase > catalog.Rewrite
	for _, kind := range setters {
		c.index.Root().WalkPrefix([]byte("\x00"+setsPart(kind, variable)+"\x00"), func(_ []byte, p part) bool {
			setter.Origin.Kind = kind
			setter.Origin.ID, setter.Name, _ = strings.Cut(string(p.config), " ")
			if kind == musterv1.Kind_KIND_GLOBAL_RULE {
				found = late || catalog.PluginNamed(setter.Name).Phase == catalog.Rewrite
				return found
			}
			found = late && c.knowsConsumers(configs)
			return true
		})
		if found {
			break
		}
	}
	return setter, found
}

// knowsConsumers reports whether the route or a global rule authenticates consumers.
func (c *routeCompiler) knowsConsumers(configs []plugin.Configured) bool {
	variable := plugin.Canonical("consumer_name")
	return firstPart(c.index.Root(), setsPart(musterv1.Kind_KIND_GLOBAL_RULE, variable)) != "" ||
		slices.ContainsFunc(configs, func(p plugin.Configured) bool { return slices.Contains(p.Sets(), variable) })
}

// unseen reports a condition on a variable that an earlier plugin sets.
func (c *routeCompiler) unseen(reader plugin.Configured, path, variable string, setter plugin.Configured) {
	p := resource.Problem{
		Object: reader.Origin, Path: path, Code: resource.CodeConflict,
		Message: fmt.Sprintf("would see %s as the client sent it, not as %s of %s sets it", variable, setter.Name, setter.Origin),
		Hint:    "conditions are evaluated before any plugin runs: use another variable, or let the upstream decide",
	}
	if setter.Name == plugin.RealIP {
		p.Hint = "list the proxies in the group's settings under trusted_proxies instead"
	}
	if c.plugins.Row(reader).Phase > catalog.Access { // it decides nothing about the request
		p.Warning = true
		c.warnings = append(c.warnings, p)
		return
	}
	c.problems = append(c.problems, p)
}
