package compile

import (
	"maps"
	"slices"
	"strings"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/wire"
)

// This file compiles the setting keep_escaped_slashes: it gives routes the marks that wire.SlashesScript compares.
// Routes that forward or respond have a mark with either setting, because [CloseRoutes] compares those too.

// The values of wire.GuardsKey for routes that forward nothing. A route that responds itself has its digest after markResponds.
const (
	markNotFound  = "404"
	markPreflight = "preflight"
	markResponds  = "responds:"
)

// updateSlashes compiles the unchanged objects again if the setting has changed.
func (t *txn) updateSlashes() {
	if !t.from.started || t.keepsSlashes == t.from.keepsSlashes {
		return
	}
	t.ruleSet = true
	for e := range t.view.Entries() {
		if _, done := t.changed[e.Key]; !done {
			t.object(e.Key)
		}
	}
}

// notFound returns the encoded route that ends virtual hosts.
func (t *txn) notFound() []byte { return t.from.fixed.notFoundWith(t.keepsSlashes) }

func (f *fixed) notFoundWith(keepsSlashes bool) []byte {
	if !keepsSlashes {
		return f.notFound
	}
	route := notFoundRoute()
	setSlashesMark(route, map[string]string{wire.GuardsKey: markNotFound})
	return encodedRoutes(route)
}

// slashesFilter precedes the filters of plugins, because it changes the request's route while it runs.
func slashesFilter() plugin.ChainFilter {
	return plugin.ChainFilter{Name: wire.SlashesFilter, Config: packed(plugin.SlashesFilter())}
}

func checksSlashes(filters []*hcmv3.HttpFilter) bool {
	return slices.ContainsFunc(filters, func(f *hcmv3.HttpFilter) bool { return f.GetName() == wire.SlashesFilter })
}

// markForwarding marks a route whose match and rewrite are set. If the rewrite could treat the readings of a path differently,
// the route takes no such path. Only these rewrites cannot: a constant path, whole segments in place of the prefix, and the rewrite
// of an original path, which the gateway checks.
func (c *routeCompiler) markForwarding(route *routev3.Route, o *plugin.Output, rewrite plugin.Rewrite) {
	mark, normalizes := map[string]string{wire.GuardsKey: o.GuardsDigest()}, rewrite.Computed || rewrite.ByCode
	from, to := route.GetMatch().GetPrefix(), route.GetRoute().GetPrefixRewrite()
	rewrites := to != "" || route.GetRoute().GetRegexRewrite() != nil
	constant := rewrite.Path != "" || route.GetMatch().GetPath() != ""
	if rewrites && !constant && !rewrite.Original {
		if to == "" && len(rewrite.Regexes) > 0 {
			to = rewrite.Regexes[0].InPlaceOf(from)
		}
		normalizes = normalizes || !strings.HasSuffix(from, "/") || !strings.HasSuffix(to, "/")
		if to == "/" {
			mark[wire.RootKey] = from
		}
	}
	if normalizes {
		mark = map[string]string{wire.GuardsKey: wire.NormalizingMark + o.GuardsDigest() + c.key.ID}
	}
	setSlashesMark(route, mark)
}

// markResponding marks a route that responds itself. It differs from one that forwards, which would avoid the response.
func (c *routeCompiler) markResponding(route *routev3.Route) {
	guards := route.GetMetadata().GetFilterMetadata()[wire.SlashesFilter].GetFields()[wire.GuardsKey].GetStringValue()
	setSlashesMark(route, map[string]string{wire.GuardsKey: markResponds + guards})
}

func (c *routeCompiler) markPreflights(route *routev3.Route) *routev3.Route {
	if c.plugins.KeepsSlashes() {
		setSlashesMark(route, map[string]string{wire.GuardsKey: markPreflight})
	}
	return route
}

// markFilters adds wire.FiltersKey to the marks of routes that are complete.
func (c *routeCompiler) markFilters(routes []*routev3.Route) {
	if !c.plugins.KeepsSlashes() {
		return
	}
	for _, route := range routes {
		mark := route.GetMetadata().GetFilterMetadata()[wire.SlashesFilter].GetFields()
		upgrades := len(route.GetRoute().GetUpgradeConfigs()) > 0 // the first route decides that too
		if mark == nil || (len(route.GetTypedPerFilterConfig()) == 0 && !upgrades) {
			continue
		}
		digest := plugin.FiltersDigest(route.GetTypedPerFilterConfig())
		if upgrades {
			digest += "+"
		}
		mark = maps.Clone(mark) // routes may share it
		mark[wire.FiltersKey] = structpb.NewStringValue(digest)
		setRouteMetadata(route, wire.SlashesFilter, &structpb.Struct{Fields: mark})
	}
}

func setSlashesMark(route *routev3.Route, mark map[string]string) {
	fields := map[string]*structpb.Value{}
	for key, value := range mark {
		fields[key] = structpb.NewStringValue(value)
	}
	setRouteMetadata(route, wire.SlashesFilter, &structpb.Struct{Fields: fields})
}
