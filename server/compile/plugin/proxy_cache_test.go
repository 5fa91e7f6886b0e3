package plugin

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/structpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

func TestStores_WarnWhereAPISIXDiffers(t *testing.T) {
	const brokers = `{"kafka_topic": "t", "brokers": [{"host": "a", "port": 1, "sasl_config": {"user": "u", "password": "p"}}, {"host": "b", "port": 1, "sasl_config": `
	for _, c := range []struct{ plugin, config, want string }{
		{"proxy-cache", `{"cache_zone": "disk_cache_one", "cache_control": false}`, ""},
		{"proxy-cache", `{"cache_strategy": "memory", "cache_ttl": 60, "cache_control": true}`, ""},
		{"proxy-cache", `{"cache_ttl": 60, "cache_control": true, "cache_set_cookie": true}`, "cache_ttl cache_control cache_set_cookie"},
		{"proxy-cache", `{"cache_strategy": "memory", "max_resp_body_size": 5000000}`, "max_resp_body_size"},
		{"kafka-logger", brokers + `{"user": "u", "password": "p"}}]}`, ""},
		{"kafka-logger", brokers + `{"user": "v", "password": "p"}}]}`, "brokers[1].sasl_config"},
	} {
		config := &structpb.Struct{}
		if err := config.UnmarshalJSON([]byte(c.config)); err != nil {
			t.Fatal(err)
		}
		refused, warnings := Set().Check(c.plugin, resource.WhereRoute, config).Warnings()
		var paths []string
		for _, w := range warnings {
			paths = append(paths, w.Path)
		}
		if len(refused) > 0 || strings.Join(paths, " ") != c.want {
			t.Errorf("%s %s: refused %v, warned of %q; want %q", c.plugin, c.config, refused, paths, c.want)
		}
	}
}

func TestProxyCache_HitsSkipNoLimitThatAPISIXApplies(t *testing.T) {
	for _, c := range []struct {
		strategy, policy string
		warned, bypassed bool
	}{
		{"disk", "local", true, true},
		{"disk", "group", false, false},
		{"memory", "local", false, false},
	} {
		plugins := map[string]*structpb.Struct{}
		for name, fields := range map[string]map[string]any{
			"proxy-cache": {"cache_strategy": c.strategy}, "limit-count": {"count": 1, "time_window": 1, "policy": c.policy},
		} {
			plugins[name], _ = structpb.NewStruct(fields) // strings and numbers
		}
		key := resource.Key{Kind: musterv1.Kind_KIND_ROUTE, ID: "r"}
		out, problems := Set().CompileRoute(nil, &musterv1.Route{Id: key.ID}, Of(key, resource.WhereRoute, plugins))
		warned := slices.ContainsFunc(out.Warnings, func(p resource.Problem) bool { return p.Path == "plugins.proxy-cache.cache_strategy" })
		if bypassed := strings.Contains(fmt.Sprint(out.ResponseHeaders), "BYPASS"); len(problems) > 0 || warned != c.warned || bypassed != c.bypassed {
			t.Errorf("%+v: warned %t, bypassed %t, %v", c, warned, bypassed, problems)
		}
	}
}

func TestProxyCache_IsBypassedIfItsKeyIsRewritten(t *testing.T) {
	for removed, want := range map[string]bool{"X-Tenant": true, "Cookie": true, "X-Other": false} {
		plugins := map[string]*structpb.Struct{}
		for name, fields := range map[string]map[string]any{
			"proxy-cache":   {"cache_key": []any{"$http_x_tenant"}, "no_cache": []any{"$cookie_user"}},
			"proxy-rewrite": {"headers": map[string]any{"remove": []any{removed}}},
		} {
			plugins[name], _ = structpb.NewStruct(fields) // strings, lists and maps
		}
		key := resource.Key{Kind: musterv1.Kind_KIND_ROUTE, ID: "r"}
		out, problems := Set().CompileRoute(nil, &musterv1.Route{Id: key.ID}, Of(key, resource.WhereRoute, plugins))
		if bypassed := strings.Contains(fmt.Sprint(out.ResponseHeaders), "BYPASS"); len(problems) > 0 || bypassed != want || len(out.Warnings) > 0 != want {
			t.Errorf("%s: bypassed %t, warnings %v, %v", removed, bypassed, out.Warnings, problems)
		}
	}
}
