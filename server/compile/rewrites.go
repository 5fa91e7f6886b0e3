package compile

import (
	"fmt"
	"slices"
	"strings"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
)

// APISIX runs the proxy-rewrite of a consumer only if neither the route nor its group has one, not even a
// disabled one. Here it runs in both cases. That gets a warning, and is refused where a later plugin
// would admit requests by the consumer's headers.

const (
	proxyRewrite = "proxy-rewrite"

	// anyHeader is the variable of the index (established.go) for every header.
	anyHeader = "http_"
	// inspectedByRules is the pseudo-variable of the index under which global rules list what they inspect.
	inspectedByRules = "inspected"
	// inspectedByConsumer is the one that consumers set if their own plugins inspect what their proxy-rewrite changes.
	inspectedByConsumer = "inspected-by-consumer"
	// besideGroup precedes the variables that a consumer sets if its group has proxy-rewrite too.
	besideGroup = "beside-group/"
	// rewritingRoutes lists the routes with proxy-rewrite that know their consumer.
	rewritingRoutes = "rewriting-routes"
)

// checkRewrites compares the route's proxy-rewrite with those of consumers. It returns the route's index entries.
func (c *routeCompiler) checkRewrites(configs []plugin.Configured) []plugin.Part {
	at := slices.IndexFunc(configs, func(p plugin.Configured) bool { return p.Name == proxyRewrite })
	if at < 0 {
		c.checkRewritesBesideGroups(configs)
		return nil
	}
	parts := []plugin.Part{{Name: readsPrefix + plugin.Canonical("consumer_name")}}
	if !c.knowsConsumers(configs) {
		return parts
	}
	parts = append(parts, plugin.Part{Name: rewritingRoutes}, plugin.Part{Name: readsPrefix + inspectedByRules})
	p := resource.Problem{Object: configs[at].Origin, Path: "plugins." + proxyRewrite, Code: resource.CodeConflict}
	if consumer := c.rewriterOf(anyHeader); consumer != "" {
		w := p
		w.Code, w.Message, w.Warning = resource.CodeUnsupported, "the proxy-rewrite of "+consumer+" applies too; APISIX skips it on a route that has the plugin", true
		c.warnings = append(c.warnings, w)
	}
	for _, variable := range append(c.inspected(configs), inspectedByConsumer) {
		parts = append(parts, plugin.Part{Name: readsPrefix + variable})
		if consumer := c.rewriterOf(variable); consumer != "" {
			p.Message = fmt.Sprintf("makes APISIX skip the proxy-rewrite of %s, but here a later plugin would decide by a header that it changes", consumer)
			p.Hint = "remove proxy-rewrite from the route or from " + consumer
			c.problems = append(c.problems, p)
		}
	}
	return parts
}

// checkRewritesBesideGroups refuses a route that admits requests by a header which a consumer changes only here,
// because its group has proxy-rewrite too. Few groups have such a consumer, so routes have no index entries for this.
func (c *routeCompiler) checkRewritesBesideGroups(configs []plugin.Configured) {
	if c.rewriterOf(besideGroup+anyHeader) == "" || !c.knowsConsumers(configs) {
		return
	}
	for _, variable := range c.inspected(configs) {
		if consumer := c.rewriterOf(besideGroup + variable); consumer != "" {
			c.problem("plugins", resource.CodeConflict,
				"would decide by a header that the proxy-rewrite of "+consumer+" changes; APISIX skips it because the consumer's group has the plugin too",
				"remove proxy-rewrite from the consumer or from its group")
			return
		}
	}
}

// inspected lists the variables by which the route's plugins and the global rules admit requests.
func (c *routeCompiler) inspected(configs []plugin.Configured) (variables []string) {
	for _, config := range configs {
		variables = append(variables, c.plugins.Inspects(config)...)
	}
	for _, rule := range partsAt(c.index.Root(), "\x00"+setsPart(musterv1.Kind_KIND_GLOBAL_RULE, inspectedByRules)+"\x00") {
		variables = append(variables, strings.Fields(string(rule.config))...)
	}
	slices.Sort(variables)
	return slices.Compact(variables)
}

