package plugin

import (
	"fmt"
	"slices"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/internal/level"
	"github.com/musterhq/muster/internal/luaapi"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// In APISIX, proxy-rewrite changes ngx.var.uri and upstream_uri. Only a route's own code sees that, and only with [level.MoreLuaAPI].

// RewritesPath reports whether the plugin is an enabled proxy-rewrite that sets the path.
func (c Configured) RewritesPath() bool {
	fields := c.Config.GetFields()
	return c.Name == "proxy-rewrite" && !c.Disabled() && (fields["uri"] != nil || fields["regex_uri"] != nil)
}

// MissesNewPath says where code reads the path, if it has a phase after a route's proxy-rewrite and would not get the new path.
// Otherwise it returns "".
func (s *Plugins) MissesNewPath(c Configured) (where string) {
	supplied := s.level.Has(level.MoreLuaAPI) && c.Where != resource.WhereGlobalRule
	if supplied {
		return ""
	}
	return s.readsNewPath(c)
}

// readsNewPath says where code reads the path, if it has a phase after a route's proxy-rewrite. Otherwise it returns "".
func (s *Plugins) readsNewPath(c Configured) (where string) {
	if !slices.ContainsFunc(s.callsOf(c), codeCall.followsRewrite) {
		return ""
	}
	type pathOf struct{ library *musterv1.CustomPlugin }
	for _, library := range s.Libraries(c.Name) {
		if line := scanOnce(s, pathOf{library}, func() int { return luaapi.ScanPath(library.GetSource()) }); line > 0 {
			return fmt.Sprintf("line %d of %s", line, library.GetId())
		}
	}
	for _, f := range s.inlineFunctions(c) {
		if f.readsPath > 0 {
			return fmt.Sprintf("line %d of %s", f.readsPath, f.source.Name)
		}
	}
	return ""
}

// followsRewrite reports whether APISIX makes a call after a route's proxy-rewrite.
func (c codeCall) followsRewrite() bool {
	if c.Where == resource.WhereGlobalRule {
		return c.phase != luaapi.Rewrite
	}
	return c.row.Compare(catalog.PluginNamed("proxy-rewrite")) > 0
}

// oldPathMessage follows the name of code in a warning about the pair of [Configured.RewritesPath] and [Plugins.MissesNewPath].
const oldPathMessage = " does not get the path that proxy-rewrite has set from ngx.var.uri or upstream_uri; in APISIX it does"

// OldPathOfRule returns that warning for the code of a global rule.
func OldPathOfRule(plugin string) (message, hint string) {
	return plugin + " in a global rule" + oldPathMessage, "use the plugin on services; for the client's path, read ctx.var.uri"
}

func oldPathWarning(code string) (message, hint string) {
	return fmt.Sprintf("below %s, %s%s", level.MoreLuaAPI, code, oldPathMessage), "raise the group's level; for the client's path, read ctx.var.uri"
}

// warnOfOldPath warns at the code, and also at proxy-rewrite if another object has that.
func (o *Output) warnOfOldPath(c Configured) {
	at := slices.IndexFunc(o.configs, Configured.RewritesPath)
	if at < 0 {
		return
	}
	if where := o.set.MissesNewPath(c); where != "" {
		message, hint := oldPathWarning(where)
		o.warn("", message, hint)
		if rewrite := o.configs[at]; rewrite.Origin != c.Origin {
			message, _ = oldPathWarning(fmt.Sprintf("%s in %s", where, c.Origin))
			o.Warnings = append(o.Warnings, resource.Problem{
				Object: rewrite.Origin, Path: "plugins." + rewrite.Name, Code: resource.CodeUnsupported, Message: message, Hint: hint, Warning: true,
			})
		}
	}
}
