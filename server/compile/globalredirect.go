package compile

import (
	"slices"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	"google.golang.org/protobuf/types/known/anypb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
)

// globalRedirect returns the encoded routes for the redirect of a global rule, "" if there is none. They begin every virtual host,
// because APISIX runs the rule for requests without a route too, and before the plugins of routes.
func (t *txn) globalRedirect() string {
	if !t.ruleSet {
		return t.from.redirect
	}
	for e := range t.view.All(musterv1.Kind_KIND_GLOBAL_RULE) {
		configs := plugin.Of(e.Key, resource.WhereGlobalRule, e.Served().GetGlobalRule().GetPlugins())
		if configs = slices.DeleteFunc(configs, func(c plugin.Configured) bool { return c.Name != "redirect" }); len(configs) > 0 {
			output, _ := t.plugins.Compile(e.Key, configs) // globalRules reports the problems
			return string(encodedRoutes(t.redirectRoutes(output.Answers)...))
		}
	}
	return ""
}

func (t *txn) redirectRoutes(answers []plugin.Answer) []*routev3.Route {
	all := &routev3.Route{Match: anyPath(&conditions{}), TypedPerFilterConfig: map[string]*anypb.Any{}}
	plugin.SkipServices(all.TypedPerFilterConfig)
	return (&routeCompiler{plugins: t.plugins, view: t.view, meter: &meter{}}).answers(all, pattern{literal: "/"}, answers, nil)
}
