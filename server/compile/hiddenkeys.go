package compile

import (
	"cmp"
	"strings"

	"google.golang.org/protobuf/types/known/structpb"

	guards "github.com/musterhq/muster/internal/guard"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// warnOfHiddenKeys warns of routes that read an API key where a global rule hides it. Keys are removed after all
// plugins have read them, and in APISIX at once.
func (t *txn) warnOfHiddenKeys() {
	const name = "key-auth"
	reader := &routeReader{view: t.view}
	for rule := range t.view.All(musterv1.Kind_KIND_GLOBAL_RULE) {
		global := guards.Of(rule.Resource, nil)[name]
		if !global.GetFields()["hide_credentials"].GetBoolValue() {
			continue
		}
		check := func(route, at resource.Key, path string) bool {
			own := guards.Of(reader.get(route), reader.get)[name]
			shared := own != nil && (strings.EqualFold(keyPlace(own, "header"), keyPlace(global, "header")) || keyPlace(own, "query") == keyPlace(global, "query"))
			if shared && at.ID != "" {
				t.warnings = append(t.warnings, resource.Problem{
					Object: at, Path: path, Code: resource.CodeConflict, Warning: true,
					Message: "the key-auth of a route accepts the key that " + rule.Key.String() + " hides; APISIX has removed it by then, and responds with 401",
					Hint:    "remove one of the two plugins, or give them different headers and query parameters",
				})
			}
			return shared
		}
		if _, changed := t.changed[rule.Key]; changed {
			for route := range t.view.All(musterv1.Kind_KIND_ROUTE) {
				if check(route.Key, rule.Key, "plugins.key-auth.hide_credentials") {
					break
				}
			}
			continue
		}
		for id := range t.todo {
			route := resource.Key{Kind: musterv1.Kind_KIND_ROUTE, ID: id}
			check(route, t.changedFor(reader.get(route).GetRoute()), "plugins.key-auth")
		}
	}
}

func keyPlace(config *structpb.Struct, field string) string {
	return cmp.Or(config.GetFields()[field].GetStringValue(), "apikey")
}
