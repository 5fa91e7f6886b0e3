package compile

import (
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/wire"
)

func TestRunOrder_HasEachPluginThatActsOnRequests(t *testing.T) {
	for _, p := range catalog.Plugins() {
		if p.Present() && p.Phase <= catalog.Access && !slices.Contains(slices.Concat(runOrder[:]...), p.Name) {
			t.Errorf("runOrder lacks %s", p.Name)
		}
	}
}

func TestRunOrder_FollowsTheFilterChain(t *testing.T) {
	// The plugins that a filter runs, where it is not named after its only one.
	shared := map[string][]string{
		wire.ExtensionFilter: {"hmac-auth", "request-validation"}, "key-auth": {"key-auth", "basic-auth", "jwt-auth", "multi-auth"},
		wire.AccessFilter: {"opa", "auth-request", "authz-keycloak", "proxy-cache"},
	}
	var before []plugin.Configured
	for _, f := range plugin.Set().Chain() {
		name, global := strings.CutPrefix(f.Name, plugin.GlobalPrefix)
		where := resource.WhereRoute
		if global {
			where = resource.WhereGlobalRule
		}
		names := shared[name]
		if names == nil && slices.Contains(slices.Concat(runOrder[:]...), name) {
			names = []string{name}
		}
		earlier := before
		for _, name := range names {
			c := plugin.Configured{Name: name, Where: where}
			if at := slices.IndexFunc(earlier, func(e plugin.Configured) bool { return compareRuns(e, c) > 0 }); at >= 0 {
				t.Errorf("the filter %s runs %s after %s on a %s, and traces list it before", f.Name, name, earlier[at].Name, earlier[at].Where)
			}
			before = append(before, c)
		}
	}
	if len(before) < 30 {
		t.Errorf("only %d plugins were compared", len(before))
	}
}
