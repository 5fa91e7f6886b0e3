package plugin

import (
	"fmt"
	"slices"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/codeconfig"
	"github.com/musterhq/muster/internal/luaapi"
)

// This file tells a program what APISIX shows code of its route.

// describeRoute gives a program the route's paths, hosts and labels, and its proxy-rewrite. calls and configs are those of its outline.
func (o *Output) describeRoute(p *codeconfig.Program, calls []codeCall, configs []Configured) {
	if o.route == nil {
		return
	}
	// Without these, the routes of a service share one program, and a new label changes none.
	if slices.ContainsFunc(configs, func(c Configured) bool { return o.set.readsRoute(c) != "" }) {
		p.Route = o.routeForCode()
	}
	fields, rewrites := o.proxyRewrite()
	if !rewrites {
		return
	}
	p.Rewrite = &codeconfig.Rewrite{URI: fields["uri"].GetStringValue(), Original: fields[originalPathField].GetBoolValue()}
	for _, text := range fields["regex_uri"].GetListValue().GetValues() {
		p.Rewrite.Pairs = append(p.Rewrite.Pairs, text.GetStringValue())
	}
	for i, call := range calls {
		p.Calls[i].AfterRewrite = call.followsRewrite()
	}
	if fields["method"].GetStringValue() != "" {
		o.mutate(requestIDFilter, addition(codeconfig.MethodHeader, "%REQ(:METHOD)%", corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD))
		o.PrivateHeaders = append(o.PrivateHeaders, codeconfig.MethodHeader)
	}
}

// proxyRewrite returns the fields of the object's proxy-rewrite, if it has an enabled one.
func (o *Output) proxyRewrite() (fields map[string]*structpb.Value, found bool) {
	at := slices.IndexFunc(o.configs, func(c Configured) bool { return c.Name == "proxy-rewrite" && !c.Disabled() })
	if at < 0 {
		return nil, false
	}
	return o.configs[at].Config.GetFields(), true
}

// readsRoute says where code or one of its libraries may read a [luaapi.Route]. Otherwise it returns "".
func (s *Plugins) readsRoute(c Configured) (where string) {
	var names, sources []string
	for _, library := range s.Libraries(c.Name) {
		names, sources = append(names, library.GetId()), append(sources, library.GetSource())
	}
	for _, f := range s.inlineFunctions(c) {
		names, sources = append(names, f.source.Name), append(sources, f.source.Text)
	}
	if at, line := luaapi.ScanRoute(sources...); at >= 0 {
		return fmt.Sprintf("line %d of %s", line, names[at])
	}
	return ""
}

// warnOfMissingRoute is for the code of a global rule, whose one program serves all routes.
func (o *Output) warnOfMissingRoute(c Configured) {
	if !o.global() {
		return
	}
	if where := o.set.readsRoute(c); where != "" {
		o.warn("", where+" fails if it reads ctx.curr_req_matched or the route's labels: a global rule does not have them",
			"use the plugin on services, or read ctx.var.route_id")
	}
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
	if len(route.Labels) == 0 && o.service != nil {
		route.Labels = o.serviceLabels()
	}
	return route
}
