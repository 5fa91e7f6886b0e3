package plugin

import (
	"slices"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/internal/luaapi"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// In APISIX, proxy-rewrite changes ngx.var.uri and upstream_uri. Only a route's own code sees that.

// RewritesPath reports whether the plugin is an enabled proxy-rewrite that sets the path.
func (c Configured) RewritesPath() bool {
	fields := c.Config.GetFields()
	return c.Name == "proxy-rewrite" && !c.Disabled() && (fields["uri"] != nil || fields["regex_uri"] != nil)
}

// MissesNewPath reports whether code is that of a global rule, and reads the path in a phase after a route's proxy-rewrite.
func (s *Plugins) MissesNewPath(c Configured) bool {
	if c.Where != resource.WhereGlobalRule || !slices.ContainsFunc(s.callsOf(c), codeCall.followsRewrite) {
		return false
	}
	type pathOf struct{ library *musterv1.CustomPlugin }
	for _, library := range s.Libraries(c.Name) {
		if scanOnce(s, pathOf{library}, func() int { return luaapi.ScanPath(library.GetSource()) }) > 0 {
			return true
		}
	}
	return slices.ContainsFunc(s.inlineFunctions(c), func(f inlineFunction) bool { return f.readsPath > 0 })
}

// followsRewrite reports whether APISIX makes a call after a route's proxy-rewrite.
func (c codeCall) followsRewrite() bool {
	if c.Where == resource.WhereGlobalRule {
		return c.phase != luaapi.Rewrite
	}
	return c.row.Compare(catalog.PluginNamed("proxy-rewrite")) > 0
}

// OldPathOfRule returns the warning about the pair of [Configured.RewritesPath] and [Plugins.MissesNewPath].
func OldPathOfRule(plugin string) (message, hint string) {
	return plugin + " in a global rule does not get the path that proxy-rewrite has set from ngx.var.uri or upstream_uri; in APISIX it does",
		"use the plugin on services; for the client's path, read ctx.var.uri"
}
