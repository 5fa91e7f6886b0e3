package compile

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/catalog"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/wire"
)

// lastStep follows the steps of plugins that act on requests.
const lastStep = 3

// runsAt returns a plugin's step of the request, counting those of global rules and routes apart, and its rank within the step.
func runsAt(set *plugin.Plugins, c plugin.Configured) (step, rank int) {
	at := set.Position(c)
	step = 2 * cmp.Or(at.Step, lastStep)
	if c.Where != resource.WhereGlobalRule {
		step++
	}
	return step, at.Rank
}

// compareRuns orders plugins as they run. Those without a position follow, in the catalog's order.
func compareRuns(set *plugin.Plugins, a, b plugin.Configured) int {
	stepA, rankA := runsAt(set, a)
	stepB, rankB := runsAt(set, b)
	return cmp.Or(cmp.Compare(stepA, stepB), cmp.Compare(rankA, rankB), set.Row(a).Compare(set.Row(b)))
}

func (t *requestTrace) plugins() *plugin.Plugins { return pluginsOfGroup(t.fixed.plugins, t.view) }

// orderedPlugins returns the plugins of global rules, a service and its route, in the order in which they run, and
// the objects that can have such plugins. The service and the route may be nil.
func (t *requestTrace) orderedPlugins(service *musterv1.Service, route *musterv1.Route) (all []plugin.Configured, sources []resource.Key) {
	sources = []resource.Key{
		{Kind: musterv1.Kind_KIND_SERVICE, ID: service.GetId()}, {Kind: musterv1.Kind_KIND_PLUGIN_CONFIG, ID: route.GetPluginConfigId()},
		{Kind: musterv1.Kind_KIND_ROUTE, ID: route.GetId()},
	}
	for _, rule := range plugin.ByPrecedence(rulesOf(t.view)) {
		sources, all = append(sources, rule.Key), append(all, rule.Configs...)
	}
	all = append(all, pluginsOf(t.view, service, route)...)
	slices.SortStableFunc(all, func(a, b plugin.Configured) int { return compareRuns(t.plugins(), a, b) })
	return all, sources
}

// listPlugins lists the plugins of global rules and of a route, which may be nil. matched is its Envoy route.
func (t *requestTrace) listPlugins(service *musterv1.Service, route *musterv1.Route, matched *routev3.Route) {
	all, sources := t.orderedPlugins(service, route)
	// Envoy's cors filter ignores routes that respond themselves.
	preflight := matched.GetRoute() != nil && t.match.Meets(anyPath((&conditions{}).preflight()))
	authenticates := false
	var deciding []string
	for _, c := range all {
		skipped := t.skipped(c, matched, preflight)
		t.addPlugin(c, skipped)
		authenticates = authenticates || (skipped == "" && catalog.PluginNamed(c.Name).Is(catalog.Authenticates))
		if skipped == "" && (t.plugins().Row(c).Is(catalog.Guard) || t.fixed.plugins.Named(c.Name).ChangesStatus) && !slices.Contains(deciding, c.Name) {
			deciding = append(deciding, c.Name)
		}
		if preflight && skipped == "" && c.Name == "cors" {
			t.preflighted = true
			t.respond(200, "cors responds to the preflight request")
		}
	}
	for _, key := range sources {
		t.addDroppedPlugins(key)
	}
	if t.out.Status != 0 && len(deciding) > 0 {
		t.note("The status may be another, because of %s.", strings.Join(deciding, ", "))
	}
	if authenticates {
		t.note("Credentials are not checked. Plugins of the consumer and its group are not listed; they replace the route's of the same name.")
	}
	if authenticates && t.plugins().GlobalBodyLimit(rulesOf(t.view)) != (plugin.GlobalBodyLimit{}) {
		t.note("The client-control of a global rule checks Content-Length earlier than listed, before authentication.")
	}
	t.noteOverrides()
}

func (t *requestTrace) noteOverrides() {
	for _, rule := range t.plugins().CompileGlobalRules(rulesOf(t.view)) {
		for _, o := range rule.Overrides {
			t.note("%s of %s is overridden: %s decides %s.", o.Loser.Path, o.Loser.Rule, o.Winner.Rule, o.Subject)
		}
	}
}

