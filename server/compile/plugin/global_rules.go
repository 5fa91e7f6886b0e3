package plugin

import (
	"cmp"
	"slices"
	"strings"

	"github.com/musterhq/muster/resource"
)

// Global rules share their filters. So a plugin can be in one rule only, unless it has Plugin.SideBySide. Such a
// plugin keeps the settings of each rule apart, by Output.instance, and claims whatever can have only one value.

// Rule is a global rule.
type Rule struct {
	Key resource.Key
	// Owner is "" for a rule of the group's own editors.
	Owner   string
	Configs []Configured
}

// CompiledRule is what a global rule is compiled to. Its Configs lack the plugins that it cannot have beside other rules.
type CompiledRule struct {
	Rule
	Output   *Output
	Problems resource.Problems
	// Overrides are the settings of the rule that give way to those of other rules.
	Overrides []Override
}

// CompileGlobalRules compiles all global rules of a group, which must be ordered by id. The result has the order of
// [ByPrecedence], in which the outputs must be merged.
func (s *Plugins) CompileGlobalRules(rules []Rule) []CompiledRule {
	admitted, users := map[resource.Key]CompiledRule{}, map[string][]Rule{}
	for _, rule := range rules {
		admitted[rule.Key] = s.admitPlugins(rule, users)
	}
	compiled := make([]CompiledRule, len(rules))
	shared := &ruleState{instances: map[string]int{}, claims: map[string][]heldClaim{}}
	for i, next := range ByPrecedence(rules) {
		compiled[i] = admitted[next.Key]
		rule := &compiled[i]
		shared.current = rule
		output, problems := s.compile(rule.Key, rule.Configs, func(p *Plugin, out *Output, c Config) {
			out.rules, out.instance = shared, shared.instances[p.Name]
			shared.instances[p.Name]++
			p.Compile(out, c)
		})
		rule.Output, rule.Problems = output, append(rule.Problems, problems...)
	}
	return compiled
}

// ByPrecedence returns rules that are ordered by id in the order in which they run and claim: those of owners, and then those of
// the group's own editors. Owners go by name, because any writer can choose a rule's id.
func ByPrecedence(rules []Rule) []Rule {
	return slices.SortedStableFunc(slices.Values(rules), func(a, b Rule) int {
		if a.Owner == "" || b.Owner == "" {
			return cmp.Compare(len(b.Owner), len(a.Owner))
		}
		return strings.Compare(a.Owner, b.Owner)
	})
}

// admitPlugins returns a rule with the plugins that it can have beside earlier rules, and a problem for each other plugin.
// users lists the earlier rules by plugin, and gets this one.
func (s *Plugins) admitPlugins(rule Rule, users map[string][]Rule) CompiledRule {
	admitted := CompiledRule{Rule: Rule{Key: rule.Key, Owner: rule.Owner}}
	for _, c := range rule.Configs {
		if other, hint := s.obstacle(c.Name, rule.Owner, users[c.Name]); hint != "" {
			admitted.Problems = append(admitted.Problems, resource.Problem{
				Path: "plugins." + c.Name, Code: resource.CodeConflict, Message: "the plugin is already configured in " + other.String(), Hint: hint,
			})
			continue
		}
		c.Repeated, users[c.Name] = len(users[c.Name]) > 0, append(users[c.Name], rule)
		admitted.Configs = append(admitted.Configs, c)
	}
	return admitted
}

// obstacle returns the rule that keeps an owner from using a plugin, and what to do about it. The hint is "" if there is none.
func (s *Plugins) obstacle(plugin, owner string, users []Rule) (other resource.Key, hint string) {
	if i := slices.IndexFunc(users, func(r Rule) bool { return r.Owner == owner }); i >= 0 {
		return users[i].Key, "a plugin can be in one global rule only"
	}
	if len(users) > 0 && !s.Named(plugin).SideBySide {
		return users[0].Key, plugin + " cannot be in the global rules of several owners; move one of the two plugins to services"
	}
	return resource.Key{}, ""
}

// ruleState is what the plugins of global rules know of those that were compiled before them.
type ruleState struct {
	current *CompiledRule
	// instances counts the enabled configurations of each plugin.
	instances map[string]int
	// claims are those that hold, by subject.
	claims map[string][]heldClaim
	// idHeader is the header of the first request-id, "" without one.
	idHeader  string
	bodyLimit GlobalBodyLimit
}
