package plugin

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/resource"
)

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
	if !p.Watches && !slices.ContainsFunc(p.references(c), func(u use) bool { return exactName(u.name, false) != u.name }) {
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

// exactName returns the name under which a variable has APISIX's value. If rewritten, proxy-rewrite has changed
// X-Forwarded-For, whose last entry then counts.
func exactName(name string, rewritten bool) string {
	if v := catalog.VariableNamed(name); !catalog.IsExact(name) && (v.Name == "cookie_" || (v.IsForwardedFor() && !rewritten)) {
		return catalog.Exact(name)
	}
	return name
}

// withExactVariables renames the variables. It changes only strings whose variables data planes replace, because any other
// string would be sent with the new name in it.
func (p *Plugin) withExactVariables(c Config, rewritten bool) Config {
	references, exact := p.references(c), c
	exact.Struct, exact.cache = proto.CloneOf(c.Struct), &decoded{}
	rename := func(reference string) string {
		name := catalog.ReferenceName(reference)
		return strings.Replace(reference, name, exactName(name, rewritten), 1)
	}
	eachStringValue("", structpb.NewStructValue(exact.Struct), func(path string, v *structpb.Value) {
		text := v.GetStringValue()
		used := slices.ContainsFunc(references, func(u use) bool { return path == u.path || strings.HasPrefix(path, u.path+"[") })
		switch {
		case p.Watches && strings.HasPrefix(path, "log_format") && text[0] == '$':
			text = "$" + exactName(text[1:], rewritten)
		case used && path == "key" && !strings.Contains(text, "$"), p.Watches && namesVariable(path):
			text = exactName(text, rewritten)
		case used:
			text = catalog.Reference.ReplaceAllStringFunc(text, rename)
		}
		v.Kind = &structpb.Value_StringValue{StringValue: text}
	})
	return exact
}

// namesVariable reports whether the string at a path of a logger or tracer is a variable without a dollar sign: the
// left side of a comparison, or an attribute of a span.
func namesVariable(path string) bool {
	field, _, _ := strings.Cut(path, "[")
	return field == "additional_attributes" || ((field == "match" || strings.HasSuffix(field, "_expr")) && strings.HasSuffix(path, "[0]"))
}
