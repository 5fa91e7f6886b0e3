package plugin

import (
	"fmt"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/internal/level"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// pluginsAt returns the plugins with the filters that the gateways of a level accept.
func pluginsAt(l level.Level, plugins []Plugin) []Plugin {
	plugins = slices.Clone(plugins)
	for i, p := range plugins {
		plugins[i].Filters = nil
		for _, f := range p.Filters {
			if f, exists := filterAt(l, f); exists {
				plugins[i].Filters = append(plugins[i].Filters, f)
			}
		}
		plugins[i].Shared = slices.DeleteFunc(slices.Clone(p.Shared), func(s Shared) bool { return !sharedAt(l, s.Name) })
	}
	return plugins
}

// sharedAt reports whether a level has a shared configuration.
func sharedAt(l level.Level, name string) bool {
	switch {
	case strings.HasPrefix(name, ownPrefix):
		return l.Has(level.ConsumerPlugins)
	case strings.TrimPrefix(name, GlobalPrefix) == userinfoFilter:
		return l.Has(level.StandardUserinfo)
	case isCodeFilter(name):
		return l.Has(level.LuaCode)
	case name == keyHashFilter:
		return l.Has(level.DirectKeyShards)
	case IsLimitShard(name):
		return l.Has(level.LimitShards)
	case slices.Contains(limitFilters, name):
		return !l.Has(level.LimitShards)
	}
	return true
}

// filterAt returns the form that a filter has at a level, and whether the level has the filter.
func filterAt(l level.Level, f Filter) (_ Filter, exists bool) {
	switch {
	case f.Anchor:
		return f, !l.Has(level.DirectKeyShards)
	case isCodeFilter(f.Name):
		return f, l.Has(level.LuaCode)
	case f.own != "":
		return f, l.Has(level.ConsumerPlugins)
	case f.Name == StreamedBodyLimit:
		return f, l.Has(level.StreamedBodyLimits)
	case f.Name == corsForAll, f.Name == corsForListed:
		return f, l.Has(level.LightRewrites)
	case f.Name == userinfoFilter:
		return f, l.Has(level.StandardUserinfo)
	case f.Name == realIPRecursion:
		return f, l.Has(level.RecursiveRealIP)
	case f.Name == wire.JWTSignature && !l.Has(level.MoreLuaAPI):
		f.Common = script(signatureSource(), nil)
	case f.Name == keySourceFilter:
		f.Config = usualKeySource(l)
	case f.Name == realIPSource:
		return f, l.Has(level.AddressesWithPorts)
	case f.Name == RealIP && !l.Has(level.AddressesWithPorts):
		f.Common, f.required = switchedOn(), false
	case f.Name == consumerHeadersFilter && !l.Has(level.ConsumerPlugins):
		f.with = ""
	case f.Name == methodFilter && !l.Has(level.LightRoutes):
		f = Filter{Name: f.Name, Config: f.Config}
	}
	return f, true
}

// lacksOwnFilters refuses a field of a consumer's plugin if the chains of the group's level lack the filters for it.
func (o *Output) lacksOwnFilters(field string) bool {
	lacks := !o.level.Has(level.ConsumerPlugins)
	if lacks {
		o.conflict = problemAt(field, resource.CodeUnsupported, "needs "+level.ConsumerPlugins.String()+" on a consumer or consumer group", "raise the group's level")
	}
	return lacks
}

// newerVariables refuses the variables that servers and data planes of the set's level lack at their place.
func (s *Plugins) newerVariables(plugin string, c Config) (problems resource.Problems) {
	refuse := func(path, message string) {
		problems = append(problems, problemAt(path, resource.CodeUnsupported, message, "raise the group's level")...)
	}
	if plugin == "response-rewrite" && c.GetFields()["vars"] != nil && !s.level.Has(level.MoreConditions) {
		refuse("vars", "needs "+level.MoreConditions.String())
	}
	if plugin == "proxy-rewrite" && !s.level.Has(level.ComputedRewrites) {
		if field := computedField(c); field != "" {
			refuse(field, "a query, or a variable other than $uri, needs "+level.ComputedRewrites.String()+" here")
		}
		if _, groups := withGroupHeaders(c); groups != nil {
			refuse("headers", "a group of regex_uri needs "+level.ComputedRewrites.String()+" here")
		}
	}
	if s.level.Has(level.MoreVariables) {
		return problems
	}
	if plugin == "proxy-rewrite" && oldPath.MatchString(c.GetFields()["uri"].GetStringValue()) {
		refuse("uri", "the variable uri needs "+level.MoreVariables.String()+" here")
	}
	for _, u := range s.find(plugin).uses(c) {
		if v := catalog.VariableNamed(u.name); v.Name != "" && v.Places&u.place == 0 {
			refuse(u.path, "the variable "+u.name+" needs "+level.MoreVariables.String()+" here")
		}
	}
	return problems
}

// legacyAddress returns the format of the address in a header for gateways below [level.AddressesWithPorts], which
// know only these expressions.
func legacyAddress(header string) string {
	if header == "x-forwarded-for" {
		return "%CEL(" + wire.LastForwardedExpression + ")%"
	}
	return fmt.Sprintf(wire.AddressExpression, header)
}

// basicFormat gives a request's Authorization as the shards have it. Unless basic-auth is alone on the
// route, it gives nothing for other schemes.
func basicFormat(l level.Level, alone bool) string {
	switch {
	case l.Has(level.AnyCaseBasic):
		return "%CEL(" + wire.AnyCaseBasicExpression + ")%"
	case alone: // older gateways reject that expression
		return "%REQ(authorization)%"
	}
	return "%CEL(" + wire.BasicExpression + ")%"
}
