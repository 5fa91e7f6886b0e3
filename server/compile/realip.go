package compile

import (
	"fmt"
	"strings"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
)

// realIPOfRules is the pseudo-variable under which the index (established.go) lists a global rule's real-ip.
const realIPOfRules = "trusted-proxies"

// proxyParts is where the part of real-ip in a global rule stands.
const proxyParts = plugin.ProxiesPart + "\x00" + plugin.ProxiesPart + "\x00"

// withProxiesOfRule completes settings, which may be nil, that name no trusted proxies. If they name some, it
// warns that the rule is ignored. from holds the key of the settings.
func (t *txn) withProxiesOfRule(settings *musterv1.Settings, from []resource.Key) *musterv1.Settings {
	parts := partsAt(t.parts.Root(), proxyParts)
	with := &musterv1.Settings{TrustedProxies: &musterv1.TrustedProxies{}}
	if len(parts) == 0 || proto.Unmarshal(parts[0].config, with.TrustedProxies) != nil {
		return settings
	}
	if settings.GetTrustedProxies() == nil {
		proto.Merge(with, settings)
		return with
	}
	atRule := resource.Problem{
		Object: parts[0].origin, Path: "plugins." + plugin.RealIP, Code: resource.CodeConflict, Warning: true,
		Message: "has no effect: trusted_proxies in the group's settings takes precedence", Hint: "list all proxies in the settings, and remove the plugin",
	}
	atSettings := atRule
	atSettings.Object, atSettings.Path = from[0], "trusted_proxies"
	atSettings.Message = "takes precedence over real-ip in " + atRule.Object.String() + ", which has no effect"
	t.warn(atRule.Object, resource.Problems{atRule})
	t.warn(atSettings.Object, resource.Problems{atSettings})
	return settings
}

// checkForwarded reports the conditions that would see a proxy's headers because of a global rule's real-ip,
// where APISIX's see the connection. The rule is compiled as trusted_proxies, which acts before routing and
// also on the scheme. Such a change is refused; a stored route stays open.
// It returns the route's index entries.
func (c *routeCompiler) checkForwarded(configs []plugin.Configured) []plugin.Part {
	var found resource.Problems
	note := func(object resource.Key, path string) {
		found = append(found, resource.Problem{Object: object, Path: path, Code: resource.CodeConflict, Warning: true})
	}
	if len(c.route.GetRemoteAddrs()) > 0 {
		note(c.key, "remote_addrs")
	}
	vars, _ := resource.ParseVars(c.route.GetVars()) // conditions has reported the problems
	for _, v := range comparisons(vars) {
		if v.Var == "remote_addr" || v.Var == "scheme" {
			note(c.key, "vars"+v.Path)
		}
	}
	for _, reader := range c.plugins.Parts(configs) {
		for _, vars := range reader.Conditions() {
			for _, v := range comparisons(vars.All) {
				if v.Var == "scheme" {
					note(reader.Origin, "plugins."+reader.Name+"."+vars.Path+v.Path)
				}
			}
		}
	}
	if len(found) == 0 {
		return nil
	}
	reads := []plugin.Part{{Name: readsPrefix + realIPOfRules}}
	rule := c.ruleWithRealIP()
	if rule.ID == "" {
		return reads
	}
	for _, p := range found {
		p.Hint = "to match what proxies forward, replace the rule's real-ip with trusted_proxies in the group's settings"
		atRule := p // a change is refused only for problems of its own objects
		atRule.Object, atRule.Path = rule, "plugins."+plugin.RealIP
		atRule.Message = fmt.Sprintf("makes %s of %s match what a proxy forwards; in APISIX it matches the connection", p.Path, p.Object)
		p.Message = fmt.Sprintf("matches what a proxy forwards, because of real-ip in %s; in APISIX it matches the connection", rule)
		c.problems = append(c.problems, p, atRule)
	}
	return reads
}

// ruleWithRealIP returns the global rule that has real-ip, without an id if there is none.
func (c *routeCompiler) ruleWithRealIP() resource.Key {
	id, _, _ := strings.Cut(firstPart(c.index.Root(), setsPart(musterv1.Kind_KIND_GLOBAL_RULE, realIPOfRules)), " ")
	return resource.Key{Kind: musterv1.Kind_KIND_GLOBAL_RULE, ID: id}
}
