package compile

import (
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/catalog"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
)

// consumer compiles a consumer. One that cannot be compiled loses all its credentials: the
// missing part may be a limit or a restriction.
func (t *txn) consumer(key resource.Key) {
	parts, causes := t.consumerParts(key)
	_, found := t.view.Get(key)
	t.consumers[key.ID] = found && len(causes) == 0
	if t.fail(key, closedConsumer, causes) {
		parts = []plugin.Part{plugin.Refused(key.ID)}
		for e := range t.view.Credentials(key.ID) {
			t.credential(e.Key, e.Served().GetCredential())
		}
	}
	t.share(key, parts)
}

// consumerParts compiles the plugins of a consumer: its own, and those of its group that it does
// not replace. It also returns why the consumer cannot be served.
func (t *txn) consumerParts(key resource.Key) ([]plugin.Part, resource.Problems) {
	e, found := t.view.Get(key)
	if !found {
		return nil, nil
	}
	t.fail(key, withoutPlugin, unresolvedKey(e))
	c := e.Served().GetConsumer()
	plugins := plugin.Of(key, resource.WhereConsumer, c.GetPlugins())
	group := resource.Key{Kind: musterv1.Kind_KIND_CONSUMER_GROUP, ID: c.GetGroupId()}
	if e, found := t.view.Get(group); found {
		for _, p := range plugin.Of(group, resource.WhereConsumerGroup, e.Served().GetConsumerGroup().GetPlugins()) {
			if c.GetPlugins()[p.Name] == nil {
				plugins = append(plugins, p)
			}
		}
	}
	if i := slices.IndexFunc(plugins, plugin.Configured.CountsByConsumer); i >= 0 && t.isAnonymous(key.ID) {
		plugins[i] = plugins[i].ByAddress(key)
	}
	parts, problems := t.identify(key, c.GetUsername(), c.GetLabels()["custom_id"], plugins)
	if t.decidesByRewrite(plugins) {
		parts = append(parts, plugin.Part{Name: setsPart(key.Kind, inspectedByConsumer), Unique: key.ID, Config: []byte(key.ID + " " + proxyRewrite)})
	}
	skipped, conflicts := t.checkGroupsRewrite(key, plugins)
	parts, problems = slices.Concat(parts, skipped, t.limitEntries(key, plugins), replacingLimits(plugins)), append(problems, conflicts...)
	if c.GetGroupId() != "" {
		parts = append(parts, plugin.InGroup(c.GetUsername(), c.GetGroupId()))
	}
	return parts, slices.Concat(t.obstacles(key), t.obstacles(group), problems)
}

// consumerGroup compiles a consumer group and its consumers.
func (t *txn) consumerGroup(key resource.Key, g *musterv1.ConsumerGroup) {
	parts, _ := t.identify(key, "", "", plugin.Of(key, resource.WhereConsumerGroup, g.GetPlugins()))
	t.share(key, parts)
	for e := range t.view.Referrers(key) {
		t.consumer(e.Key)
	}
}

// credential compiles a credential, unless it or its consumer cannot be served.
func (t *txn) credential(key resource.Key, c *musterv1.Credential) {
	parts, problems := t.identify(key, c.GetConsumer(), "", plugin.Of(key, resource.WhereCredential, c.GetPlugins()))
	_, ofConsumer := t.consumerParts(resource.Key{Kind: musterv1.Kind_KIND_CONSUMER, ID: c.GetConsumer()})
	if t.fail(key, closedConsumer, slices.Concat(t.obstacles(key), problems, ofConsumer)) {
		parts = nil
	}
	t.share(key, parts)
	// An id that is the name, or was derived from it, is there for muster and not for upstreams.
	if id := c.GetId(); id != c.GetName() && len(id) != len(resource.GeneratedID()) && !t.setsHeader(c.GetConsumer(), "X-Credential-Identifier") {
		t.warn(key, resource.Problems{{
			Object: key, Path: "id", Code: resource.CodeUnsupported, Warning: true,
			Message: "is not sent upstream; APISIX sends it in X-Credential-Identifier", Hint: "if an upstream reads that header, set it with proxy-rewrite on the consumer",
		}})
	}
}

// setsHeader reports whether a consumer's own proxy-rewrite names a header.
func (t *txn) setsHeader(username, header string) bool {
	e, found := t.view.Get(resource.Key{Kind: musterv1.Kind_KIND_CONSUMER, ID: username})
	return found && strings.Contains(strings.ToLower(e.Resource.GetConsumer().GetPlugins()[proxyRewrite].String()), strings.ToLower(header))
}

// identify compiles the plugins of a consumer, a credential or a consumer group.
func (t *txn) identify(key resource.Key, username, customID string, plugins []plugin.Configured) ([]plugin.Part, resource.Problems) {
	output, problems := t.plugins.IdentifyWithID(key, username, customID, plugins)
	if err := t.acceptance.parts(output.Parts); err != nil {
		problems = append(problems, rejection(key, err))
	}
	t.problem(key, problems...)
	t.warn(key, output.Warnings)
	for _, p := range plugins {
		if p.Origin != key || !p.Disabled() {
			continue
		}
		warn := func(message, hint string) {
			t.warn(key, resource.Problems{{Object: key, Path: "plugins." + p.Name + "._meta.disable", Code: resource.CodeUnsupported, Warning: true, Message: message, Hint: hint}})
		}
		switch row := catalog.PluginNamed(p.Name); {
		case row.Is(catalog.Credential):
			warn("the credential is not accepted; APISIX accepts a disabled one", "remove _meta.disable if clients use it")
		case row.Phase == catalog.Access:
			warn("the "+p.Name+" of routes and services still applies; APISIX disables that too", "to exempt a consumer, give it a configuration that allows its requests")
		}
	}
	t.fail(key, withoutPlugin, output.Skipped)
	return append(output.Parts, established(key, plugins)...), problems
}

// checkRenaming refuses the route's plugins that let a service rename the consumer whom a global rule has
// authenticated. It returns the route's index entries.
func (c *routeCompiler) checkRenaming(configs []plugin.Configured) (parts []plugin.Part) {
	variable := plugin.Canonical("consumer_name")
	for _, config := range configs {
		field := config.RenamingField()
		if field == "" {
			continue
		}
		parts = append(parts, plugin.Part{Name: readsPrefix + variable})
		for _, rule := range partsAt(c.index.Root(), "\x00"+setsPart(musterv1.Kind_KIND_GLOBAL_RULE, variable)+"\x00") {
			_, name, _ := strings.Cut(string(rule.config), " ")
			if !catalog.PluginNamed(name).Is(catalog.Credential) {
				continue
			}
			c.problems = append(c.problems, resource.Problem{
				Object: config.Origin, Path: "plugins." + config.Name + "." + field, Code: resource.CodeConflict,
				Message: plugin.Renames, Hint: plugin.RenamesHint,
			})
		}
	}
	return parts
}
