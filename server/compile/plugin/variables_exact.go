package plugin

import (
	"regexp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/resource"
)

// inexactName finds the variables that have an exact form: a whole string, or a reference in one.
var inexactName = regexp.MustCompile(`^(?:cookie_|(?i:http_x.forwarded.for))[\w.-]*$|\$\{?(?:cookie_|(?i:http_x_forwarded_for))\w*`)

// privateVariables refuses the names that only the compiler writes.
func (p *Plugin) privateVariables(c Config) (problems resource.Problems) {
	for _, u := range p.uses(c) {
		if catalog.IsExact(u.name) && catalog.VariableNamed(u.name).Name != "" {
			problems = append(problems, problemAt(u.path, resource.CodeUnsupported, "the variable $"+u.name+" is not supported", variablesHint(u.place))...)
		}
	}
	return problems
}

// withExactVariables returns the configuration with the exact forms of its variables.
func (o *Output) withExactVariables(p *Plugin, c Config) Config {
	if !p.hasVariablesAnywhere() && !slices.ContainsFunc(p.uses(c), func(u use) bool { return inexactName.MatchString(u.name) }) {
		return c
	}
	// Log stores note the headers before any plugin runs.
	rewritten := p.Name != "proxy-rewrite" && (!p.Watches || p.Name == FileLogger) && slices.ContainsFunc(o.configs, func(other Configured) bool {
		return other.Name == "proxy-rewrite" && slices.Contains(o.set.Sets(other), Canonical("http_x_forwarded_for"))
	})
	return p.withExactVariables(c, rewritten)
}

// metadata returns a plugin's checked metadata as it is compiled.
func (s *Plugins) metadata(plugin string, metadata *structpb.Struct) Config {
	return s.byName[plugin].withExactVariables(s.config(plugin, resource.WhereMetadata, metadata), false)
}

// hasVariablesAnywhere reports whether every string of the plugin that names a variable stands for it.
func (p *Plugin) hasVariablesAnywhere() bool { return p.Watches || p.Name == "auth-request" }

// withExactVariables renames the variables. If rewritten, proxy-rewrite has changed X-Forwarded-For, whose last entry then counts.
func (p *Plugin) withExactVariables(c Config, rewritten bool) Config {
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
			hasExactForm := variable.IsForwardedFor() || variable.Name == "cookie_"
			if !hasExactForm || (rewritten && variable.IsForwardedFor()) || (name == found && !namesVariable(path)) {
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
