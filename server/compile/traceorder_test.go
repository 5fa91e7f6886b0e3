package compile

import (
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/wire"
)

func TestRunOrder_HasEachPluginThatActsOnRequests(t *testing.T) {
	redis := &structpb.Struct{Fields: map[string]*structpb.Value{"policy": structpb.NewStringValue("redis")}}
	taken := map[plugin.Position]string{plugin.Configured{Name: "limit-count", Config: redis}.Position(): "a shared limit"}
	for _, p := range plugin.All() {
		switch {
		case p.Position == plugin.Position{}:
			if catalog.PluginNamed(p.Name).Phase <= catalog.Access {
				t.Errorf("%s has no Position", p.Name)
			}
		case taken[p.Position] != "":
			t.Errorf("%s has the Position of %s", p.Name, taken[p.Position])
		}
		taken[p.Position] = p.Name
	}
}

func TestRunOrder_FollowsTheFilterChain(t *testing.T) {
	// The plugins that a filter runs, where it is not named after its only one.
	shared := map[string][]string{
		wire.ExtensionFilter: {"hmac-auth", "request-validation"}, "key-auth": {"key-auth", "basic-auth", "jwt-auth", "multi-auth"},
		wire.AccessFilter: {"opa", "auth-request", "authz-keycloak", "serverless-post-function", "proxy-cache"}, "code-access": {"serverless-pre-function"},
	}
	var before []plugin.Configured
	for _, f := range plugin.Set().Chain() {
		name, global := strings.CutPrefix(f.Name, plugin.GlobalPrefix)
		where := resource.WhereRoute
		if global {
			where = resource.WhereGlobalRule
		}
		names := shared[name]
		if names == nil && plugin.Set().Named(name).Position.Step != 0 {
			names = []string{name}
		}
		earlier := before
		for _, name := range names {
			c := plugin.Configured{Name: name, Where: where}
			if at := slices.IndexFunc(earlier, func(e plugin.Configured) bool { return compareRuns(plugin.Set(), e, c) > 0 }); at >= 0 {
				t.Errorf("the filter %s runs %s after %s on a %s, and traces list it before", f.Name, name, earlier[at].Name, earlier[at].Where)
			}
			before = append(before, c)
		}
	}
	if len(before) < 30 {
		t.Errorf("only %d plugins were compared", len(before))
	}
}