// decidesByRewrite reports whether one of a consumer's plugins admits requests by a header that its proxy-rewrite changes.
func (t *txn) decidesByRewrite(plugins []plugin.Configured) bool {
	at := slices.IndexFunc(plugins, func(p plugin.Configured) bool { return p.Name == proxyRewrite })
	if at < 0 {
		return false
	}
	changed := plugins[at].Sets()
	return slices.ContainsFunc(plugins, func(p plugin.Configured) bool {
		return slices.ContainsFunc(t.plugins.Inspects(p), func(variable string) bool { return slices.Contains(changed, variable) })
	})
}

// checkGroupsRewrite returns the index entries of a consumer if both it and its group have proxy-rewrite, and
// refuses it if one of its plugins decides by that.
func (t *txn) checkGroupsRewrite(consumer resource.Key, plugins []plugin.Configured) ([]plugin.Part, resource.Problems) {
	own, group := t.rewriteOf(consumer)
	if !own || !t.hasRewrite(group) {
		return nil, nil
	}
	if !t.decidesByRewrite(plugins) {
		parts := established(consumer, plugins)
		for i, p := range parts {
			parts[i].Name = setsPart(consumer.Kind, besideGroup+strings.TrimPrefix(p.Name, setsPart(consumer.Kind, "")))
		}
		return parts, nil
	}
	p := resource.Problem{
		Object: consumer, Path: "plugins." + proxyRewrite, Code: resource.CodeConflict, Hint: "remove proxy-rewrite from one of them",
		Message: "APISIX skips it because " + group.String() + " has the plugin too, but here a later plugin would decide by a header that it changes",
	}
	t.problem(consumer, p)
	return nil, resource.Problems{p}
}

// rewriterOf names the first consumer or consumer group whose proxy-rewrite sets a variable, "" if none does.
func (c *routeCompiler) rewriterOf(variable string) string {
	for _, kind := range []musterv1.Kind{musterv1.Kind_KIND_CONSUMER, musterv1.Kind_KIND_CONSUMER_GROUP} {
		if id, _, found := strings.Cut(firstPart(c.index.Root(), setsPart(kind, variable)), " "); found {
			return resource.Key{Kind: kind, ID: id}.String()
		}
	}
	return ""
}

// warnOfRewrites warns at the changed consumers and consumer groups whose proxy-rewrite APISIX would skip.
func (t *txn) warnOfRewrites() {
	var route resource.Key
	t.parts.Root().WalkPrefix([]byte("\x00"+rewritingRoutes+"\x00"), func(_ []byte, p part) bool { route = p.origin; return true })
	for key := range t.changed {
		own, group := t.rewriteOf(key)
		if !own {
			continue
		}
		w := resource.Problem{Object: key, Path: "plugins." + proxyRewrite, Code: resource.CodeUnsupported, Warning: true}
		if t.hasRewrite(group) {
			w.Message = "replaces that of " + group.String() + "; APISIX runs neither if both have the plugin"
		} else if route.ID != "" {
			w.Message = "also applies on routes with their own proxy-rewrite, such as " + route.String() + "; APISIX skips it there"
		} else {
			continue
		}
		t.warnings = append(t.warnings, w)
	}
}

// hasRewrite reports whether a consumer group has proxy-rewrite, even a disabled one.
func (t *txn) hasRewrite(group resource.Key) bool {
	e, found := t.view.Get(group)
	return found && e.Resource.GetConsumerGroup().GetPlugins()[proxyRewrite] != nil
}

// rewriteOf reports whether an object is a consumer or consumer group with proxy-rewrite, and returns its group.
func (t *txn) rewriteOf(key resource.Key) (has bool, group resource.Key) {
	if key.Kind != musterv1.Kind_KIND_CONSUMER && key.Kind != musterv1.Kind_KIND_CONSUMER_GROUP {
		return false, group
	}
	e, found := t.view.Get(key)
	if !found {
		return false, group
	}
	plugins := e.Resource.GetConsumerGroup().GetPlugins()
	if c := e.Resource.GetConsumer(); c != nil {
		plugins, group = c.GetPlugins(), resource.Key{Kind: musterv1.Kind_KIND_CONSUMER_GROUP, ID: c.GetGroupId()}
	}
	return slices.Contains(plugin.Enabled(plugins), proxyRewrite), group
}
