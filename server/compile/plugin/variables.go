package plugin

import (
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/resource"
)

// use is a variable at a field of a configuration.
type use struct {
	path, name string
	place      catalog.Places
}

// uses lists the variables in a checked configuration.
func (p *Plugin) uses(c Config) []use {
	if p.variables == nil {
		return nil
	}
	return p.variables(c)
}

// references is uses with the variables in the plugin's templates, which have no place.
func (p *Plugin) references(c Config) []use {
	return slices.Concat(p.uses(c), variablesIn(0, p.templates...)(c))
}

// unreadableVariables refuses each field with a ${...} that holds no name. The messages quote nothing, since such a
// text may be a password.
func (p *Plugin) unreadableVariables(c Config) (problems resource.Problems) {
	for _, u := range p.references(c) {
		if !catalog.Unreadable(u.name) {
			continue
		}
		message, hint := "has a ${ that begins no variable", "write ${name}, with only letters, digits, _, - and . between the braces"
		switch {
		case strings.HasPrefix(u.name, "${{"):
			hint = "--env substitutes environment variables for ${{NAME}}"
		case strings.Contains(u.name, "??"):
			message, hint = "a variable's default after ?? is not supported", "write ${name}; set_if_absent of proxy-rewrite gives a request header a default"
		}
		problems = append(problems, problemAt(u.path, resource.CodeUnsupported, message, hint)...)
	}
	return slices.Compact(problems)
}

// variablesIn is the Plugin.variables of a plugin with variables in the strings below some fields.
func variablesIn(place catalog.Places, fields ...string) func(Config) []use {
	return func(c Config) (all []use) {
		for _, field := range fields {
			eachString(field, c.GetFields()[field], func(path, text string) {
				if resource.IsSecretRef(text) || setsHost(path, text) || (place&(catalog.InLogFiles|catalog.InCacheKeys) != 0 && !strings.HasPrefix(text, "$")) {
					return
				}
				for _, name := range catalog.References(text) {
					all = append(all, use{path, name, place})
				}
			})
		}
		return all
	}
}

// setsHost reports whether a string at a path is the value of a Host among headers, which has no effect.
func setsHost(path, text string) bool {
	field, _, _ := strings.Cut(path[strings.LastIndexByte(path, '.')+1:], "[")
	name, _, _ := strings.Cut(text, ":")
	return strings.Contains(path, "headers.") && (strings.EqualFold(field, "host") || (field == "add" && strings.EqualFold(name, "host")))
}

// eachString visits the strings in a value, in a fixed order.
func eachString(path string, v *structpb.Value, visit func(path, text string)) {
	eachStringValue(path, v, func(path string, v *structpb.Value) { visit(path, v.GetStringValue()) })
}

func eachStringValue(path string, v *structpb.Value, visit func(path string, v *structpb.Value)) {
	if v.GetStringValue() != "" {
		visit(path, v)
	}
	for i, item := range v.GetListValue().GetValues() {
		eachStringValue(fmt.Sprintf("%s[%d]", path, i), item, visit)
	}
	fields := v.GetStructValue().GetFields()
	for _, name := range sortedKeys(fields) {
		eachStringValue(below(path, name), fields[name], visit)
	}
}

// differences warns if the value is not APISIX's.
func (u use) differences() resource.Problems {
	if v := catalog.VariableNamed(u.name); v.DiffersIn&u.place != 0 {
		return difference(u.path, "unlike in APISIX, $"+u.name+" "+v.Difference, "")
	}
	return nil
}

// differencesAt adds to differences those that depend on the plugin and its object.
func (u use) differencesAt(plugin string, where resource.Where) resource.Problems {
	switch {
	case u.name == "uri" && u.place == catalog.InLocalLimits:
		return difference(u.path, "Envoy cannot decode the path: it counts %c3 and %C3 apart, and also @ and %40 after the first two such characters", "set policy: group")
	case plugin == "redirect" && (u.name == "host" || u.name == "uri"): // the URL means the same
		return nil
	case (u.name == "route_id" || u.name == "service_id") && where != resource.WhereRoute && where != resource.WhereService && where != resource.WhereMetadata:
		return difference(u.path, "outside services and routes, $"+u.name+" is the object's name if it has one", "give the object the same id and name, or use the plugin on services")
	}
	return u.differences()
}

func variablesHint(place catalog.Places) string {
	return "supported variables are " + catalog.VariablesIn(place)
}
