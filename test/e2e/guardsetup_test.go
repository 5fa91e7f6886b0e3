package e2e

import (
	"fmt"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/test/e2e/internal/random"
)

// pluginPlace is an object that can have plugins.
type pluginPlace int

const (
	inFirstRule pluginPlace = iota
	inSecondRule
	onService
	onRoute
	onConsumer
)

func (p pluginPlace) isGlobal() bool { return p <= inSecondRule }

func (p pluginPlace) String() string {
	return [...]string{"first rule", "second rule", "service", "route", "consumer"}[p]
}

// placedPlugin is a plugin with its configuration in YAML.
type placedPlugin struct {
	name, config string
	place        pluginPlace
}

func (p placedPlugin) String() string {
	return fmt.Sprintf("%s (%s) %s", p.name, p.place, p.config)
}

func (p placedPlugin) at(place pluginPlace) placedPlugin {
	p.place = place
	return p
}

func (p placedPlugin) is(traits catalog.Traits) bool { return catalog.PluginNamed(p.name).Is(traits) }

func (p placedPlugin) isLimit() bool { return p.is(catalog.Limits) }

// alone returns the setup with only this plugin. On a service or in a global rule it must act as on a route.
func (p placedPlugin) alone() pluginSetup { return newSetup(p.at(max(p.place, onRoute))) }

func (p placedPlugin) needsConsumer() bool {
	return p.place == onConsumer || p.name == "consumer-restriction"
}

func (p placedPlugin) findsConsumer() bool { return p.is(catalog.Credential) || p.name == "multi-auth" }

type pluginPair struct{ guard, other placedPlugin }

func (p pluginPair) setup() pluginSetup { return newSetup(p.guard, p.other) }

// pluginSetup has the plugins of each place, as the entries of a mapping in YAML.
type pluginSetup [onConsumer + 1]string

// newSetup adds key-auth to the route if a plugin needs a consumer and none finds one.
func newSetup(plugins ...placedPlugin) (s pluginSetup) {
	if slices.ContainsFunc(plugins, placedPlugin.needsConsumer) && !slices.ContainsFunc(plugins, placedPlugin.findsConsumer) {
		s = keyAuthSetup()
	}
	for _, p := range plugins {
		s[p.place] += p.name + ": " + p.config + ", "
	}
	return s
}

func keyAuthSetup() pluginSetup { return pluginSetup{onRoute: "key-auth: {}, "} }

// shared returns the part that all routes of a group have in common.
func (s pluginSetup) shared() pluginSetup {
	s[onService], s[onRoute] = "", ""
	return s
}

// guardedPort stands for the port of the upstream that guards protect.
const guardedPort = "GUARDED"

// sharedObjects returns the global rules and the consumers.
func (s pluginSetup) sharedObjects() string {
	var rules []string
	for _, place := range []pluginPlace{inFirstRule, inSecondRule} {
		if s[place] != "" {
			rules = append(rules, fmt.Sprintf("{id: rule-%d, plugins: {%s}}", place, s[place]))
		}
	}
	return fmt.Sprintf(`
global_rules: [%s]
consumer_groups: [{id: gold, plugins: {}}]
consumers:
- {username: ann, group_id: gold, plugins: {%s%s}}
- {username: bob, plugins: {%[2]s%[4]s}}
- {username: guest, plugins: {%[2]s}}
- {username: steady, plugins: {%[2]s}}
`, strings.Join(rules, ", "), s[onConsumer], random.Credentials("ann"), random.Credentials("bob"))
}

// service returns an item of a list of services. Its upstream hashes a cookie, as affinity-cookie demands.
func (s pluginSetup) service(host string) string {
	return fmt.Sprintf(`
- id: %s
  hosts: [%[1]s]
  upstream: {type: chash, hash_on: cookie, key: route, nodes: {"127.0.0.1:%s": 1}}
  plugins: {%s}
  routes: [{id: %[1]s, uris: [/*], plugins: {%[4]s}}]
`, host, guardedPort, s[onService], s[onRoute])
}
