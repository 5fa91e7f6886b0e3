package plugin

import (
	"slices"
	"strings"

	rbacconfigv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"

	"github.com/musterhq/muster/wire"
)

// A filter chain that Envoy is draining gets new routes, and ignores what they say to filters that
// it lacks. So a route with a guard also checks that the connection's chain can run the guard, by
// the filter state that chains write. The check is a policy of the filter restrictions, which the
// chains of every release have.

// PortKey is the filter state that holds the listener's port. Chains that release 0.1 compiled lack it.
const PortKey = "muster.port"

// legacyGuards are the guards that chains without PortKey can run.
var legacyGuards = []string{"key-auth", "ip-restriction"}

// keyGuards use the filters of key-auth, which chains without PortKey have. There they send no challenge, and
// jwt-auth finds no key and responds with 401. Their routes have no policy, which is the
// costliest part of a route for Envoy.
var keyGuards = []string{"basic-auth", "jwt-auth"}

// unmarkedFilters are the filters that every chain with PortKey has. Do not add to them.
var unmarkedFilters = strings.Fields(`
	brotli client-control config-names consumer-groups consumer-headers consumer-limit-count
	consumer-limit-count-429 consumer-limits cors csrf csrf-key extension fault-injection forward-auth gzip
	ip-restriction jwt-signature jwt-token key-auth key-hide key-shards key-source limit-count limit-count-429
	limit-text login muster.logs openid-connect prometheus proxy-rewrite proxy-rewrite-method real-ip request-id
	requested-path response-rewrite responses`)

// FilterKey returns the filter state by which a chain says that it has a filter, "" for the filters
// that need none.
func FilterKey(filter string) string {
	if filter = strings.TrimPrefix(filter, GlobalPrefix); slices.Contains(unmarkedFilters, filter) || IsLimitShard(filter) {
		return ""
	}
	if filter == queryRemoval || filter == headerRemoval || filter == wire.LimitWindows { // no guard depends on them
		return ""
	}
	if isCodeFilter(filter) { // a chain has all of them or none, and each key costs every connection
		filter = earlyCode
	}
	return "muster.filter." + filter
}

// guardKeysOf calls compile, which compiles a plugin. It returns guardKeys if that made a guard.
func (o *Output) guardKeysOf(p *Plugin, compile func()) []string {
	guarded := o.Guards
	o.Guards, o.enabled = false, nil
	compile()
	if !o.Guards {
		o.Guards = guarded
		return nil
	}
	return o.guardKeys(p, o.enabled)
}

// guardKeys returns the filter state that a chain must have to run a guard. enabled are the filters
// that the guard has switched on, beside those of its own that are on for all routes.
func (o *Output) guardKeys(p *Plugin, enabled []string) []string {
	var keys []string
	if !slices.Contains(legacyGuards, p.Name) && !slices.Contains(keyGuards, p.Name) {
		keys = append(keys, PortKey)
	}
	for _, f := range p.Filters {
		if f.Common != nil && f.own == "" {
			enabled = append(enabled, f.Name)
		}
	}
	for _, filter := range enabled {
		if key := FilterKey(filter); key != "" {
			keys = append(keys, key)
		}
	}
	return keys
}

// requireState refuses requests on connections that lack any of the keys in their filter state.
func (o *Output) requireState(keys []string) {
	slices.Sort(keys)
	for _, key := range slices.Compact(keys) {
		o.refuseWithout(key, `\d+`) // the values are numbers, and Envoy compiles this faster than .+
	}
}

// refuseWithout refuses the requests of connections whose filter state lacks a key with a value that matches a pattern.
func (o *Output) refuseWithout(key, pattern string) {
	name := "403:draining"
	if key != PortKey { // policies of several global rules with one name replace each other
		name += ":" + key
	}
	has := &rbacconfigv3.Principal{Identifier: &rbacconfigv3.Principal_FilterState{FilterState: &matcherv3.FilterStateMatcher{
		Key: key, Matcher: &matcherv3.FilterStateMatcher_StringMatch{StringMatch: regexMatcher(pattern)},
	}}}
	o.enable(restrictions, denyRoute(name, anyRequest(notFrom(has))))
}
