package plugin

import (
	"bytes"
	"testing"

	"google.golang.org/protobuf/types/known/structpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// Envoy would parse them again for each route, with every change of any route.
func TestCompileRoute_LeavesExpressionsAndScriptsToFilters(t *testing.T) {
	key := resource.Key{Kind: musterv1.Kind_KIND_ROUTE, ID: "r"}
	for _, c := range []struct{ plugin, config string }{
		{"basic-auth", `{}`},
		{"basic-auth", `{"anonymous_consumer": "guest"}`},
		{"key-auth", `{"anonymous_consumer": "guest", "realm": "shop"}`},
		{"jwt-auth", `{"realm": "shop"}`},
		{"multi-auth", `{"auth_plugins": [{"basic-auth": {}}, {"key-auth": {}}]}`},
		{"real-ip", `{"source": "http_x_client", "trusted_addresses": ["0.0.0.0/0", "::/0"]}`},
		{"real-ip", `{"source": "http_x_forwarded_for", "trusted_addresses": ["0.0.0.0/0", "::/0"]}`},
		{"proxy-rewrite", `{"method": "POST"}`},
	} {
		config := &structpb.Struct{}
		if err := config.UnmarshalJSON([]byte(c.config)); err != nil {
			t.Fatal(err)
		}
		out, problems := Set().CompileRoute(nil, &musterv1.Route{Id: key.ID}, Of(key, resource.WhereRoute, map[string]*structpb.Struct{c.plugin: config}))
		if len(problems) > 0 || len(out.PerFilter) == 0 {
			t.Fatalf("%s %s: %d filters, problems %v", c.plugin, c.config, len(out.PerFilter), problems)
		}
		for filter, settings := range out.PerFilter {
			if bytes.Contains(settings.GetValue(), []byte("%CEL(")) || bytes.Contains(settings.GetValue(), []byte("envoy_on_")) {
				t.Errorf("%s %s gives the filter %s an expression or a script", c.plugin, c.config, filter)
			}
		}
	}
}
