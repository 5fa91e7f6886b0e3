package plugin

import (
	"slices"
	"testing"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/wire"
)

func TestChain_FollowsTheCatalog(t *testing.T) {
	type step struct {
		plugin, filter string
		global         bool
	}
	steps := []step{
		{"cors", "global.cors", true}, {"uri-blocker", "global.uri-blocker", true}, {"key-auth", "global.key-auth", true},
		{"proxy-rewrite", "global.proxy-rewrite", true}, {"ip-restriction", "global.ip-restriction", true},
		{"forward-auth", forwardAuthOfRules, true}, {"opa", "global." + wire.AccessFilter, true}, {"limit-count", "global.limit-count", true},
		{"request-id", requestIDFilter, false}, {"cors", "cors", false}, {"uri-blocker", uriBlockerFilter, false},
		{"openid-connect", "openid-connect", false}, {"hmac-auth", wire.ExtensionFilter, false}, {"hmac-auth", extensionOfRules, true},
		{"key-auth", "key-auth", false}, {"proxy-rewrite", "proxy-rewrite", false}, {"ip-restriction", restrictions, false},
		{"csrf", wire.CSRF, false}, {"forward-auth", wire.ForwardAuth, false}, {"opa", wire.AccessFilter, false}, {"limit-count", "limit-count", false},
	}
	// APISIX runs each phase for global rules first.
	slices.SortStableFunc(steps, func(a, b step) int {
		if catalog.PluginNamed(a.plugin).Phase == catalog.PluginNamed(b.plugin).Phase && a.global != b.global {
			return map[bool]int{true: -1, false: 1}[a.global]
		}
		return catalog.CompareOrder(a.plugin, b.plugin)
	})
	last := -1
	for i, s := range steps {
		at := slices.IndexFunc(Set().Chain(), func(f ChainFilter) bool { return f.Name == s.filter })
		if at <= last {
			t.Fatalf("the filter %s is missing, or precedes %s", s.filter, steps[max(i-1, 0)].filter)
		}
		last = at
	}
	for _, p := range All() {
		if access := catalog.PluginNamed(p.Name).Phase == catalog.Access; len(p.Filters) > 0 && p.Name != BodyLimit && access != (p.Phase == Restricting || p.Phase == Limiting) {
			t.Errorf("the filters of %s are in another phase than in the catalog", p.Name)
		}
	}
}

// A route's limit by consumer_name counts by the header that the authentication of global rules has written.
func TestChain_GlobalAuthenticationPrecedesTheRoutesLimits(t *testing.T) {
	for _, c := range []struct {
		first, second string
	}{
		{"global.key-auth", "limit-count"},
		{"global.key-auth", wire.AccessFilter},
		{extensionOfRules, "limit-count"},
		{extensionOfRules, wire.AccessFilter},
	} {
		at := func(name string) int {
			return slices.IndexFunc(Set().Chain(), func(f ChainFilter) bool { return f.Name == name })
		}
		if at(c.first) < 0 || at(c.first) > at(c.second) {
			t.Errorf("%s does not precede %s", c.first, c.second)
		}
	}
}
