package plugin

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/extension/settings"
	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// Envoy's router cannot change a query or escape a variable, and its filters cannot read the groups of a long
// expression. Package extension does these parts of proxy-rewrite.

// computedField returns the field for which package extension must make the path and query, "" if Envoy can.
func computedField(config Config) string {
	if uri := config.GetFields()["uri"].GetStringValue(); strings.ContainsAny(oldPath.ReplaceAllString(uri, ""), "$?") {
		return "uri"
	}
	for i, v := range config.GetFields()["regex_uri"].GetListValue().GetValues() {
		if i%2 == 1 && strings.Contains(v.GetStringValue(), "?") {
			return fmt.Sprintf("regex_uri[%d]", i)
		}
	}
	return ""
}

// checkPathVariables refuses the variables in uri that package extension lacks, or would see changed.
func checkPathVariables(config Config) resource.Problems {
	refuse := func(message, hint string) resource.Problems {
		return problemAt("uri", resource.CodeUnsupported, message, hint)
	}
	uri := config.GetFields()["uri"].GetStringValue()
	if strings.Contains(catalog.Expand(uri, func(string) string { return "" }), "$") {
		return refuse("has a $ that begins no variable", "write ${name}, or %24 for a dollar sign")
	}
	for _, name := range catalog.References(uri) {
		if !catalog.VariableNamed(name).UsableIn(catalog.InCacheKeys) {
			return refuse("the variable $"+name+" is not supported", variablesHint(catalog.InCacheKeys))
		}
		if slices.ContainsFunc(rewrittenVariables(config), func(changed string) bool { return Canonical(changed) == Canonical(name) }) {
			return refuse("$"+name+" would have the value that this plugin gives it; in APISIX it has the client's", "use another header, or do not change this one")
		}
	}
	return nil
}

// computeTarget has package extension make the path and query. That is the last step of its last call, so that
// restrictions, authorization services and the cache see the client's.
func (o *Output) computeTarget(config Config) {
	c := rewriteSettings(config)
	if slices.ContainsFunc(o.configs, answersAll) { // their variables are the client's
		o.deliver("proxy-rewrite", o.owner.String(), c)
		return
	}
	o.Rewrite.Computed = true
	if !oldPath.MatchString(c.URI) {
		o.Rewrite.Path = c.URI
	}
	o.Guards = true // the old path may lead to parts of the upstream that the route does not expose
	o.callBy(wire.AccessFilter, "proxy-rewrite", c, failClosed)
	for _, later := range o.configs {
		if name := o.targetVariable(later); name != "" {
			o.warn(computedField(config), "also changes $"+name+" for "+later.Name+"; in APISIX that has the client's value", "")
		}
	}
}

// targetVariable returns a variable of the path or query that a plugin reads after the last call, "" if there is none.
func (o *Output) targetVariable(c Configured) string {
	if c.IsLocalLimit() && strings.Contains(c.Config.GetFields()["key"].GetStringValue(), "request_uri") {
		return "request_uri"
	}
	if c.Disabled() || !slices.Contains([]string{"response-rewrite", "traffic-split", FileLogger}, c.Name) {
		return ""
	}
	for _, u := range o.set.byName[c.Name].uses(Config{Struct: c.Config}) {
		name := catalog.VariableNamed(u.name).Name
		if slices.Contains([]string{"arg_", "args", "is_args", "query_string", "request", "request_uri"}, name) || (name == "uri" && c.Name == "traffic-split") {
			return u.name
		}
	}
	return ""
}

func rewriteSettings(config Config) settings.Rewrite {
	var c settings.Rewrite
	config.decode(&c)
	return c
}

// groupReference matches $1 and ${1}, with the backslash that would make APISIX leave them alone.
var groupReference = regexp.MustCompile(`\\?\$(?:(\d+)|\{(\d+)\})`)

// withGroupHeaders returns the configuration with a private header's variable in place of each group of regex_uri
// in headers, and the names of those private headers.
func withGroupHeaders(config Config) (_ Config, private []string) {
	if config.GetFields()["regex_uri"] == nil || config.GetFields()["headers"] == nil {
		return config, nil
	}
	var replace func(*structpb.Value)
	replace = func(v *structpb.Value) {
		for _, item := range v.GetListValue().GetValues() {
			replace(item)
		}
		for _, field := range v.GetStructValue().GetFields() {
			replace(field)
		}
		if text, is := v.GetKind().(*structpb.Value_StringValue); is {
			text.StringValue = groupReference.ReplaceAllStringFunc(text.StringValue, func(found string) string {
				if found[0] != '$' {
					return found
				}
				header := settings.GroupHeader + strings.Trim(found, "${}")
				private = append(private, header)
				return "${http_" + strings.ReplaceAll(header, "-", "_") + "}"
			})
		}
	}
	config.Struct, config.cache = proto.CloneOf(config.Struct), nil
	replace(config.Fields["headers"])
	slices.Sort(private)
	return config, slices.Compact(private)
}

// captureGroups has package extension write the groups that headers use into private headers, before the plugin's
// own filter. It returns the configuration that reads them.
func (o *Output) captureGroups(config Config) Config {
	reading, private := withGroupHeaders(config)
	if private != nil {
		c := rewriteSettings(config)
		c.Groups = private
		o.Guards = true // the upstream may trust such a header
		o.callBy(wire.ExtensionFilter, settings.RewriteGroups, c, failClosed)
		o.PrivateHeaders = append(o.PrivateHeaders, private...)
	}
	return reading
}

// rewriteVariables is the Plugin.variables of proxy-rewrite.
func rewriteVariables(c Config) []use {
	all := variablesIn(catalog.InRequestHeaders, "headers")(c)
	if computedField(c) == "uri" {
		for _, name := range catalog.References(c.GetFields()["uri"].GetStringValue()) {
			all = append(all, use{"uri", name, catalog.InCacheKeys})
		}
	}
	return all
}
