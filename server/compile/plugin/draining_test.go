package plugin

import (
	"slices"
	"strings"
	"testing"

	rbacv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/rbac/v3"
	"google.golang.org/protobuf/types/known/structpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

func TestCompile_GuardsRefuseChainsThatCannotRunThem(t *testing.T) {
	set := Set()
	set.byName["later"] = &Plugin{Name: "later", Schemas: onRequests(`{"type": "object"}`), Compile: func(out *Output, _ Config) {
		out.Guards = true
		out.enable("later-filter", nil)
	}}
	for _, test := range []struct {
		plugins string
		want    []string
	}{
		{`{"key-auth": {}, "request-id": {}, "ip-restriction": {"blacklist": ["10.0.0.1"]}}`, nil},
		{`{"gzip": {}}`, nil},
		{`{"basic-auth": {}}`, nil},
		{`{"ua-restriction": {"denylist": ["bot"]}}`, []string{PortKey}},
		{`{"uri-blocker": {"block_rules": ["a"]}}`, []string{"muster.filter.uri-blocker", PortKey}},
		{`{"key-auth": {}, "consumer-restriction": {"blacklist": ["eve"]}}`, []string{PortKey}},
		{`{"later": {}, "key-auth": {}}`, []string{"muster.filter.later-filter", PortKey}},
	} {
		var plugins structpb.Struct
		if err := plugins.UnmarshalJSON([]byte(test.plugins)); err != nil {
			t.Fatal(err)
		}
		configs := map[string]*structpb.Struct{}
		for name, v := range plugins.GetFields() {
			configs[name] = v.GetStructValue()
		}
		for kind, where := range map[musterv1.Kind]resource.Where{musterv1.Kind_KIND_ROUTE: resource.WhereRoute, musterv1.Kind_KIND_GLOBAL_RULE: resource.WhereGlobalRule} {
			key := resource.Key{Kind: kind, ID: "a"}
			out, problems := set.Compile(key, Of(key, where, configs))
			if len(problems) > 0 {
				t.Fatalf("%s: %v", test.plugins, problems)
			}
			var rbac rbacv3.RBACPerRoute
			if config := out.PerFilter[out.filter(restrictions)]; config != nil {
				if err := config.UnmarshalTo(&rbac); err != nil {
					t.Fatal(err)
				}
			}
			var got []string
			for name, p := range rbac.GetRbac().GetRules().GetPolicies() {
				if strings.HasPrefix(name, "403:draining") {
					got = append(got, p.GetPrincipals()[0].GetNotId().GetFilterState().GetKey())
				}
			}
			slices.Sort(got)
			if !slices.Equal(got, test.want) {
				t.Errorf("%s on a %s needs the filter state %q, want %q", test.plugins, where, got, test.want)
			}
		}
	}
}
