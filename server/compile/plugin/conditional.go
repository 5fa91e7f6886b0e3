package plugin

import (
	"fmt"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/resource"
)

// When lists the conditions under which requests see the plugin, or the part of it, of which one
// must hold. Of each, all Vars must.
func (c Configured) When() [][]Vars {
	var always []Vars
	if filter := filterOf(c.Config); len(filter.GetValues()) > 0 {
		always = append(always, varsAt("_meta.filter", filter))
	}
	if trusted := c.trusted(); trusted != nil {
		always = append(always, Vars{Path: "trusted_addresses", All: []resource.Condition{{Var: "remote_addr", Op: "ipmatch", Value: trusted}}})
	}
	if c.Name == "response-rewrite" {
		if request := responseVarsOf(c.Config).request; request != nil {
			always = append(always, Vars{Path: "vars", All: request})
		}
	}
	own, path := c.vars()
	if len(own) == 0 {
		return [][]Vars{always}
	}
	when := make([][]Vars, len(own))
	for i, vars := range own {
		when[i] = append(slices.Clip(always), varsAt(fmt.Sprintf("%s[%d]", path, i), vars.GetListValue()))
	}
	return when
}

// SeenLike reports whether the same requests see two plugins.
func (c Configured) SeenLike(other Configured) bool {
	same := func(a, b *structpb.Value) bool { return proto.Equal(a, b) }
	mine, _ := c.vars()
	others, _ := other.vars()
	return proto.Equal(filterOf(c.Config), filterOf(other.Config)) && proto.Equal(c.trusted(), other.trusted()) &&
		slices.EqualFunc(mine, others, same) && len(c.When()[0]) == len(other.When()[0])
}

// vars lists the plugin's own expressions, of which one must hold, and their field.
func (c Configured) vars() ([]*structpb.Value, string) {
	if c.Name == FileLogger {
		return c.Config.GetFields()["match"].GetListValue().GetValues(), "match"
	}
	return varsOf(c.Config.GetFields()[c.Part]), c.Part + ".vars"
}

func varsAt(path string, vars *structpb.ListValue) Vars {
	all, _ := resource.ParseVars(vars) // Faults has found it good
	return Vars{Path: path, All: all}
}

// varsOf lists the expressions of a part, of which one must hold.
func varsOf(part *structpb.Value) []*structpb.Value {
	return part.GetStructValue().GetFields()["vars"].GetListValue().GetValues()
}

// checkParts checks the expressions of parts.
func checkParts(config Config, parts []string) resource.Problems {
	var problems resource.Problems
	for _, part := range parts {
		for i, vars := range varsOf(config.GetFields()[part]) {
			_, found := resource.ParseVars(vars.GetListValue())
			problems = append(problems, under(fmt.Sprintf("%s.vars[%d]", part, i), found)...)
		}
	}
	return problems
}

// Parts splits the plugins that have parts with conditions of their own.
func (s *Plugins) Parts(configs []Configured) []Configured {
	var out []Configured
	for _, c := range configs {
		var parts []string
		if p := s.byName[c.Name]; p != nil {
			parts = p.Parts
		}
		if !slices.ContainsFunc(parts, func(part string) bool { return len(varsOf(c.Config.GetFields()[part])) > 0 }) {
			out = append(out, c)
			continue
		}
		for _, part := range parts {
			one := c
			one.Part, one.Config = part, &structpb.Struct{Fields: maps.Clone(c.Config.GetFields())}
			maps.DeleteFunc(one.Config.Fields, func(name string, _ *structpb.Value) bool { return name != part && slices.Contains(parts, name) })
			if one.Config.Fields[part] != nil {
				out = append(out, one)
			}
		}
	}
	return out
}

func filterOf(config *structpb.Struct) *structpb.ListValue {
	return config.GetFields()["_meta"].GetStructValue().GetFields()["filter"].GetListValue()
}

// Disabled reports whether `_meta` switches the plugin off.
func (c Configured) Disabled() bool { return disabled(c.Config) }

// checkFilter checks `_meta.filter`, which becomes further conditions of routes.
func checkFilter(plugin string, where resource.Where, config *structpb.Struct) resource.Problems {
	filter := filterOf(config)
	switch {
	case len(filter.GetValues()) == 0:
		return nil
	case where != resource.WhereService && where != resource.WhereRoute:
		return problemAt("_meta.filter", resource.CodeUnsupported, "Envoy's filters are enabled per route, not by expression", "use the plugin on a service or a route")
	case plugin == "limit-conn" || plugin == "api-breaker":
		return problemAt("_meta.filter", resource.CodeUnsupported, "the plugin applies to all requests to the upstream", "use a separate route with vars and its own upstream")
	}
	_, problems := resource.ParseVars(filter)
	return under("_meta.filter", problems)
}
