package plugin

import (
	"slices"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/internal/codeconfig"
	"github.com/musterhq/muster/internal/level"
	"github.com/musterhq/muster/internal/luaapi"
)

// This file tells a program what APISIX shows code of its route.

// describeRoute gives a program the route's paths, hosts and labels, and its proxy-rewrite. calls and configs are those of its outline.
func (o *Output) describeRoute(p *codeconfig.Program, calls []codeCall, configs []Configured) {
	if o.route == nil || !o.level.Has(level.MoreLuaAPI) {
		return
	}
	// Without these, the routes of a service share one program, and a new label changes none.
	if slices.ContainsFunc(configs, o.set.namesRoute) {
		p.Route = o.routeForCode()
	}
	at := slices.IndexFunc(o.configs, func(c Configured) bool { return c.Name == "proxy-rewrite" && !c.Disabled() })
	if at < 0 {
		return
	}
	fields := o.configs[at].Config.GetFields()
	p.Rewrite = &codeconfig.Rewrite{URI: fields["uri"].GetStringValue(), Original: fields[originalPathField].GetBoolValue()}
	for _, text := range fields["regex_uri"].GetListValue().GetValues() {
		p.Rewrite.Pairs = append(p.Rewrite.Pairs, text.GetStringValue())
	}
	for i, call := range calls {
		p.Calls[i].AfterRewrite = catalog.PluginNamed("proxy-rewrite").Compare(call.row) < 0
	}
	if fields["method"].GetStringValue() != "" {
		o.mutate(requestIDFilter, addition(codeconfig.MethodHeader, "%REQ(:METHOD)%", corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD))
		o.PrivateHeaders = append(o.PrivateHeaders, codeconfig.MethodHeader)
	}
}

// namesRoute reports whether code or one of its libraries may read a [luaapi.Route].
func (s *Plugins) namesRoute(c Configured) bool {
	for _, library := range s.Libraries(c.Name) {
		if luaapi.NamesRoute(library.GetSource()) {
			return true
		}
	}
	return slices.ContainsFunc(s.inlineFunctions(c), func(f inlineFunction) bool { return luaapi.NamesRoute(f.source.Text) })
}

// routeForCode returns the route as APISIX merges it with its service.
func (o *Output) routeForCode() *luaapi.Route {
	route := &luaapi.Route{Hosts: o.route.GetHosts(), Labels: o.route.GetLabels()}
	for _, uri := range o.route.GetUris() {
		route.URIs = append(route.URIs, strings.TrimSuffix(o.service.GetPathPrefix(), "/")+uri)
	}
	if len(route.Hosts) == 0 {
		route.Hosts = o.service.GetHosts()
	}
	if len(route.Labels) == 0 {
		route.Labels = o.service.GetLabels()
	}
	return route
}
