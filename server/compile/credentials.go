package compile

import (
	"fmt"
	"slices"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

	"github.com/musterhq/muster/internal/radix"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/wire"
)

// When a credential is removed depends on the plugins of other objects. This file finds them in the index of established.go.

// hiddenByRules is the variable of the index that lists the places which global rules hide.
const hiddenByRules = "hidden"

// hiddenEntries returns the index entries for the places that a global rule hides.
func hiddenEntries(key resource.Key, configs []plugin.Configured) (parts []plugin.Part) {
	for _, p := range plugin.HiddenPlaces(configs...) {
		kind := "header"
		if p.InQuery {
			kind = "query"
		}
		content := p.Plugin + " " + kind + " " + p.Name
		parts = append(parts, plugin.Part{Name: setsPart(key.Kind, hiddenByRules), Unique: content, Config: []byte(content)})
	}
	return parts
}

// placesOfRules reads those entries.
func placesOfRules(index *radix.Node[part]) (places []plugin.CredentialPlace) {
	for _, entry := range partsAt(index, "\x00"+setsPart(musterv1.Kind_KIND_GLOBAL_RULE, hiddenByRules)+"\x00") {
		words := strings.SplitN(string(entry.config), " ", 3)
		places = append(places, plugin.CredentialPlace{Plugin: words[0], InQuery: words[1] == "query", Name: words[2], Hidden: true})
	}
	return places
}

// writingOfConsumers returns what the plugins of consumers and their groups do to a place.
func writingOfConsumers(index *radix.Node[part], p plugin.CredentialPlace) plugin.Writing {
	for _, kind := range []musterv1.Kind{musterv1.Kind_KIND_CONSUMER, musterv1.Kind_KIND_CONSUMER_GROUP} {
		if holds(index, "\x00"+setsPart(kind, p.Variable())+"\x00") {
			return plugin.MayBeWritten
		}
	}
	return plugin.NotWritten
}

// writingOfRules returns what global rules do to a place after a route's authentication.
func writingOfRules(index *radix.Node[part], p plugin.CredentialPlace) plugin.Writing {
	for _, entry := range partsAt(index, "\x00"+setsPart(musterv1.Kind_KIND_GLOBAL_RULE, p.Variable())+"\x00") {
		if _, name, _ := strings.Cut(string(entry.config), " "); plugin.ReplacesHeaders(name) {
			return plugin.Replaced
		}
	}
	for _, entry := range partsAt(index, "\x00"+setsPart(musterv1.Kind_KIND_GLOBAL_RULE, codeOfRules)+"\x00") {
		if plugin.WrittenByCode(strings.Fields(string(entry.config))[2:], p) {
			return plugin.MayBeWritten
		}
	}
	return plugin.NotWritten
}

// removeCredentials has a variant of the route remove the credentials that its plugins hide. If the variant writes to a place
// that a global rule hides, it also takes over the rules' places.
func (c *routeCompiler) removeCredentials(output *plugin.Output, configs []plugin.Configured) {
	index, places := c.index.Root(), plugin.HiddenPlaces(configs...)
	mayWrite := func(p plugin.Configured) bool {
		return p.Name == proxyRewrite || plugin.ReplacesHeaders(p.Name) || c.plugins.IsCode(p.Name)
	}
	if slices.ContainsFunc(configs, mayWrite) {
		c.programs = append(c.programs, plugin.Part{Name: readsPrefix + hiddenByRules})
		ofRules := placesOfRules(index)
		if slices.ContainsFunc(ofRules, func(p plugin.CredentialPlace) bool { return c.plugins.WritingOf(configs, p) != plugin.NotWritten }) {
			output.KeepHeadersOfRules()
			places = append(places, ofRules...)
		}
	}
	for _, p := range places {
		if !p.InQuery { // only code writes to the query, and a change of the rules' code compiles all routes
			c.programs = append(c.programs, plugin.Part{Name: readsPrefix + p.Variable()})
		}
	}
	c.programs = append(c.programs, output.RemoveCredentials(places, func(p plugin.CredentialPlace) plugin.Writing {
		return max(c.plugins.WritingOf(configs, p), writingOfRules(index, p), writingOfConsumers(index, p))
	})...)
}