func (t *requestTrace) addPlugin(c plugin.Configured, skipped string) {
	t.out.Plugins = append(t.out.Plugins, &musterv1.TracedPlugin{
		Name: c.Name, Source: shownKey(t.view, c.Origin), SourceName: nameOf(t.view, c.Origin), Config: t.publicConfig(c), Skipped: skipped,
	})
}

// addDroppedPlugins lists the plugins that an object has and that the compiler does not get.
func (t *requestTrace) addDroppedPlugins(key resource.Key) {
	if e, found := t.view.Get(key); found {
		for _, name := range slices.Sorted(maps.Keys(resource.RequestPlugins(e.Resource))) {
			if _, served := resource.RequestPlugins(e.Served())[name]; !served {
				t.addPlugin(plugin.Configured{Name: name, Origin: key}, "a secret that it needs was deleted")
			}
		}
	}
}

// neverRuns returns why a plugin sees no request; "" if it may see some.
func (t *requestTrace) neverRuns(c plugin.Configured) string {
	switch {
	case c.Disabled():
		return "it is disabled"
	case !t.plugins().Row(c).Present():
		return "muster does not implement it"
	case slices.ContainsFunc(t.faults, func(f fault) bool {
		return f.effect == withoutPlugin && f.cause.Object == c.Origin && strings.HasPrefix(f.cause.Path+".", "plugins."+c.Name+".")
	}):
		return "it cannot be compiled"
	}
	return ""
}

// skipped returns why a plugin does not see the request; "" if it does.
func (t *requestTrace) skipped(c plugin.Configured, matched *routev3.Route, preflight bool) string {
	row, global := t.plugins().Row(c), c.Where == resource.WhereGlobalRule
	// Only redirectEarly gives a route settings for a filter of global rules.
	early := matched.GetTypedPerFilterConfig()[plugin.GlobalPrefix+wire.AccessFilter] != nil
	callsService := c.Name == "forward-auth" || (row.Agent == catalog.Always && !t.plugins().RunsEarly(c)) || c.IsSharedLimit()
	onlyCors := preflight && !global && matched.GetRoute().GetCluster() == missingCluster && matched.GetTypedPerFilterConfig()["cors"] != nil
	switch why := t.neverRuns(c); {
	case why != "":
		return why
	case early && row.Phase == catalog.Access && (!global || callsService):
		return "the route responds before it"
	case t.preflighted && t.plugins().Position(c).Step != 0, onlyCors && c.Name != "cors":
		return "cors responds before it"
	case onlyCors:
		return ""
	}
	for _, part := range t.fixed.plugins.Parts([]plugin.Configured{c}) {
		for _, all := range part.When() {
			if !slices.ContainsFunc(all, func(vars plugin.Vars) bool { return !t.holds(vars.All...) }) {
				return ""
			}
		}
	}
	return "the request does not meet its conditions"
}

// holds reports whether the request meets all the expressions.
func (t *requestTrace) holds(vars ...resource.Condition) bool {
	c := &conditions{}
	_ = c.addAll(vars) // what cannot be compiled counts as true, as in a closed route
	return t.meets(c)
}

func (t *requestTrace) meets(c *conditions) bool {
	return slices.ContainsFunc(c.each(), func(one *conditions) bool { return t.match.Meets(anyPath(one)) })
}

// publicConfig returns a plugin's configuration as it is stored, with secrets masked.
func (t *requestTrace) publicConfig(c plugin.Configured) *structpb.Struct {
	e, found := t.view.Get(c.Origin)
	if !found {
		return nil
	}
	return resource.RequestPlugins(resource.Redact(e.Resource))[c.Name]
}

// rewritesWithSecret reports whether the path for the upstream would reveal something that publicConfig hides.
func (t *requestTrace) rewritesWithSecret(service *musterv1.Service, route *musterv1.Route) bool {
	return slices.ContainsFunc(pluginsOf(t.view, service, route), func(c plugin.Configured) bool {
		hidden := func(field string) bool {
			return !proto.Equal(c.Config.GetFields()[field], t.publicConfig(c).GetFields()[field])
		}
		return c.Name == "proxy-rewrite" && (hidden("uri") || hidden("regex_uri"))
	})
}
