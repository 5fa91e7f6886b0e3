package impact_test

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/server/compile"
)

func TestEvidence_Queries(t *testing.T) {
	const (
		consul  = `discovery_type: consul, service_name: `
		objects = `upstreams: [{id: orders, ` + consul + `orders}, {id: listed, ` + nodes + `}],
services: [{id: shop, upstream_id: orders}, {id: db, type: stream, upstream: {scheme: tcp, ` + consul + `db}}],
routes: [{id: a, uri: /a, service_id: shop}, {id: b, uri: /b, upstream_id: listed}]`
	)
	split := func(to string) string {
		return `plugins: {traffic-split: {rules: [{weighted_upstreams: [{` + to + `}]}]}}`
	}
	for text, want := range map[string]string{
		`upstreams: [{id: orders, ` + consul + `orders-v2}]`:                                          "consul:orders-v2",
		`upstreams: [{id: listed, ` + consul + `stock}]`:                                              "consul:stock",
		`upstreams: [{id: unused, ` + consul + `stock}]`:                                              "consul:stock",
		`routes: [{id: new, uri: /new, upstream: {` + consul + `stock}}]`:                             "consul:stock",
		`routes: [{id: new, uri: /new, upstream_id: orders}]`:                                         "consul:orders",
		`routes: [{id: new, uri: /new, service_id: shop}]`:                                            "consul:orders",
		`routes: [{id: b, uri: /b, upstream_id: orders}]`:                                             "consul:orders",
		`routes: [{id: b, uri: /b, upstream_id: listed, ` + split(`upstream_id: orders`) + `}]`:       "consul:orders",
		`services: [{id: shop, upstream_id: orders, ` + split(`upstream: {`+consul+`canary}`) + `}]`:  "consul:canary",
		`stream_routes: [{id: new, server_port: 5432, service_id: db}]`:                               "consul:db",
		`stream_routes: [{id: new, server_port: 5432, upstream: {scheme: tcp, ` + consul + `cache}}]`: "consul:cache",

		`upstreams: [{id: orders, retries: 1, ` + consul + `orders}]`:                     "",
		`upstreams: [{id: orders, ` + nodes + `}]`:                                        "",
		`routes: [{id: a, uri: /a, service_id: shop, timeout: {connect: 1}}]`:             "",
		`routes: [{id: new, uri: /new, service_id: shop, upstream_id: listed}]`:           "",
		`routes: [{id: new, uri: /new, service_id: shop, plugins: {redirect: {uri: /}}}]`: "",
		`-route/a `: "",
	} {
		d := change(t, objects, text)
		before, _, _ := compile.Full(d.Before)
		_, e := d.Evidence(before)
		addresses := slices.DeleteFunc(slices.Sorted(maps.Keys(e.Queries)), func(name string) bool { return !strings.HasPrefix(name, "consul:") })
		got := strings.Join(addresses, " ")
		if got != want || !strings.Contains(classes(e), " MEASURED: ") || strings.Contains(classes(e), "queries to registries") != (want != "") {
			t.Errorf("%s: got %q and %s, want %q", text, got, classes(e), want)
		}
	}
}
