package plugin

import (
	"regexp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/internal/level"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// Inexact returns the feature with which a variable has APISIX's value, and what the variable is without the
// feature. The text is empty for variables that are the same at all levels.
func Inexact(v catalog.Variable) (level.Feature, string) {
	switch {
	case v.IsForwardedFor():
		return level.ArrivedHeaders, "ends in the connection's address; in APISIX it is the header as it arrived"
	case v.Name == "cookie_":
		return level.LastCookie, "is the first cookie with that name; in APISIX it is the last"
	}
	return 0, ""
}

// inexactName finds the candidates for Inexact: a whole string, or a reference in one.
var inexactName = regexp.MustCompile(`^(?:cookie_|(?i:http_x.forwarded.for))[\w.-]*$|\$\{?(?:cookie_|(?i:http_x_forwarded_for))\w*`)

// privateVariables refuses the names that only the compiler writes: older data planes lack them.
func (p *Plugin) privateVariables(c Config) (problems resource.Problems) {
	for _, u := range p.uses(c) {
		if catalog.IsExact(u.name) && catalog.VariableNamed(u.name).Name != "" {
			problems = append(problems, problemAt(u.path, resource.CodeUnsupported, "the variable $"+u.name+" is not supported", variablesHint(u.place))...)
		}
	}
	return problems
}

// withExactVariables returns the configuration with the variables that the level has, and warns of the others.
func (o *Output) withExactVariables(p *Plugin, c Config) Config {
	if !p.hasVariablesAnywhere() && !slices.ContainsFunc(p.uses(c), func(u use) bool { return inexactName.MatchString(u.name) }) {
		return c
	}
	// Log stores note the headers before any plugin runs.
	rewritten := p.Name != "proxy-rewrite" && (!p.Watches || p.Name == FileLogger) && slices.ContainsFunc(o.configs, func(other Configured) bool {
		return other.Name == "proxy-rewrite" && slices.Contains(o.set.Sets(other), Canonical("http_x_forwarded_for"))
	})
	return p.withExactVariables(o.level, c, rewritten, func(f level.Feature, path, without string) {
		o.record(f, path)
		if !o.level.Has(f) {
			o.warn(path, "below "+f.String()+", "+without, "raise the group's level")
		}
	})
}

// metadata returns a plugin's checked metadata as it is compiled.
func (s *Plugins) metadata(plugin string, metadata *structpb.Struct) Config {
	return s.byName[plugin].withExactVariables(s.level, s.config(plugin, resource.WhereMetadata, metadata), false, func(f level.Feature, path, _ string) {
		s.effects.Add(f, resource.Key{Kind: musterv1.Kind_KIND_PLUGIN_METADATA, ID: plugin}, "metadata."+path)
	})
}

// hasVariablesAnywhere reports whether every string of the plugin that names a variable stands for it.
func (p *Plugin) hasVariablesAnywhere() bool { return p.Watches || p.Name == "auth-request" }

// withExactVariables renames the variables. If rewritten, proxy-rewrite has changed X-Forwarded-For, whose last entry then counts.
// It calls report for each variable that depends on a feature, with what the variable is without the feature.
func (p *Plugin) withExactVariables(at level.Level, c Config, rewritten bool, report func(f level.Feature, path, without string)) Config {
	uses, exact := p.uses(c), c
	exact.Struct, exact.cache = proto.CloneOf(c.Struct), &decoded{}
	eachStringValue("", structpb.NewStructValue(exact.Struct), func(path string, v *structpb.Value) {
		used := slices.ContainsFunc(uses, func(u use) bool { return path == u.path || strings.HasPrefix(path, u.path+"[") })
		if !used && !p.hasVariablesAnywhere() {
			return
		}
		v.Kind = &structpb.Value_StringValue{StringValue: inexactName.ReplaceAllStringFunc(v.GetStringValue(), func(found string) string {
			name := strings.TrimLeft(found, "${")
			variable := catalog.VariableNamed(name)
			feature, without := Inexact(variable)
			if without == "" || (rewritten && variable.IsForwardedFor()) || (name == found && !namesVariable(path)) {
				return found
			}
			report(feature, path, name+" "+without)
			if !at.Has(feature) {
				return found
			}
			return strings.TrimSuffix(found, name) + catalog.Exact(name)
		})}
	})
	return exact
}

// namesVariable reports whether the string at a path is a variable without a dollar sign: the key of a limit, the
// left side of a comparison, or an attribute of a span.
func namesVariable(path string) bool {
	field, _, _ := strings.Cut(path, "[")
	return field == "key" || field == "additional_attributes" || ((field == "match" || strings.HasSuffix(field, "_expr")) && strings.HasSuffix(path, "[0]"))
}