// hashCaller returns the option that writes callerHash, if an upstream of the route hashes a hidden credential.
func (c *routeCompiler) hashCaller(u *musterv1.Upstream) []*corev3.HeaderValueOption {
	variables := hashedVariables(u)
	if len(variables) == 0 {
		return nil
	}
	c.programs = append(c.programs, plugin.Part{Name: readsPrefix + hiddenByRules})
	configs := pluginsOf(c.view, c.service, c.route)
	for _, p := range append(plugin.HiddenPlaces(configs...), placesOfRules(c.index.Root())...) {
		if slices.Contains(variables, p.Variable()) && c.plugins.WritingOf(configs, p) == plugin.NotWritten {
			const name = "%REQ(" + plugin.ConsumerHeader + ")%%REQ(" + wire.UserHeader + ")%"
			return []*corev3.HeaderValueOption{headerOption(callerHash, name, corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD)}
		}
	}
	return nil
}

// removeCredentialsOfRule has a global rule remove the credentials that its plugins hide. all are the plugins of all rules. An
// owner's rule removes them before the plugins of others run.
func (t *txn) removeCredentialsOfRule(rule plugin.CompiledRule, all []plugin.Configured) []plugin.Part {
	if rule.Owner != "" { // only proxy-rewrite replaces a header that early
		all = slices.DeleteFunc(slices.Clone(all), func(c plugin.Configured) bool { return c.Name != proxyRewrite })
	}
	return rule.Output.RemoveCredentials(plugin.HiddenPlaces(rule.Configs...), func(p plugin.CredentialPlace) plugin.Writing {
		writing := max(t.plugins.WritingOf(all, p), writingOfConsumers(t.parts.Root(), p))
		if rule.Owner != "" {
			return max(writing, plugin.MayBeWritten)
		}
		return writing
	})
}

// refuseBlindRules refuses a write that makes a global rule's limit or authorization service depend on a credential which an
// owner's rule has removed by then. The rules of others never keep an owner from hiding it.
func (t *txn) refuseBlindRules(changes []state.Change) {
	if !t.ruleSet {
		return
	}
	rules := rulesOf(t.view)
	for _, owned := range rules {
		for _, hider := range owned.Configs {
			if owned.Owner == "" || len(plugin.HiddenPlaces(hider)) == 0 {
				continue
			}
			for _, rule := range rules {
				t.refuseReaders(rule, hider, rule.Owner == owned.Owner && writesPlugin(changes, hider), changes)
			}
		}
	}
}

// refuseReaders refuses the plugins of a rule that read what another plugin hides: all of them, or those that the changes write.
func (t *txn) refuseReaders(rule plugin.Rule, hider plugin.Configured, all bool, changes []state.Change) {
	for _, reader := range rule.Configs {
		hidden := func(p plugin.CredentialPlace) bool {
			return p.Plugin != "htpasswd-auth" && slices.Contains(t.plugins.Inspects(reader), p.Variable()) // that plugin runs late
		}
		written := hider
		if writesPlugin(changes, reader) {
			written = reader
		} else if !all {
			continue
		}
		if slices.ContainsFunc(plugin.HiddenPlaces(hider), hidden) {
			t.problem(written.Origin, resource.Problem{
				Path: "plugins." + written.Name, Code: resource.CodeConflict, Warning: true, // see secondAuthentication
				Message: fmt.Sprintf("%s of %s reads a credential that %s of the owned %s removes first", reader.Name, reader.Origin, hider.Name, hider.Origin),
				Hint:    "use the consumer's name, or have the owner write hide_credentials: false",
			})
		}
	}
}

// consumersChangedRemoval reports whether consumers begin or cease to write to a place that a global rule hides.
func (t *txn) consumersChangedRemoval() bool {
	now, before := t.parts.Root(), t.from.parts.Root()
	return slices.ContainsFunc(placesOfRules(now), func(p plugin.CredentialPlace) bool {
		return writingOfConsumers(now, p) != writingOfConsumers(before, p)
	})
}
